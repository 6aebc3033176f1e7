package fence

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/systemd"
)

// fakeUnits records what the fence asks of systemd.
type fakeUnits struct {
	mu    sync.Mutex
	calls []string
	stuck bool // units do not stop before they are killed
	fails bool // no unit starts

	flushed atomic.Bool // the kernel has lost the fence
}

func (u *fakeUnits) call(ctx context.Context, what string) error {
	u.calls = append(u.calls, what)
	return ctx.Err()
}

func (u *fakeUnits) Stop(ctx context.Context, unit string) error {
	if u.stuck {
		return errors.New(unit + " does not stop")
	}
	return u.call(ctx, "stop "+unit)
}

// Kill runs for all units at the same time.
func (u *fakeUnits) Kill(ctx context.Context, _ string) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.stuck {
		return nil
	}
	u.stuck = false
	return u.call(ctx, "kill")
}

func (u *fakeUnits) Start(ctx context.Context, unit string) error {
	if u.fails {
		return errors.New("no bus")
	}
	return u.call(ctx, "start "+unit)
}

func (*fakeUnits) Reload(context.Context) error { return nil }
func (*fakeUnits) State(context.Context, string) (systemd.State, error) {
	return systemd.State{}, nil
}

// newFence returns a fence whose clock begins at 0, with a function that notes a lease of 6 s.
func newFence(t *testing.T, units *fakeUnits) (f *Fence, note func(deadline time.Duration)) {
	begin := time.Now()
	f = &Fence{leasePath: filepath.Join(t.TempDir(), "lease"), watched: true, clock: func() time.Duration { return time.Since(begin) }, systemd: units, out: &bytes.Buffer{},
		recordIfUngated:   func(uint64) error { return nil },
		hasKernelFence:    func() bool { return !units.flushed.Load() },
		muteAPI:           func() error { return units.call(t.Context(), "mute") },
		removeKernelRules: func(stopped bool) error { return units.call(t.Context(), fmt.Sprint("open ", stopped)) },
		releaseVIP:        func(netip.Addr) error { return units.call(t.Context(), "release") }}
	return f, func(deadline time.Duration) {
		l := leasefile.Lease{Node: "n1", Term: 3, TTL: 6 * time.Second, Deadline: deadline, Units: []string{"kine.service", "kube-apiserver.service"}, VIP: netip.MustParseAddr("192.0.2.1")}
		if err := leasefile.Write(f.leasePath, l); err != nil {
			t.Error(err)
		}
	}
}

const stop = "stop kube-apiserver.service, stop kine.service, release, open true"

// TestFence checks that the control plane runs as long as the lease lasts, and not longer.
func TestFence(t *testing.T) {
	for name, c := range map[string]struct {
		deadline     time.Duration // units are stopped 2 s before, and killed 1 s before
		now, byHand  bool
		stuck, fails bool
		want         string
		kept         bool // the lease file is still there
	}{
		"lease lasts":           {deadline: 5 * time.Second, want: "mute, start relevo-lease-watch.service", kept: true},
		"lease lasts, no watch": {deadline: 5 * time.Second, fails: true, want: "mute, mute, " + stop},
		"lease lasts, --now":    {deadline: 5 * time.Second, now: true, kept: true},
		"time to stop":          {deadline: 2 * time.Second, now: true, want: "mute, " + stop},
		"a unit does not stop":  {deadline: 2 * time.Second, stuck: true, want: "mute, kill, stop kube-apiserver.service, stop kine.service, release, " + stop},
		"paused":                {deadline: leasefile.Forever, want: "open false", kept: true},
		"no lease":              {want: "open true"},
		"by hand, lease lasts":  {deadline: 5 * time.Second, byHand: true, kept: true},
		"by hand, time to stop": {deadline: 2 * time.Second, byHand: true, want: "mute, " + stop},
		"by hand, paused":       {deadline: leasefile.Forever, byHand: true, want: "open false", kept: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				units := &fakeUnits{stuck: c.stuck, fails: c.fails}
				f, note := newFence(t, units)
				if c.deadline != 0 {
					note(c.deadline)
				}
				run := f.Run
				if c.byHand {
					run = f.RunByHand
				}
				if err := run(t.Context(), c.now); err != nil {
					t.Error(err)
				}
				if got := strings.Join(units.calls, ", "); got != c.want {
					t.Errorf("it did %q, want %q", got, c.want)
				}
				if _, err := os.Stat(f.leasePath); (err == nil) != c.kept {
					t.Errorf("the lease file: %v", err)
				}
			})
		})
	}
}

// TestFenceOutlastsItsSignal: without a lease watch, a fence that systemd terminates still stops the units in time.
func TestFenceOutlastsItsSignal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		units := &fakeUnits{fails: true}
		f, note := newFence(t, units)
		note(5 * time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := f.Run(ctx, false); err != nil {
			t.Error(err)
		}
		if got := strings.Join(units.calls, ", "); !strings.HasSuffix(got, stop) || f.clock() != 3*time.Second {
			t.Errorf("it did %q at %v", got, f.clock())
		}
	})
}

// TestWatch: the watch sits out renewals and a pause, and stops the units 2 s before the last deadline.
func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		units := &fakeUnits{}
		f, note := newFence(t, units)
		note(6 * time.Second)
		time.AfterFunc(3*time.Second, func() { note(9 * time.Second) })
		time.AfterFunc(6*time.Second, func() { note(leasefile.Forever) })
		time.AfterFunc(60*time.Second, func() { note(66 * time.Second) })
		if err := f.Watch(t.Context()); err != nil {
			t.Error(err)
		}
		if got := strings.Join(units.calls, ", "); !strings.HasPrefix(got, stop) || f.clock() != 64*time.Second {
			t.Errorf("it did %q at %v", got, f.clock())
		}
	})
}

// TestWatchWaits: a silenced control plane is stopped after ten leases, or as soon as nothing silences it.
func TestWatchWaits(t *testing.T) {
	for name, c := range map[string]struct {
		after20s func(*Fence, *fakeUnits)
		stopAt   time.Duration
	}{
		"nothing happens":   {func(*Fence, *fakeUnits) {}, 66 * time.Second},
		"a flush":           {func(_ *Fence, u *fakeUnits) { u.flushed.Store(true) }, 20*time.Second + flushPoll},
		"the agent objects": {func(f *Fence, _ *fakeUnits) { _ = leasefile.AllowWait(f.leasePath, false) }, 20*time.Second + flushPoll},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				units := &fakeUnits{}
				f, note := newFence(t, units)
				note(6 * time.Second)
				time.AfterFunc(20*time.Second+time.Millisecond, func() { c.after20s(f, units) })
				if err := errors.Join(leasefile.AllowWait(f.leasePath, true), f.Watch(t.Context())); err != nil {
					t.Error(err)
				}
				if got := strings.Join(units.calls, ", "); !strings.Contains(got, stop) || f.clock() != c.stopAt || leasefile.MayWait(f.leasePath) {
					t.Errorf("it did %q at %v", got, f.clock())
				}
			})
		})
	}
}

// TestWatchAsleep: the agent trusts a sleeping watch, so none may seem asleep between reading the lease and acting on it.
func TestWatchAsleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, note := newFence(t, &fakeUnits{})
		check := func(when string, want bool) {
			if got := leasefile.WatchAsleep(f.leasePath); got != want {
				t.Errorf("%s: asleep is %v", when, got)
			}
		}
		f.hasKernelFence = func() bool {
			check("while it decides", false)
			return true
		}
		f.releaseVIP = func(netip.Addr) error {
			check("while it stops", false)
			return nil
		}
		note(6 * time.Second)
		time.AfterFunc(20*time.Second+time.Millisecond, func() { check("while it waits", true) })
		if err := errors.Join(leasefile.AllowWait(f.leasePath, true), f.Watch(t.Context())); err != nil {
			t.Error(err)
		}
	})
}

func (*fakeUnits) ResetFailed(context.Context, string) error { return nil }
