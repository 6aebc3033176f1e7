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

// WorkerUnit starts the standby units when the agent does not. Its file names the next two paths.
const WorkerUnit = "relevo-worker.service"

const (
	workerStatePath = "/var/lib/relevo/worker.json"
	// standbyMark exists from the start of the standby units until a promotion. Whoever stops them meanwhile means it.
	standbyMark = "/run/relevo/standby-units"
)

// WorkerState is what [WorkerUnit] needs of the configuration, whose mistake may be why the agent is down.
type WorkerState struct {
	Units        []string     `json:"units"`
	StandbyUnits []string     `json:"standby_units"`
	VIP          netip.Prefix `json:"vip,omitzero"`
	Interface    string       `json:"interface,omitempty"`
	VIPInterface string       `json:"vip_interface,omitempty"`
}

// recordWorker updates the note. On a busy card the write ends later, since a master's first renewal must not wait for it.
func recordWorker(ctx context.Context, h Config) {
	var write wait.Query[error]
	write.Get(ctx, 200*time.Millisecond, func(context.Context) error {
		err := writeWorkerState(h)
		if err != nil {
			h.Log.Warn("without its agent this host may not stay a Node", "err", err)
		}
		return err
	})
}

// writeWorkerState writes the note if it has changed.
func writeWorkerState(h Config) error {
	c := h.Config.Candidate
	note := WorkerState{Units: c.ControlPlane.Units, StandbyUnits: c.ControlPlane.StandbyUnits, Interface: h.Config.Interface}
	if c.VIP != nil {
		note.VIP = c.VIP.Address
		note.VIPInterface = c.VIP.Interface
	}
	text, err := json.Marshal(note)
	if err != nil {
		return err
	}
	if was, _ := os.ReadFile(workerStatePath); bytes.Equal(was, text) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(workerStatePath), 0o700); err != nil {
		return err
	}
	return durable.Replace(workerStatePath, text, 0o600)
}

// ReadWorkerState returns the note of the last agent.
func ReadWorkerState() (note WorkerState, err error) {
	text, err := durable.ReadBounded(workerStatePath, 64<<10)
	if err == nil {
		err = json.Unmarshal(text, &note)
	}
	if err != nil {
		return note, fmt.Errorf("read the standby units from %s: %w; `sudo systemctl restart relevo` writes it again", workerStatePath, err)
	}
	return note, nil
}

// ForgetWorker removes the note from a host that is no candidate any more.
func ForgetWorker() error {
	if _, err := os.Lstat(workerStatePath); errors.Is(err, fs.ErrNotExist) { // os.Remove would wait for a frozen disk
		return nil
	}
	return os.Remove(workerStatePath)
}

// ControlPlane returns the units that the note names.
func (n WorkerState) ControlPlane(m controlplane.Manager, log *slog.Logger) ControlPlane {
	return recordedUnits{controlplane.New(controlplane.Config{Units: n.Units, StandbyUnits: n.StandbyUnits, StandbyIfThere: true, Manager: m, Log: log})}
}

// recordedUnits keeps standbyMark up to date.
type recordedUnits struct{ *controlplane.Units }

func (u recordedUnits) EnterStandby(ctx context.Context) error {
	if err := u.Units.EnterStandby(ctx); err != nil {
		return err
	}
	_ = os.WriteFile(standbyMark, nil, 0o600) // without it they are started once more
	return nil
}

func (u recordedUnits) LeaveStandby(ctx context.Context) error {
	defer os.Remove(standbyMark)
	return u.Units.LeaveStandby(ctx)
}
