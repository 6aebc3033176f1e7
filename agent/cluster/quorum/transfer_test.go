package quorum

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"relevo.dev/relevo/test/short"
)

// noCooldown switches [transferCooldown] off in a test binary.
const noCooldown = "QUORUM_NO_TRANSFER_REST"

// TestTransferToTheUnreachable: a voter that cannot be reached is not asked, and after its next
// election this node can still agree on everything.
func TestTransferToTheUnreachable(t *testing.T) {
	short.LeaveOut(t) // It takes a minute under the race detector.
	for tries := range 20 {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t)
			if os.Getenv(noCooldown) != "" {
				c.times.transferCooldown = 0
			}
			n1 := c.form(3, 0)
			defer c.stopAll()
			c.net.deafen(true, "n1", "n2")
			c.apply(n1, grant(1, "n1")) // n2 lacks it
			c.await("n1 to try for a while", func() bool { return c.net.tried("n1", "n2") > tries })
			for range 2 {
				if err := n1.TransferTo(t.Context(), "n2"); err == nil {
					t.Fatal("n2 cannot be reached, and took over")
				}
				time.Sleep(c.times.transferCooldown) // then it could be asked again if it were not away
			}
			c.net.cut(true, []string{"n1"}, []string{"n2", "n3"})
			next := c.arbiter("n2", "n3")
			c.await("n1 to know that it leads no longer", func() bool { return n1.raft.State() != raft.Leader })
			c.net.deafen(false, "n1", "n2")
			c.net.cut(false, []string{"n1"}, []string{"n2", "n3"})
			c.await("n1 to follow", func() bool { return n1.Leader() == next.cfg.Node })
			c.await("n1 to have everything", func() bool { return n1.State().Term == 1 && n1.raft.AppliedIndex() == next.raft.AppliedIndex() })
			if err := next.TransferTo(t.Context(), "n1"); err != nil {
				t.Fatal(err)
			}
			c.await("n1 to be ready", n1.IsLeader)
			c.apply(n1, grant(2, "n1"))
		})
	}
}

// TestApplyWhileMoving: a command during a change of the arbiter fails with the advice to try
// again.
func TestApplyWhileMoving(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		n1 := c.form(3, 0)
		defer c.stopAll()
		c.net.deafen(true, "n1", "n2")
		c.apply(n1, grant(1, "n1"))
		moved := make(chan error, 1)
		go func() { moved <- n1.TransferTo(t.Context(), "n2") }()
		synctest.Wait()
		err := n1.Apply(t.Context(), grant(2, "n1"))
		if !errors.Is(err, raft.ErrLeadershipTransferInProgress) || !errors.Is(err, ErrNotTaken) || !strings.Contains(err.Error(), "try again in some seconds") {
			t.Errorf("applied while the arbiter changes: %v", err)
		}
		if err := n1.TransferTo(t.Context(), "n3"); !errors.Is(err, ErrNotTaken) || !n1.MayTransferTo("n3") {
			t.Errorf("a second transfer returned %v, want a refusal that does not count against n3", err)
		}
		if err := <-moved; err == nil {
			t.Error("n2 cannot be reached, and took over")
		}
		c.await("the change to end", func() bool { return n1.Apply(t.Context(), grant(2, "n1")) == nil })
	})
}

// failure is a future of raft that failed.
type failure struct{ error }

func (f failure) Error() error { return f.error }

// TestNotTaken: a command that raft had no time to take in, because its disk hung, was surely not
// carried out. For one that it took in that is not known.
func TestNotTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		n1 := c.form(1, 0)
		defer c.stopAll()
		for err, want := range map[error]bool{raft.ErrEnqueueTimeout: true, raft.ErrLeadershipLost: false} {
			if got := n1.wait(t.Context(), "agreeing", failure{err}, func() {}); errors.Is(got, ErrNotTaken) != want {
				t.Errorf("%v", got)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
		defer cancel()
		if d := n1.enqueueTimeout(ctx); d > 3*time.Second {
			t.Errorf("raft has %v of 4s to take a command in: its answer would come too late", d)
		}
	})
}

// TestTransferRestIsNeeded is the negative control: without the pause raft gets stuck, and the test
// above must notice it. If this test fails, raft was repaired, and transferCooldown and errStuck can
// go. It needs a process of its own, because what hangs in raft hangs for ever.
func TestTransferRestIsNeeded(t *testing.T) {
	c := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestTransferToTheUnreachable$")
	c.Env = append(os.Environ(), noCooldown+"=1")
	out, err := c.CombinedOutput()
	if err == nil {
		t.Errorf("raft was asked twice to make an unreachable voter the leader, and all went well:\n%s", out)
	}
	t.Logf("%.300s", out)
}

// TestLeadershipRegainedUnseen: n2 loses and regains the leadership while its watch waits for the journal.
func TestLeadershipRegainedUnseen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		journal := make(chan struct{})
		stall := func(_ []string, a slog.Attr) slog.Attr {
			if a.Equal(slog.String("arbiter", "n2")) {
				<-journal
			}
			return a
		}
		c.logs = map[string]*slog.Logger{"n2": slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: stall}))}
		n1 := c.form(3, 0)
		defer c.stopAll()
		n2 := c.nodes["n2"]
		for _, pair := range [][2]*node{{n1, n2}, {n2, n1}, {n1, n2}} {
			from, to := pair[0], pair[1]
			target := from.voterEntry(to.cfg.Node)
			if err := from.raft.LeadershipTransferToServer(target.ID, target.Address).Error(); err != nil {
				t.Error(err)
			}
			c.await(to.cfg.Node+" to lead", func() bool { return to.raft.State() == raft.Leader })
			synctest.Wait()
		}
		close(journal)
		c.await("n2 to be ready", n2.IsLeader)
	})
}
