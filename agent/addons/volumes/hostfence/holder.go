package hostfence

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/volumelease"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// Machine is what a [Holder] needs of its host.
type Machine interface {
	Boot() string                    // "" until the step [Prepare] has succeeded in this boot
	Until(deadline lease.Time) error // [lease.Forever] removes the rules
	Intact() bool
	Covers() error
	Reboot(ctx context.Context) error
}

// Status is what a host tells of its fence.
type Status struct {
	Boot     string `json:"boot,omitempty"` // see [Machine.Boot]
	Holds    bool   `json:"holds,omitempty"`
	Silent   bool   `json:"silent,omitempty"`
	Obstacle string `json:"obstacle,omitempty"` // why the rules would not cover it

	PodList json.RawMessage `json:"pod_list,omitempty"` // of the last mandate
	At      lease.Time      `json:"at,omitempty"`       // by its clock
}

// Mandate tells a host that its boot is not revoked (H3), and whether it needs the lease.
type Mandate struct {
	Boot   string   `json:"boot"`
	Voters []string `json:"voters"`
	Wanted bool     `json:"wanted,omitempty"`

	// These are for H6. Without a PodList the host resumes as soon as the voters grant.
	PodList   json.RawMessage `json:"pod_list,omitempty"`   // a [podList], which the host keeps for any later master
	CheckedAt lease.Time      `json:"checked_at,omitempty"` // the [Status.At] after which its pods were found in place
	Replaced  bool            `json:"replaced,omitempty"`   // they were not
}

// Holder keeps the lease of this host. To package volumelease, the boot is a volume with one pod.
type Holder struct {
	machine Machine
	log     *slog.Logger
	leases  *volumelease.Holder
	reboot  chan struct{}

	resumed, silent, revoked atomic.Bool
}

// everything stands for all addresses of the host.
var everything = netip.IPv4Unspecified()

var errStarting = errors.New("its agent is starting")

// NewHolder returns a Holder without a lease. It supplies the Kernel and the Processes of config.
func NewHolder(machine Machine, config volumelease.HolderConfig) *Holder {
	h := &Holder{machine: machine, log: config.Log, reboot: make(chan struct{}, 1)}
	config.WholeHost = true
	config.Kernel = wholeHost{h}
	config.Processes = wholeHost{h}
	config.Log = slog.New(slog.DiscardHandler) // It speaks of volumes.
	h.leases = volumelease.NewHolder(config)
	return h
}

// Run renews the lease until ctx ends. With resume it continues that of an earlier agent, or removes leftover rules.
func (h *Holder) Run(ctx context.Context, resume bool) {
	if resume {
		h.leases.Resume()
	}
	h.resumed.Store(true)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { h.leases.Run(ctx) })
	backoff := wait.Backoff{First: 10 * time.Second, Longest: 10 * time.Minute}
	for wait.On(ctx, h.reboot) {
		h.log.Warn("the lease of this host was revoked, or no master has checked its pods: it reboots")
		if err := h.machine.Reboot(ctx); err != nil && ctx.Err() == nil {
			h.log.Error("cannot reboot, so this host stays silent: switch it off and on", "err", err)
		}
		wait.For(ctx, backoff.Next())
	}
}

// Status describes the fence.
func (h *Holder) Status() (Status, error) {
	if !h.resumed.Load() {
		return Status{}, errStarting
	}
	boot := h.machine.Boot()
	standing := h.leases.Standing(boot)
	status := Status{
		Boot:    boot,
		Holds:   standing.Holds,
		Silent:  standing.Ended || h.silent.Load(),
		PodList: standing.PodList,
		At:      standing.At,
	}
	if err := h.machine.Covers(); err != nil {
		status.Obstacle = err.Error()
	}
	return status, nil
}

// Hold carries out a mandate. If the lease is wanted, it returns nil when the voters know that the kernel enforces it.
func (h *Holder) Hold(ctx context.Context, mandate Mandate) error {
	fenced := storage.FencedPods{Name: mandate.Boot, NodeBoot: mandate.Boot, Voters: mandate.Voters}
	fenced.Pods = []storage.FencedPod{{UID: mandate.Boot, Addresses: []netip.Addr{everything}}}
	fenced.PodList = mandate.PodList
	fenced.CheckedAt = mandate.CheckedAt
	switch {
	case !h.resumed.Load(): // A new lease begins without rules, and the saved one may have ended.
		return errStarting
	case mandate.Boot != h.machine.Boot():
		return errors.New("it has just booted")
	case mandate.Replaced:
		h.leases.Forfeit(mandate.Boot)
		return nil
	case !mandate.Wanted:
		return h.leases.Release(fenced)
	}
	return h.leases.SetPods(ctx, fenced)
}

// Leave asks for a lease without an end, so that the host is heard while no agent runs.
func (h *Holder) Leave(ctx context.Context) {
	h.leases.Leave(ctx)
	if standing := h.leases.Standing(h.machine.Boot()); standing.Holds && !standing.Endless {
		h.log.Warn("the voters have not lifted the fence, so this host is silent until an agent runs again, or it reboots")
	}
}

// wholeHost is the [volumelease.Kernel] and the [volumelease.Processes] of a Holder.
type wholeHost struct{ *Holder }

func (h wholeHost) Until(deadlines map[netip.Addr]lease.Time) error {
	deadline, ends := deadlines[everything]
	if !ends || offRule {
		deadline = lease.Forever
	}
	return h.machine.Until(deadline)
}

func (h wholeHost) Intact() bool              { return h.machine.Intact() }
func (h wholeHost) Covers([]netip.Addr) error { return h.machine.Covers() }
func (wholeHost) Using(string) []string       { return nil }

// Freeze stops no process: nothing that they send leaves the host.
func (h wholeHost) Freeze(string, []string) error {
	if !h.silent.Swap(true) {
		h.log.Warn("the lease of this host has ended: only relevo, SSH, DHCP and DNS are heard")
	}
	return nil
}

func (h wholeHost) Thaw(string, []string) error {
	if h.silent.Swap(false) {
		h.log.Info("this host has its lease again, and is heard")
	}
	return nil
}

// Kill never reports the end of the boot, so the rules stay as long as the kernel (H5).
func (h wholeHost) Kill(boots []string) (left []string, _ error) {
	if offReboot {
		return nil, nil
	}
	h.revoked.Store(true)
	h.silent.Store(true)
	wait.Wake(h.reboot)
	return boots, nil
}
