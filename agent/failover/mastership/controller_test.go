package mastership

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
)

// testArbiter is the quorum of a host that is the arbiter, n1 being the master in term 1.
type testArbiter struct {
	confirm func(ctx context.Context) error
	apply   func(ctx context.Context, c quorum.Command) error
}

func (testArbiter) State() quorum.State {
	return quorum.State{Cluster: "home", Term: 1, Holder: "n1", Machine: 1, Served: 1, InSync: []string{"n1", "n3"}}
}

func (testArbiter) Servers() ([]quorum.Server, error) {
	return []quorum.Server{{Node: "n1", Voter: true}, {Node: "n2", Voter: true}, {Node: "n3", Voter: true}}, nil
}

func (testArbiter) Changes() <-chan struct{} { return nil }

func (testArbiter) Leader() string { return "n2" }

func (testArbiter) IsLeader() bool { return true }

func (testArbiter) RaftTerm() uint64     { return 7 }
func (testArbiter) CaughtUp() bool       { return true }
func (testArbiter) HeardArbiter() string { return "" }

func (q testArbiter) Confirm(ctx context.Context, _ func(context.Context, string) (uint64, error)) error {
	return q.confirm(ctx)
}

func (q testArbiter) Apply(ctx context.Context, c quorum.Command) error { return q.apply(ctx, c) }

// testConfig returns what a controller needs of a host that is no candidate. Nothing comes of its calls.
func testConfig(t *testing.T, node string) controllerConfig {
	log := slog.New(slog.DiscardHandler)
	journal, err := takeover.OpenJournal(filepath.Join(t.TempDir(), "takeover.json"), log)
	if err != nil {
		t.Fatal(err)
	}
	return controllerConfig{
		pair:             new(cluster.Pair),
		disks:            soundDisks{},
		writesStalledFor: func() time.Duration { return 0 },
		timeOfDay:        time.Now,
		node:             node,
		timings:          lease.Timings{TTL: 6 * time.Second},
		isSynchronous:    func() bool { return false },
		policy:           lease.Policy{MaxLag: 10 * time.Second, MaxFailovers: 2},
		clock:            func() lease.Time { return time.Minute },
		log:              log,
		recordEvent:      func(string, ...any) {},
		remoteArbiter:    &cluster.ArbiterClient{Node: node},
		journal:          journal,
		onTurn:           func(time.Duration) {},
		onStateCommitted: func(lease.Fact) {},
		onPhase:          func(lease.Phase, lease.Duty) {},
		switchOffHolder:  func(context.Context, lease.Fence) error { return nil },
		fenceLimit:       func() time.Duration { return time.Second },
		masterTrouble:    func() (string, time.Duration, time.Duration) { return "", 0, 0 },
		mayRequestLease:  func() bool { return true },
		candidateReport:  func(lease.Time, lease.Phase, bool) lease.CandidateReport { return lease.CandidateReport{} },
		lastOwnRevision:  func() uint64 { return 0 },
		holdsTerm:        func(uint64) bool { return false },
		drain:            func(_ context.Context, r lease.Release) (lease.Release, bool) { return r, true },
	}
}

// runArbiter runs the controller of n2, which is the arbiter and no candidate, until the test ends.
func runArbiter(t *testing.T, q testArbiter) *controller {
	begin := time.Now()
	cfg := testConfig(t, "n2")
	cfg.clock = func() lease.Time { return time.Minute + time.Since(begin) }
	c := newController(cfg)
	c.connect(q, nil)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { c.run(ctx); close(ended) }()
	t.Cleanup(func() { cancel(); <-ended })
	synctest.Wait()
	return c
}

// TestConfirmedTooLate: renewals that the quorum did not confirm in time, however many, leave room for
// the next one.
func TestConfirmedTooLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answers := false
		c := runArbiter(t, testArbiter{confirm: func(ctx context.Context) error {
			if answers {
				return nil
			}
			<-ctx.Done()
			return ctx.Err()
		}})
		ask := func() (RenewReply, error) {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			return c.handleRenewal(ctx, "n1", RenewRequest{Term: 1, Machine: 1})
		}
		for i := range 4 * maxWaitingRenewals {
			if rep, err := ask(); err != nil || rep.OK {
				t.Fatalf("renewal %d, which the quorum does not confirm: %+v, %v", i, rep, err)
			}
		}
		answers = true
		if rep, err := ask(); err != nil || !rep.OK {
			t.Errorf("the quorum answers again: %+v, %v", rep, err)
		}
	})
}

// TestProposalNotTaken: the arbiter proposes a new term again if raft did not take it into its log, as
// when another host was just becoming the arbiter, or when the disk hung.
func TestProposalNotTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tried atomic.Int32
		c := runArbiter(t, testArbiter{apply: func(_ context.Context, cmd quorum.Command) error {
			if cmd.Op == quorum.OpGrant {
				tried.Add(1)
			}
			return fmt.Errorf("agreeing on %s: %w", cmd.Op, quorum.ErrNotTaken)
		}})
		for range 20 { // n1 is silent, and n3 has all that it had
			c.post(t.Context(), lease.Reported{Node: "n3", Machine: 3, Ready: true, Revision: 100})
			time.Sleep(time.Second)
		}
		if n := tried.Load(); n < 10 || n > 100 {
			t.Errorf("the next term was proposed %d times within 20 s", n)
		}
	})
}

// TestViewGivenUp: a caller of view that gives up may use at once what its function writes to. The race
// detector finds it if the loop still does.
func TestViewGivenUp(t *testing.T) {
	c := newController(testConfig(t, "n1"))
	for _, runs := range []bool{false, true} {
		ctx, cancel := context.WithCancel(t.Context())
		n, begun := 0, make(chan struct{})
		ended := make(chan error, 1)
		go func() {
			err := c.runInLoop(ctx, func() {
				close(begun)
				for i := range 1000 {
					n = i
				}
			})
			n++
			ended <- err
		}()
		call := <-c.loopCalls
		if runs {
			go call()
			<-begun
		}
		cancel()
		if err := <-ended; (err == nil) != runs {
			t.Errorf("run %v: %v", runs, err)
		}
		if !runs {
			call() // the loop takes it late
		}
		if want := map[bool]int{false: 1, true: 1000}[runs]; n != want {
			t.Errorf("run %v: %d, want %d", runs, n, want)
		}
	}
}

type soundDisks struct{}

func (soundDisks) DiskFailure() *cluster.DiskFailure   { return nil }
func (soundDisks) DiskFailuresBreakQuorum(string) bool { return false }
