package mastership

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica"
)

// countedFollower counts how many run at once; each of them would write the copy.
type countedFollower struct {
	running atomic.Int32
	ends    error // what Run returns
}

func (f *countedFollower) Run(ctx context.Context) error {
	f.running.Add(1)
	defer f.running.Add(-1)
	<-ctx.Done()
	return f.ends
}

func (f *countedFollower) Position() replica.Position { return replica.Position{} }

// willingHost is a control plane, its datastore and its API, which do everything that they are told to.
type willingHost struct {
	notedRunning atomic.Bool // the datastore has a note that the control plane runs on it
	canaries     atomic.Int32
	address      fakeAddress
	exited       chan struct{} // if it is set, a stop waits until it is closed
}

// fakeAddress is a virtual IP.
type fakeAddress struct{ held atomic.Bool }

func (a *fakeAddress) Claim(context.Context, uint64) error {
	a.held.Store(true)
	return nil
}

func (a *fakeAddress) Release(context.Context) error {
	a.held.Store(false)
	return nil
}

func (*fakeAddress) Announce(context.Context) error { return nil }

func (h *willingHost) Stop(context.Context) error {
	if h.exited != nil {
		<-h.exited
	}
	return nil
}

func (*willingHost) Start(context.Context) error             { return nil }
func (*willingHost) Kill(context.Context) error              { return nil }
func (*willingHost) AnyActive(context.Context) (bool, error) { return false, nil }
func (*willingHost) EnterStandby(context.Context) error      { return nil }
func (*willingHost) LeaveStandby(context.Context) error      { return nil }

func (*willingHost) Verify(context.Context) error                    { return nil }
func (*willingHost) SetAside(context.Context, uint64) error          { return nil }
func (*willingHost) Install(context.Context, uint64) (string, error) { return "", nil }
func (*willingHost) Bump(context.Context, uint64, uint64) error      { return nil }
func (*willingHost) CopyTerm(context.Context) (uint64, error)        { return 1, nil }

func (h *willingHost) DescribeOwn(context.Context) (takeover.OwnData, error) {
	return takeover.OwnData{Exists: h.canaries.Load() > 0}, nil
}

func (h *willingHost) BeforeStart(context.Context, uint64, bool) error {
	h.notedRunning.Store(true)
	return nil
}

func (h *willingHost) AfterStop(context.Context) error {
	h.notedRunning.Store(false)
	return nil
}

func (*willingHost) WaitReady(context.Context) error { return nil }

func (h *willingHost) Canary(context.Context, uint64) error {
	h.canaries.Add(1)
	return nil
}

const testExitWait = time.Second

// testExecutor runs an executor until the test ends. post receives its events.
func testExecutor(t *testing.T, h *willingHost, f host.Follower, standby bool, post func(lease.Event)) *executor {
	log := slog.New(slog.DiscardHandler)
	j, err := takeover.OpenJournal(filepath.Join(t.TempDir(), "takeover.json"), log)
	if err != nil {
		t.Fatal(err)
	}
	ignore := func(context.Context, uint64, []takeover.StepRecord) {}
	e := newExecutor(executorConfig{
		takeover:          takeover.New(takeover.Config{ControlPlane: h, Data: h, API: h, Address: &h.address, StartTimeout: lease.MaxTTL, Journal: j, Log: log}),
		follower:          f,
		exitWait:          testExitWait,
		log:               log,
		post:              func(_ context.Context, ev lease.Event) { post(ev) },
		onPromoted:        ignore,
		onPromotionFailed: func(context.Context, uint64, error) {},
		onStopped:         func(context.Context) {},
		succession:        func(term uint64) takeover.Succession { return takeover.Succession{Term: term} },
		onSettled:         ignore,
		awaitOtherMaster:  func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
	})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- e.run(ctx, standby) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	synctest.Wait()
	return e
}

// A promotion that is called off between the wake-up and the moment in which the executor takes it
// leaves a second wake-up without a job. A follower started then would never be ended, and would write
// into the copy while it is moved into place.
func TestExecutorStartsOneFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f countedFollower
		e := testExecutor(t, &willingHost{}, &f, true, func(lease.Event) {})
		e.wake <- struct{}{}
		synctest.Wait()
		if n := f.running.Load(); n != 1 {
			t.Errorf("%d followers write the copy", n)
		}
		e.promote(2, false)
		synctest.Wait()
		if n := f.running.Load(); n != 0 {
			t.Errorf("%d followers write the copy during a promotion", n)
		}
	})
}

// A copy that could not write its newest revisions must not be promoted: they would be lost without a
// word, and another standby may have them. This host's own datastore is no copy.
func TestExecutorRefusesIncompleteCopy(t *testing.T) {
	for _, own := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			promoted := make(chan error, 1)
			full := errors.New("the disk is full")
			e := testExecutor(t, &willingHost{}, &countedFollower{ends: full}, true, func(ev lease.Event) {
				if p, ok := ev.(lease.Promoted); ok {
					promoted <- p.Err
				}
			})
			e.promote(2, own)
			if err := <-promoted; errors.Is(err, full) == own {
				t.Errorf("own %v: promoted with %v", own, err)
			}
		})
	}
}

// A client on this host hears of the end of its connections only while the virtual IP is there.
func TestKillLeavesAddressUntilExit(t *testing.T) {
	for _, outcome := range []string{"exits", "hangs", "exits and is promoted again"} {
		synctest.Test(t, func(t *testing.T) {
			h := &willingHost{exited: make(chan struct{})}
			e := testExecutor(t, h, &countedFollower{}, true, func(lease.Event) {})
			expect := func(when string, held bool) {
				t.Helper()
				synctest.Wait()
				if h.address.held.Load() != held {
					t.Errorf("a control plane that %s, %s: the address is held: %v", outcome, when, !held)
				}
			}
			e.promote(2, false)
			expect("after the promotion", true)
			e.demote(2)
			e.kill()
			expect("right after the kill", true)
			if outcome == "hangs" {
				defer close(h.exited)
			} else {
				close(h.exited)
				expect("after the exit", false)
			}
			again := outcome == "exits and is promoted again"
			if again {
				e.promote(2, false)
			}
			time.Sleep(testExitWait)
			expect("after the wait", again)
		})
	}
}

// A stop that is not noted costs a jump of the revisions at the next boot.
func TestExecutorNotesOrderlyStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		events := make(chan lease.Event, 2)
		h := &willingHost{}
		e := testExecutor(t, h, &countedFollower{}, false, func(ev lease.Event) { events <- ev })
		for _, runs := range []bool{true, false} {
			if runs {
				e.promote(1, true)
			} else {
				e.demote(1)
			}
			<-events
			synctest.Wait()
			if got := h.notedRunning.Load(); got != runs {
				t.Errorf("noted as running: %v, want %v", got, runs)
			}
		}
	})
}

// countedWatch is a lease watch that counts how often it is stopped.
type countedWatch struct {
	asleep atomic.Bool
	stops  atomic.Int32
}

func (*countedWatch) Start(context.Context) error { return nil }
func (w *countedWatch) Asleep() bool              { return w.asleep.Load() }

func (w *countedWatch) Stop(context.Context) error {
	w.stops.Add(1)
	return nil
}

// After a late renewal the watch is replaced and the canary repeated only if the units may have been stopped.
func TestExecutorResumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h willingHost
		var w countedWatch
		e := testExecutor(t, &h, &countedFollower{}, false, func(ev lease.Event) {
			if p, ok := ev.(lease.Promoted); ok && p.Err != nil {
				t.Error(p.Err)
			}
		})
		e.watch = &w
		for _, c := range []struct {
			name            string
			before          func()
			asleep          bool
			stops, canaries int32
		}{
			{"a new agent", e.distrustWatch, true, 0, 1},
			{"the watch sleeps", e.distrustWatch, true, 0, 0},
			{"the watch may be acting", e.distrustWatch, false, 1, 1},
			{"after a demotion", func() { e.demote(1) }, true, 1, 1},
		} {
			before := h.canaries.Load()
			w.asleep.Store(c.asleep)
			c.before()
			synctest.Wait()
			e.promote(1, true)
			synctest.Wait()
			if stops, canaries := w.stops.Swap(0), h.canaries.Load()-before; stops != c.stops || canaries != c.canaries {
				t.Errorf("%s: %d stops of the watch and %d canaries, want %d and %d", c.name, stops, canaries, c.stops, c.canaries)
			}
		}
	})
}

func (*countedFollower) Confirms() <-chan struct{} { return nil }
