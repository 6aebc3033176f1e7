// Package fence stops the control plane when the lease ends without an agent. It runs in processes of its own:
// beside each control plane as the lease watch, and whenever the agent has ended. A third keeps the host a Node
// afterwards (worker.go).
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
	file     string // of the lease
	watched  bool   // the lease watch reads the same file
	clock    func() time.Duration
	systemd  controlplane.Manager
	out      io.Writer
	release  func(vip netip.Addr) error
	noteGate func(term uint64) error
	intact   func() bool // the kernel has the rules of the fence
	mute     func() error
	open     func(stopped bool) error // the gate and the kernel fence
}

// New makes the fence of this host for the lease in file. It tells out what it does.
func New(file string, m *systemd.Manager, out io.Writer) *Fence {
	f := &Fence{file: file, watched: file == leasefile.DefaultPath, clock: leasefile.Boottime, systemd: m, out: out, release: releaseVIP, noteGate: host.NoteIfUngated,
		intact: gate.HasFence, mute: gate.Mute, open: func(stopped bool) error { return errors.Join(gate.Open(stopped), gate.Lift(stopped)) }}
	if !f.watched { // the kernel's rules belong to another lease
		f.mute, f.open = func() error { return nil }, func(bool) error { return nil }
	}
	return f
}

// waits reports whether the units may outlast l at now, since the kernel silences them.
func (f *Fence) waits(l leasefile.Lease, now time.Duration) bool {
	return now < l.WaitUntil() && leasefile.MayWait(f.file) && f.intact()
}

// Run follows the end of an agent. It stops the control plane if the lease has ended and it may not wait. Otherwise it
// silences the API, whose writes nobody replicates now, and makes sure that the lease is watched. With now it only
// stops, and does not let the control plane wait.
func (f *Fence) Run(ctx context.Context, now bool) error {
	l, leased, err := f.read()
	if !leased {
		return err
	}
	left := l.StopAt() - f.clock()
	switch {
	case l.Deadline == leasefile.Forever:
		fmt.Fprintf(f.out, "fence: the cluster is paused; the control plane keeps running\n")
		f.report(f.open(false))
		return nil
	case left <= 0 && (now || !f.waits(l, f.clock())):
		f.report(f.mute())
		return f.Stop(ctx, l)
	case now:
		return nil
	}
	f.report(f.mute())
	fmt.Fprintf(f.out, "fence: the control plane of term %d keeps running in silence, and is stopped unless the agent is back in time\n", l.Term)
	if f.watched {
		startCtx, cancel := context.WithTimeout(ctx, max(left, time.Second))
		defer cancel()
		if err = f.systemd.Start(startCtx, host.LeaseWatchUnit); err == nil {
			return nil
		}
		f.report(err)
	}
	// No other process would stop the control plane.
	ctx = context.WithoutCancel(ctx)
	wait.For(ctx, l.StopAt()-f.clock())
	return f.Run(ctx, true)
}

// RunByHand is [Fence.Run] for a person. The agent may be running, so it leaves a master with a lease alone.
func (f *Fence) RunByHand(ctx context.Context, now bool) error {
	if l, err := leasefile.Read(f.file); err == nil && l.Deadline != leasefile.Forever && f.clock() < l.StopAt() {
		fmt.Fprintf(f.out, "fence: the lease of term %d has not ended: the control plane keeps running\n", l.Term)
		return nil
	}
	return f.Run(ctx, now)
}

// flushPoll is how long a control plane without a lease may be heard after another program has flushed the firewall.
const flushPoll = 100 * time.Millisecond

// Watch stops the control plane when the lease is not renewed in time. It returns when there is no lease.
func (f *Fence) Watch(ctx context.Context) error {
	for {
		now := f.clock() // before the file, or a stall in between would outdate a lease that is being renewed
		l, leased, err := f.read()
		if !leased {
			return err
		}
		pause := l.StopAt() - now
		switch {
		case l.Deadline == leasefile.Forever:
			pause = l.TTL / 2 // sooner than the first stop after a resume
		case pause <= 0 && f.waits(l, now):
			pause = flushPoll
		case pause <= 0:
			if err := f.Stop(ctx, l); err != nil {
				return err
			}
		}
		wake := leasefile.MarkAsleep(f.file)
		slept := wait.For(ctx, now+pause-f.clock())
		wake()
		if !slept {
			return nil
		}
	}
}

// Preload keeps the code for a stop in memory, so that a stalled disk is not asked for it. It locks each page that
// the process touches, and stops a unit that does not exist. To lock the whole binary would read it from the card
// during a failover.
func (f *Fence) Preload(ctx context.Context) {
	if err := memlock.Touched(); err != nil {
		f.report(err)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	u := controlplane.New(controlplane.Config{Units: []string{"relevo-no-such-unit.service"}, Manager: f.systemd})
	_, _ = u.Stop(ctx), u.Kill(ctx) // only the pages matter
	f.intact()
}

// read returns the lease. If there is none, it removes the rules that an agent may have left in the kernel.
func (f *Fence) read() (l leasefile.Lease, leased bool, err error) {
	l, err = leasefile.Read(f.file)
	if errors.Is(err, fs.ErrNotExist) {
		f.report(f.open(true))
		return l, false, nil
	}
	if err != nil {
		// The file is damaged, so the end of the lease and the units are unknown. Stopped units
		// cannot start without the file; the agent stops running ones when it is back.
		return l, false, fmt.Errorf("fence: %w", err)
	}
	return l, true, nil
}

// report prints an error that must not keep the fence from going on.
func (f *Fence) report(err error) {
	if err != nil {
		fmt.Fprintf(f.out, "fence: %v\n", err)
	}
}

func releaseVIP(ip netip.Addr) error {
	return vip.Remove(context.Background(), ip, slog.New(slog.DiscardHandler))
}

// Stop stops the units, and kills those that have not stopped shortly before the lease ends.
func (f *Fence) Stop(ctx context.Context, l leasefile.Lease) error {
	fmt.Fprintf(f.out, "fence: the lease of term %d ends: stopping %s\n", l.Term, strings.Join(l.Units, ", "))
	var noting sync.WaitGroup // beside the stop, which must not wait for nftables
	noting.Go(func() { f.report(f.noteGate(l.Term)) })
	defer noting.Wait()
	u := controlplane.New(controlplane.Config{Units: l.Units, Manager: f.systemd})
	grace := max(0, l.KillAt()-f.clock())
	stopCtx, cancel := context.WithTimeout(ctx, grace)
	err := u.Stop(stopCtx)
	cancel()
	if err != nil {
		fmt.Fprintf(f.out, "fence: %v; killing\n", err)
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		err = u.Kill(ctx)
		f.releaseAddress(l) // a killed process may wait for its disk for long
		if err != nil {
			return fmt.Errorf("fence: %w", err)
		}
		if err = u.Stop(ctx); err != nil { // Restart= must not bring them back
			return fmt.Errorf("fence: %w", err)
		}
	}
	if f.renewed(l) {
		return nil
	}
	noting.Wait()
	f.releaseAddress(l) // first, or the host would answer for it once the kernel fence is lifted
	f.report(f.open(true))
	return leasefile.Remove(f.file)
}

// renewed reports whether an agent has renewed the lease since l was read. That agent finishes the stop.
func (f *Fence) renewed(l leasefile.Lease) bool {
	current, err := leasefile.Read(f.file)
	return err == nil && current.Deadline != l.Deadline
}

func (f *Fence) releaseAddress(l leasefile.Lease) {
	if l.VIP.IsValid() && !f.renewed(l) {
		f.report(f.release(l.VIP))
	}
}
