// Package fence stops the control plane when the lease ends and no agent does so. It runs outside the agent, in three
// processes: [Fence.Watch] is the lease watch, which runs beside the control plane; [Fence.Run] runs whenever the
// agent has ended; [KeepNodeRunning] then keeps the host a Kubernetes Node.
package fence

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/util/memlock"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/systemd"
)

// Fence stops the control plane of a host whose agent does not renew the lease.
type Fence struct {
	leasePath string
	watched   bool // leasePath is the default one, which the lease watch reads
	clock     func() time.Duration
	systemd   controlplane.Manager
	out       io.Writer

	// Tests replace these calls to the kernel.
	releaseVIP        func(vip netip.Addr) error
	recordIfUngated   func(term uint64) error // records that the API may have answered without the standbys
	hasKernelFence    func() bool
	muteAPI           func() error
	removeKernelRules func(stopped bool) error // gate and kernel fence; stopped = the control plane has stopped
}

// New returns the fence of this host for the lease file at leasePath. It prints what it does to out.
func New(leasePath string, m *systemd.Manager, out io.Writer) *Fence {
	f := &Fence{
		leasePath:         leasePath,
		watched:           leasePath == leasefile.DefaultPath,
		clock:             leasefile.Boottime,
		systemd:           m,
		out:               out,
		releaseVIP:        releaseVIP,
		recordIfUngated:   host.NoteIfUngated,
		hasKernelFence:    gate.HasFence,
		muteAPI:           gate.Mute,
		removeKernelRules: func(stopped bool) error { return errors.Join(gate.Open(stopped), gate.Lift(stopped)) },
	}
	if !f.watched { // the kernel's rules belong to the default lease file, so leave them alone
		f.muteAPI = func() error { return nil }
		f.removeKernelRules = func(bool) error { return nil }
	}
	return f
}

// mayOutlastLease reports whether the control plane may still run at now although its lease has ended. It may for a
// limited time, if the agent has allowed that and the kernel keeps it silent.
func (f *Fence) mayOutlastLease(lease leasefile.Lease, now time.Duration) bool {
	return now < lease.WaitUntil() && leasefile.MayWait(f.leasePath) && f.hasKernelFence()
}

// Run is called when an agent has ended. It stops the control plane if the lease has ended and the control plane may not
// outlast it. Otherwise it silences the API, whose writes nobody replicates now, and makes sure that the lease is watched.
// In a paused cluster it only removes the kernel's rules. With immediately set, it stops the control plane if the
// lease has ended, even one that may outlast it, and does nothing if the lease is still valid.
func (f *Fence) Run(ctx context.Context, immediately bool) error {
	lease, leased, err := f.readLease()
	if !leased {
		return err
	}
	left := lease.StopAt() - f.clock()
	switch {
	case lease.Deadline == leasefile.Forever:
		fmt.Fprintf(f.out, "fence: the cluster is paused; the control plane keeps running\n")
		f.printError(f.removeKernelRules(false))
		return nil
	case left <= 0 && (immediately || !f.mayOutlastLease(lease, f.clock())):
		f.printError(f.muteAPI())
		return f.Stop(ctx, lease)
	case immediately:
		return nil
	}
	f.printError(f.muteAPI())
	fmt.Fprintf(f.out, "fence: the control plane of term %d keeps running in silence, "+
		"and is stopped unless the agent is back in time\n", lease.Term)
	if f.watched {
		startCtx, cancel := context.WithTimeout(ctx, max(left, time.Second))
		defer cancel()
		if err = f.systemd.Start(startCtx, host.LeaseWatchUnit); err == nil {
			return nil
		}
		f.printError(err)
	}
	// The lease watch does not run for this lease, so wait here, even if ctx ends, and stop the control plane in time.
	ctx = context.WithoutCancel(ctx)
	wait.For(ctx, lease.StopAt()-f.clock())
	return f.Run(ctx, true)
}

// RunByHand is [Fence.Run] for a person. The agent may be running, so it leaves a master with a lease alone.
func (f *Fence) RunByHand(ctx context.Context, immediately bool) error {
	lease, err := leasefile.Read(f.leasePath)
	if err == nil && lease.Deadline != leasefile.Forever && f.clock() < lease.StopAt() {
		fmt.Fprintf(f.out, "fence: the lease of term %d has not ended: the control plane keeps running\n", lease.Term)
		return nil
	}
	return f.Run(ctx, immediately)
}

// flushPoll is how often Watch checks the kernel fence while the control plane outlasts its lease. If another program
// flushes the firewall, the API is no longer silenced, and this is how long that can go unnoticed.
const flushPoll = 100 * time.Millisecond

// Watch stops the control plane when the lease is not renewed in time. It returns when there is no lease.
func (f *Fence) Watch(ctx context.Context) error {
	for {
		now := f.clock() // read before the file: otherwise a stall in between makes a renewed lease look expired
		lease, leased, err := f.readLease()
		if !leased {
			return err
		}
		pause := lease.StopAt() - now
		switch {
		case lease.Deadline == leasefile.Forever:
			pause = lease.TTL / 2 // paused: wake before the first lease after a resume can need a stop
		case pause <= 0 && f.mayOutlastLease(lease, now):
			pause = flushPoll
		case pause <= 0:
			if err := f.Stop(ctx, lease); err != nil {
				return err
			}
		}
		wake := leasefile.MarkAsleep(f.leasePath)
		slept := wait.For(ctx, now+pause-f.clock())
		wake()
		if !slept {
			return nil
		}
	}
}

// Preload keeps the code for a stop in memory, so that a stalled disk cannot delay it. It locks each memory page
// that the process touches, and then runs that code on a unit that does not exist. To lock the whole binary would read
// it from the card during a failover.
func (f *Fence) Preload(ctx context.Context) {
	f.printError(memlock.Touched())
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	units := controlplane.New(controlplane.Config{Units: []string{"relevo-no-such-unit.service"}, Manager: f.systemd})
	// The results do not matter, only that the code has run.
	_ = units.Stop(ctx)
	_ = units.Kill(ctx)
	f.hasKernelFence()
}

// readLease returns the lease. If there is none, it removes the rules that an agent may have left in the kernel.
func (f *Fence) readLease() (lease leasefile.Lease, leased bool, err error) {
	lease, err = leasefile.Read(f.leasePath)
	if errors.Is(err, fs.ErrNotExist) {
		f.printError(f.removeKernelRules(true))
		return lease, false, nil
	}
	if err != nil {
		// The file is damaged, so the end of the lease and the units are unknown. Stopped units
		// cannot start without the file; the agent stops running ones when it is back.
		return lease, false, fmt.Errorf("fence: %w", err)
	}
	return lease, true, nil
}

// printError prints err unless it is nil. It is for errors that must not keep the fence from going on.
func (f *Fence) printError(err error) {
	if err != nil {
		fmt.Fprintf(f.out, "fence: %v\n", err)
	}
}

func releaseVIP(ip netip.Addr) error {
	return vip.Remove(context.Background(), ip, slog.New(slog.DiscardHandler))
}

// Stop stops the units of the control plane, and kills those that have not stopped shortly before the lease ends. Then
// it removes the virtual IP, the kernel's rules and the lease file, unless an agent has renewed the lease meanwhile.
func (f *Fence) Stop(ctx context.Context, lease leasefile.Lease) error {
	fmt.Fprintf(f.out, "fence: the lease of term %d ends: stopping %s\n", lease.Term, strings.Join(lease.Units, ", "))
	var recording sync.WaitGroup // runs concurrently, since the stop must not wait for nftables
	recording.Go(func() { f.printError(f.recordIfUngated(lease.Term)) })
	defer recording.Wait()
	units := controlplane.New(controlplane.Config{Units: lease.Units, Manager: f.systemd})
	grace := max(0, lease.KillAt()-f.clock())
	stopCtx, cancel := context.WithTimeout(ctx, grace)
	err := units.Stop(stopCtx)
	cancel()
	if err != nil {
		fmt.Fprintf(f.out, "fence: %v; killing\n", err)
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		err = units.Kill(ctx)
		exitCtx, endExit := context.WithTimeout(ctx, lease.ExitWait())
		_ = units.Stop(exitCtx) // only a wait: the stop below reports the result
		endExit()
		f.releaseAddress(lease) // now, since a killed process may hang on its disk for a long time
		if err != nil {
			return fmt.Errorf("fence: %w", err)
		}
		if err = units.Stop(ctx); err != nil { // Restart= must not bring them back
			return fmt.Errorf("fence: %w", err)
		}
	}
	if f.wasRenewed(lease) {
		return nil
	}
	recording.Wait()
	f.releaseAddress(lease) // first, or the host would answer for it once the kernel fence is lifted
	f.printError(f.removeKernelRules(true))
	return leasefile.Remove(f.leasePath)
}

// wasRenewed reports whether an agent has renewed the lease since it was read. That agent finishes the stop.
func (f *Fence) wasRenewed(lease leasefile.Lease) bool {
	current, err := leasefile.Read(f.leasePath)
	return err == nil && current.Deadline != lease.Deadline
}

// releaseAddress removes the virtual IP from this host, unless an agent has renewed the lease since it was read.
func (f *Fence) releaseAddress(lease leasefile.Lease) {
	if lease.VIP.IsValid() && !f.wasRenewed(lease) {
		f.printError(f.releaseVIP(lease.VIP))
	}
}
