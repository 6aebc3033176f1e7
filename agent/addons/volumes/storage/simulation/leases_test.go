package simulation

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/volumelease"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// leaseAgent is the real holder and the real voter of one machine. It is also their kernel, network and cgroups.
type leaseAgent struct {
	world   *world
	machine *machine
	holder  *volumelease.Holder
	voter   *volumelease.Voter
	whole   *fenceAgent
	stop    func()
}

func monotonic() lease.Time { return time.Since(time.Unix(0, 0)) }

func (h *machine) leaseFile() string { return h.run + "/volume-leases" }

func (p pod) address() netip.Addr {
	n, _ := strconv.Atoi(p.UID[len(p.UID)-4:])
	return netip.AddrFrom4([4]byte{10, 42, byte(n >> 8), byte(n)})
}

func (w *world) startLeases(h *machine) {
	if h.leases != nil {
		return
	}
	agent := &leaseAgent{world: w, machine: h, voter: volumelease.NewVoter(h.root, monotonic)}
	agent.holder = volumelease.NewHolder(volumelease.HolderConfig{Node: h.name, BootID: fmt.Sprint(h.boots), StateFile: h.leaseFile(), Timings: w.VolumeLease(), Clock: monotonic, Log: slog.New(slog.DiscardHandler), Kernel: agent, Peers: agent, Processes: agent})
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	agent.stop = func() {
		cancel()
		wg.Wait()
	}
	agent.whole = newFenceAgent(agent)
	h.leases = agent
	wg.Go(func() { agent.whole.holder.Run(ctx, true) })
	agent.holder.Resume()
	wg.Go(func() { agent.holder.Run(ctx) })
	synctest.Wait()
}

// crashLeases ends the holder, and makes the voter forget what it has granted. The kernel keeps its deadlines.
func (w *world) crashLeases(h *machine) {
	if h.leases != nil {
		h.leases.stop()
		synctest.Wait()
		h.leases = nil
	}
}

// Call delivers the controller's calls to a holder or a voter.
func (w *world) Call(ctx context.Context, host, path string, in, out any) error {
	h := w.machine(host)
	w.inCall(ctx, host, path)
	if !w.answers(ctx, h, api.AskTimeout) || h.leases == nil {
		return jobs.ErrSilent
	}
	ctx, cancel := context.WithTimeout(ctx, api.AskTimeout)
	defer cancel()
	if strings.HasPrefix(path, "/v1/hostfence/") {
		return h.leases.whole.answer(ctx, in, out)
	}
	if path == storage.PathLeasePods {
		return h.leases.holder.SetPods(ctx, in.(storage.FencedPods))
	}
	if request, ok := in.(storage.Surrender); ok && request.Pods != nil {
		return h.leases.holder.Surrender(ctx, *request.Pods)
	} else if ok {
		return convert(storage.SurrenderReply{DiskFailed: h.diskHangs}, out)
	}
	witness, err := h.leases.voter.Witness(ctx, w.Self(), in.(storage.LeaseQuestion))
	if err != nil {
		return err
	}
	return convert(witness, out)
}

// dial returns the agent of a voter, or nil if it cannot be reached.
func (a *leaseAgent) dial(ctx context.Context, node string) *leaseAgent {
	wait.For(ctx, time.Millisecond)
	to := a.world.machine(node)
	connected := (to.state == up || to.grantsInCut) && (a.machine.state == up || a.machine.reachesVoters)
	if ctx.Err() != nil || to.leases == nil || !connected && to != a.machine {
		return nil
	}
	return to.leases
}

// PostJSON delivers a holder's renewal to a voter.
func (a *leaseAgent) PostJSON(ctx context.Context, node, _ string, in, out any) error {
	to := a.dial(ctx, node)
	if to == nil {
		return jobs.ErrSilent
	}
	for _, renewal := range in.(lease.VolumeRound).Renewals {
		if !renewal.CopyFresh {
			a.world.staleRenewals.Add(1)
		}
	}
	return convert(to.voter.Renew(ctx, a.machine.name, in.(lease.VolumeRound), a.world.VoterNames()), out)
}

func (a *leaseAgent) Until(deadlines map[netip.Addr]lease.Time) error {
	a.machine.fence = maps.Clone(deadlines)
	return nil
}

func (*leaseAgent) Intact() bool              { return true }
func (*leaseAgent) Covers([]netip.Addr) error { return nil }

// No pod is frozen or killed: the fence alone has to be enough.

func (*leaseAgent) Using(string) []string         { return nil }
func (*leaseAgent) Freeze(string, []string) error { return nil }
func (*leaseAgent) Thaw(string, []string) error   { return nil }

func (a *leaseAgent) Kill(pods []string) (left []string, _ error) {
	a.world.mu.Lock()
	defer a.world.mu.Unlock()
	for _, c := range a.world.containers {
		if c.Node == a.machine.name && slices.Contains(pods, c.UID) {
			left = append(left, c.UID)
		}
	}
	return left, nil
}

// silenced reports whether the kernel drops the packets of a container.
func (w *world) silenced(c *container) bool {
	deadline, fenced := w.machine(c.Node).fence[c.address()]
	return (fenced && deadline <= monotonic()) || w.machine(c.Node).isSilent()
}

// checkOneInstance checks that no container is heard while a later one has its volume.
func (w *world) checkOneInstance() {
	for i, old := range w.containers {
		replaced := slices.ContainsFunc(w.containers[i+1:], func(c *container) bool { return c.volume == old.volume })
		if replaced && !w.silenced(old) {
			w.violate("TWO WRITERS: the replaced pod on %s is heard", old.Node)
		}
	}
}
