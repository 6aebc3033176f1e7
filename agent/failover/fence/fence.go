// Package fence stops the control plane when the lease ends without an agent. relevo.service runs it whenever the
// agent ends, as a process of its own.
package fence

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/systemd"
)

// unitManager is the part of systemd that the fence needs.
type unitManager interface {
	controlplane.Manager
	After(ctx context.Context, name string, d time.Duration, command ...string) error
}

// Fence stops the control plane of a host whose agent does not renew the lease. Tests replace clock,
// systemd, release and open.
type Fence struct {
	file    string // of the lease
	clock   func() time.Duration
	systemd unitManager
	out     io.Writer
	release func(vip netip.Addr) error
	open    func(stopped bool) error // the gate
}

// New makes the fence of this host for the lease in file. It tells out what it does.
func New(file string, m *systemd.Manager, out io.Writer) *Fence {
	return &Fence{file: file, clock: leasefile.Boottime, systemd: m, out: out, release: releaseVIP, open: gate.Open}
}

// Run stops the control plane if the lease has ended, and otherwise starts a timer that does so.
// With now it is that timer, and starts no other.
func (f *Fence) Run(ctx context.Context, now bool) error {
	l, err := leasefile.Read(f.file)
	if errors.Is(err, fs.ErrNotExist) {
		f.openGate(true)
		return nil
	}
	if err != nil {
		// The file is damaged, so the end of the lease and the units are unknown. Stopped units
		// cannot start without the file; the agent stops running ones when it is back.
		return fmt.Errorf("fence: %w", err)
	}
	left := l.StopAt() - f.clock()
	switch {
	case l.Deadline == leasefile.Forever:
		fmt.Fprintf(f.out, "fence: the cluster is paused; the control plane keeps running\n")
		f.openGate(false)
		return nil
	case left > 0 && now:
		return nil // the agent renewed the lease just before the timer fired
	case left > 0:
		exe, err := os.Executable()
		if err != nil {
			exe = "/usr/bin/relevo"
		}
		ctx, cancel := context.WithTimeout(ctx, left)
		defer cancel()
		if err = f.systemd.After(ctx, host.FenceTimer, left, exe, "fence", "--now", "--file", filepath.Clean(f.file)); err == nil {
			fmt.Fprintf(f.out, "fence: the lease of term %d has not ended: the control plane keeps running, and stops in %v unless the agent is back\n",
				l.Term, left.Round(time.Millisecond))
			return nil
		}
		// Without the timer nothing would stop the control plane later.
		fmt.Fprintf(f.out, "fence: %v; stopping now\n", err)
	}
	return f.Stop(ctx, l)
}

// openGate removes the rule that holds the API's answers, since no agent would let them pass.
func (f *Fence) openGate(stopped bool) {
	if err := f.open(stopped); err != nil {
		fmt.Fprintf(f.out, "fence: %v\n", err)
	}
}

func releaseVIP(ip netip.Addr) error {
	return vip.Remove(context.Background(), ip, slog.New(slog.DiscardHandler))
}

// Stop stops the units, and kills those that have not stopped shortly before the lease ends.
func (f *Fence) Stop(ctx context.Context, l leasefile.Lease) error {
	fmt.Fprintf(f.out, "fence: the lease of term %d ends: stopping %s\n", l.Term, strings.Join(l.Units, ", "))
	u := controlplane.New(controlplane.Config{Units: l.Units, Manager: f.systemd})
	grace := max(0, l.KillAt()-f.clock())
	stopCtx, cancel := context.WithTimeout(ctx, grace)
	err := u.Stop(stopCtx)
	cancel()
	if err != nil {
		fmt.Fprintf(f.out, "fence: %v; killing\n", err)
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		if err = u.Kill(ctx); err != nil {
			return fmt.Errorf("fence: %w", err)
		}
		if err = u.Stop(ctx); err != nil { // Restart= must not bring them back
			return fmt.Errorf("fence: %w", err)
		}
	}
	if current, err := leasefile.Read(f.file); err == nil && current.Deadline != l.Deadline {
		return nil // the agent is back and has renewed the lease
	}
	f.openGate(true)
	if l.VIP.IsValid() {
		// Else this host would keep answering for the virtual IP when the next master takes it.
		if err := f.release(l.VIP); err != nil {
			fmt.Fprintf(f.out, "fence: %v\n", err)
		}
	}
	return leasefile.Remove(f.file)
}
