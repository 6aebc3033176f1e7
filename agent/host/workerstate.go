package host

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

// WorkerUnit starts the standby units when the agent does not. Its unit file names the two paths below.
const WorkerUnit = "relevo-worker.service"

const (
	workerStatePath = "/var/lib/relevo/worker.json"
	// standbyMarkPath exists from the start of the standby units until a promotion. If the units stop while it exists,
	// somebody has stopped them on purpose, and WorkerUnit leaves them alone.
	standbyMarkPath = "/run/relevo/standby-units"
)

// WorkerState is the part of the configuration that [WorkerUnit] needs. It is stored separately, because a mistake in
// relevo.yaml may be the reason why the agent is down.
type WorkerState struct {
	Units        []string     `json:"units"`
	StandbyUnits []string     `json:"standby_units"`
	VIP          netip.Prefix `json:"vip,omitzero"`
	Interface    string       `json:"interface,omitempty"`
	VIPInterface string       `json:"vip_interface,omitempty"`
}

// recordWorkerState stores the part of the configuration that [WorkerUnit] needs to keep this host a Node while
// relevo's agent is down, and logs a failure. On a busy disk it returns before the write has finished, since a master's
// first renewal of the lease must not wait for it.
func recordWorkerState(ctx context.Context, cfg Config) {
	var write wait.Query[error]
	write.Get(ctx, 200*time.Millisecond, func(context.Context) error {
		err := writeWorkerState(cfg)
		if err != nil {
			cfg.Log.Warn("without its agent this host may not stay a Node", "err", err)
		}
		return err
	})
}

// writeWorkerState stores the [WorkerState] of the configuration, unless the file has that content already.
func writeWorkerState(cfg Config) error {
	candidate := cfg.Config.Candidate
	state := WorkerState{Units: candidate.ControlPlane.Units, StandbyUnits: candidate.ControlPlane.StandbyUnits, Interface: cfg.Config.Interface}
	if candidate.VIP != nil {
		state.VIP = candidate.VIP.Address
		state.VIPInterface = candidate.VIP.Interface
	}
	text, err := json.Marshal(state)
	if err != nil {
		return err
	}
	if stored, _ := os.ReadFile(workerStatePath); bytes.Equal(stored, text) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(workerStatePath), 0o700); err != nil {
		return err
	}
	return durable.Replace(workerStatePath, text, 0o600)
}

// ReadWorkerState returns the [WorkerState] that the last agent stored.
func ReadWorkerState() (state WorkerState, err error) {
	text, err := durable.ReadBounded(workerStatePath, 64<<10)
	if err == nil {
		err = json.Unmarshal(text, &state)
	}
	if err != nil {
		return state, fmt.Errorf("read the standby units from %s: %w; `sudo systemctl restart relevo` writes it again", workerStatePath, err)
	}
	return state, nil
}

// ForgetWorker deletes the stored [WorkerState], on a host that is no longer a candidate.
func ForgetWorker() error {
	if _, err := os.Lstat(workerStatePath); errors.Is(err, fs.ErrNotExist) { // os.Remove would wait for a frozen disk
		return nil
	}
	return os.Remove(workerStatePath)
}

// ControlPlane returns a controller for the units that s names.
func (s WorkerState) ControlPlane(manager controlplane.Manager, log *slog.Logger) ControlPlane {
	return recordedUnits{controlplane.New(controlplane.Config{
		Units:                   s.Units,
		StandbyUnits:            s.StandbyUnits,
		SkipMissingStandbyUnits: true,
		Manager:                 manager,
		Log:                     log,
	})}
}

// recordedUnits wraps the control plane's units, and keeps standbyMarkPath up to date.
type recordedUnits struct{ *controlplane.Units }

// EnterStandby starts the units that run on a standby, and records that in standbyMarkPath. [WorkerUnit] then does not
// start them again if somebody stops them.
func (u recordedUnits) EnterStandby(ctx context.Context) error {
	if err := u.Units.EnterStandby(ctx); err != nil {
		return err
	}
	_ = os.WriteFile(standbyMarkPath, nil, 0o600) // without the mark, the units are merely started once more
	return nil
}

// LeaveStandby stops the units that run on a standby, and deletes the record that they were started.
func (u recordedUnits) LeaveStandby(ctx context.Context) error {
	defer os.Remove(standbyMarkPath)
	return u.Units.LeaveStandby(ctx)
}
