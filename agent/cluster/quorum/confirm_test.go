package quorum

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// verify calls raft's own VerifyLeader.
func verify(n *node) chan error {
	done := make(chan error, 1)
	f := n.raft.VerifyLeader()
	go func() { done <- f.Error() }()
	return done
}

// deposed is a cluster of three voters (and maybe a non-voter n4) in which n1 is a leader that was
// replaced without knowing it: the process or its network stood still while the answers of n2 and
// n3 to its last heartbeats lay in the socket buffers. n2's answer was read late, so n1 still
// believes that it hears a majority; n3's is still unread.
func deposed(t *testing.T, nonvoters int) (c *cluster, old, next *node, n3 *hold) {
	t.Helper()
	c = newCluster(t)
	// raft's defaults for the limit of a call (10 s), and a leader lease as long
	// as the election timeout, which raft allows.
	c.times.rpc = 10 * time.Second
	c.times.leaderLease = c.times.detection
	c.times.heartbeat = c.times.detection / 9
	old = c.form(3, nonvoters)
	time.Sleep(10 * time.Second)

	two, three := c.net.holdBack("n1", "n2"), c.net.holdBack("n1", "n3")
	<-two.caught
	<-three.caught
	// Nothing new reaches or leaves n1, only what is on the way already.
	c.net.mu.Lock()
	for _, a := range []string{"n2", "n3"} {
		c.net.cuts[[2]string{a, "n1"}] = true
		c.net.cuts[[2]string{a, "n4"}] = true
	}
	c.net.mu.Unlock()
	time.Sleep(c.times.detection * 6 / 10) // well inside the lease of n1, which began up to two heartbeats ago
	close(two.release)
	next = c.arbiter("n2", "n3")
	if old.RaftTerm() >= next.RaftTerm() || !old.IsLeader() {
		t.Fatalf("the scene failed: n1 leads %v in raft term %d, %s in %d", old.IsLeader(), old.RaftTerm(), next.cfg.Node, next.RaftTerm())
	}
	return c, old, next, three
}

// raft.VerifyLeader counts an answer to a heartbeat that was sent before the
// question; Confirm does not.
func TestConfirmIgnoresOldAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, old, _, held := deposed(t, 0)
		defer c.stopAll()
		verified := verify(old)
		synctest.Wait() // the question is registered
		close(held.release)
		if err := <-verified; err != nil {
			t.Errorf("VerifyLeader does not have the flaw any more (%v): Confirm may be given up", err)
		}
		if err := old.Confirm(t.Context(), c.ask("n1")); err == nil {
			t.Error("Confirm confirmed a leader that was replaced")
		}
		// The answer is the same if the question reaches the others: they are in a later term.
		ask := func(_ context.Context, to string) (uint64, error) { return c.nodes[to].RaftTerm(), nil }
		if err := old.Confirm(t.Context(), ask); err == nil {
			t.Error("Confirm confirmed a leader that was replaced, against the others' answers")
		}
	})
}

// raft.VerifyLeader counts non-voters towards the majority of voters; Confirm
// does not even ask them.
func TestConfirmIgnoresNonvoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, old, _, held := deposed(t, 1)
		defer c.stopAll()
		defer close(held.release)
		if err := <-verify(old); err != nil {
			t.Errorf("VerifyLeader does not have the flaw any more (%v): Confirm may be given up", err)
		}
		asked := func(ctx context.Context, to string) (uint64, error) {
			if to == "n4" {
				t.Error("a non-voter was asked")
			}
			return c.ask("n1")(ctx, to)
		}
		if err := old.Confirm(t.Context(), asked); err == nil {
			t.Error("Confirm confirmed a leader that was replaced")
		}
	})
}

func TestConfirm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		n1 := c.form(3, 1)
		defer c.stopAll()
		term := n1.RaftTerm()
		silent := func(ctx context.Context) (uint64, error) { <-ctx.Done(); return 0, ctx.Err() }
		gone := errors.New("switched off")
		for name, tc := range map[string]struct {
			two, three func(context.Context) (uint64, error)
			ok         bool
		}{
			"both":              {two: says(term), three: says(term), ok: true},
			"one is silent":     {two: silent, three: says(term), ok: true},
			"one is off":        {two: says(term), three: fails(gone), ok: true},
			"both off":          {two: fails(gone), three: fails(gone)},
			"both silent":       {two: silent, three: silent},
			"one ahead, one ok": {two: says(term), three: says(term + 1), ok: true},
			"one ahead":         {two: silent, three: says(term + 1)},
			"one behind":        {two: silent, three: says(term - 1)},
			"both behind":       {two: says(term - 1), three: says(0)},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			start := time.Now()
			err := n1.Confirm(ctx, func(ctx context.Context, to string) (uint64, error) {
				switch to {
				case "n2":
					return tc.two(ctx)
				case "n3":
					return tc.three(ctx)
				}
				t.Errorf("%s was asked", to)
				return 0, nil
			})
			if (err == nil) != tc.ok {
				t.Errorf("%s: %v, want ok %v", name, err, tc.ok)
			}
			if took := time.Since(start); tc.ok && took > 0 {
				t.Errorf("%s: waited %v though the majority was there", name, took)
			}
			cancel()
			time.Sleep(c.times.promptFor) // so that all are asked at once again
		}
		if err := c.nodes["n2"].Confirm(t.Context(), c.ask("n2")); !errors.Is(err, ErrNotLeader) {
			t.Errorf("Confirm on a follower: %v", err)
		}
		// A leader that loses the leadership while it asks is not confirmed.
		err := n1.Confirm(t.Context(), func(ctx context.Context, to string) (uint64, error) {
			if to == "n2" {
				if err := n1.TransferTo(ctx, "n2"); err != nil {
					t.Error(err)
				}
				return term, nil
			}
			<-ctx.Done()
			return 0, ctx.Err()
		})
		if !errors.Is(err, ErrNotLeader) {
			t.Errorf("lost the duty meanwhile: %v", err)
		}
	})
}

func TestConfirmAsksInTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		n1 := c.form(3, 0)
		defer c.stopAll()
		term := n1.RaftTerm()
		// renew confirms a second later. If first is not nil, it answers for the voter that is asked first.
		renew := func(first func(context.Context) (uint64, error)) (asked []string, took time.Duration) {
			time.Sleep(time.Second)
			calls := make(chan string, 2)
			start := time.Now()
			err := n1.Confirm(t.Context(), func(ctx context.Context, to string) (uint64, error) {
				if calls <- to; first != nil && len(calls) == 1 {
					return first(ctx)
				}
				return term, nil
			})
			if err != nil {
				t.Fatal(err)
			}
			took = time.Since(start)
			synctest.Wait()
			for len(calls) > 0 {
				asked = append(asked, <-calls)
			}
			return asked, took
		}
		if asked, _ := renew(nil); len(asked) != 2 {
			t.Errorf("the first renewal asks %v, want both", asked)
		}
		for name, tc := range map[string]struct {
			first func(context.Context) (uint64, error)
			waits time.Duration
		}{
			"silent":          {func(ctx context.Context) (uint64, error) { <-ctx.Done(); return 0, ctx.Err() }, c.times.prompt},
			"off":             {fails(errors.New("switched off")), 0},
			"in another term": {says(term - 1), 0},
		} {
			one, _ := renew(nil)
			other, _ := renew(nil)
			if len(one) != 1 || len(other) != 1 || one[0] == other[0] {
				t.Errorf("the next renewals ask %v and %v, want one each, in turns", one, other)
			}
			if asked, took := renew(tc.first); len(asked) != 2 || took != tc.waits {
				t.Errorf("the first voter is %s: %v were asked in %v, want both in %v", name, asked, took, tc.waits)
			}
			if asked, _ := renew(nil); len(asked) != 2 {
				t.Errorf("after a voter was %s, the next renewal asks %v, want both", name, asked)
			}
		}
	})
}

func says(term uint64) func(context.Context) (uint64, error) {
	return func(context.Context) (uint64, error) { return term, nil }
}

func fails(err error) func(context.Context) (uint64, error) {
	return func(context.Context) (uint64, error) { return 0, err }
}

func TestConfirmAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		n1 := c.form(1, 1)
		defer c.stopAll()
		never := func(context.Context, string) (uint64, error) { t.Error("asked somebody"); return 0, nil }
		if err := n1.Confirm(t.Context(), never); err != nil {
			t.Error(err)
		}
	})
}

// Calling a request off closes its connection, so the next renewal would need a TLS handshake with the slower voter.
func TestConfirmLetsLateCallsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		n1 := c.form(3, 0)
		defer c.stopAll()
		term := n1.RaftTerm()
		// confirm returns the context of the call to n3, which answers when it is told to.
		confirm := func(two func(context.Context) (uint64, error), answer <-chan struct{}) context.Context {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			call := make(chan context.Context, 1)
			_ = n1.Confirm(ctx, func(ctx context.Context, to string) (uint64, error) { // TestConfirm has the results
				if to == "n2" {
					return two(ctx)
				}
				call <- ctx
				select {
				case <-answer:
					return term, nil
				case <-ctx.Done():
					return 0, ctx.Err()
				}
			})
			return <-call
		}

		answer := make(chan struct{})
		slow := confirm(says(term), answer)
		synctest.Wait()
		if slow.Err() != nil {
			t.Error("the call to the slower voter was called off as soon as the majority was there")
		}
		close(answer)

		select {
		case <-confirm(says(term), nil).Done():
		case <-time.After(time.Minute):
			t.Error("the call to a silent voter never ends")
		}

		// The peer port drops its idle connections to a node when a call ends for this reason.
		failed := confirm(fails(errors.New("switched off")), nil)
		synctest.Wait()
		if why := context.Cause(failed); !errors.Is(why, context.DeadlineExceeded) {
			t.Errorf("without a majority the call ended with %v, want the caller's time-out", why)
		}
	})
}
