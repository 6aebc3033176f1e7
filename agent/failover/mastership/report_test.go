package mastership

import (
	"context"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/lease"
)

// countingArbiter acknowledges each renewal, and counts the reports that come in a call of their own.
type countingArbiter struct {
	ignoresReport bool // it does not take the report that a renewal carries
	carried       int
	separate      int
}

func (a *countingArbiter) PostJSON(_ context.Context, _, path string, in, out any) error {
	if path == PathReport {
		a.separate++
		return nil
	}
	carries := in.(RenewRequest).Report != nil
	if carries {
		a.carried++
	}
	*out.(*RenewReply) = RenewReply{OK: true, Reported: carries && !a.ignoresReport}
	return nil
}

// newMaster returns the controller of n1, which serves in term 1. Its loop does not run.
func newMaster(t *testing.T, arbiter *countingArbiter, report *lease.CandidateReport) *controller {
	cfg := testConfig(t, "n1")
	cfg.remoteArbiter = &cluster.ArbiterClient{Node: "n1", Quorum: testArbiter{}, Peers: arbiter}
	cfg.candidateReport = func(lease.Time, lease.Phase, bool) lease.CandidateReport { return *report }
	c := newController(cfg)
	c.connect(testArbiter{}, arbiter)
	c.runCtx = t.Context()
	c.restoreHolder(lease.Lease{}, false, lease.Fact{})
	now := c.clock()
	c.holder.Step(now, lease.Fact{Term: 1, Holder: "n1"})
	c.holder.Step(now, lease.Acked{Term: 1, SentAt: now})
	c.holder.Step(now, lease.Promoted{Term: 1})
	if phase := c.holder.Phase(); phase != lease.Master {
		t.Fatalf("the host is %v, not the master", phase)
	}
	return c
}

// finishCalls does the loop's part in the calls that are under way, until they have ended.
func (c *controller) finishCalls() {
	ended := make(chan struct{})
	go func() {
		c.backgroundCalls.Wait()
		close(ended)
	}()
	for {
		select {
		case f := <-c.loopCalls:
			f()
		case <-ended:
			return
		}
	}
}

// TestRenewalCarriesReport: a master's report gets a call of its own unless the renewal before it has told the same.
func TestRenewalCarriesReport(t *testing.T) {
	for name, test := range map[string]struct {
		ignoresReport     bool
		before, after     lease.CandidateReport
		carried, separate int
	}{
		"unchanged":        {carried: 1},
		"an older replica": {after: lease.CandidateReport{FreshAge: time.Second}, carried: 1},
		"changed":          {after: lease.CandidateReport{DiskBusy: true}, carried: 1, separate: 1},
		"it was not taken": {ignoresReport: true, carried: 1, separate: 1},
		"a long reason":    {before: lease.CandidateReport{Why: strings.Repeat("x", 2000)}, separate: 1},
	} {
		t.Run(name, func(t *testing.T) {
			arbiter := &countingArbiter{ignoresReport: test.ignoresReport}
			report := test.before
			c := newMaster(t, arbiter, &report)
			c.sendRenewal(t.Context(), lease.SendRenewal{Term: 1})
			c.finishCalls()
			report = test.after
			c.reportAfterAck(c.clock())
			c.sendReport(t.Context(), c.clock())
			c.finishCalls()
			if arbiter.carried != test.carried || arbiter.separate != test.separate {
				t.Errorf("%d reports came with the renewal and %d alone, want %d and %d", arbiter.carried, arbiter.separate, test.carried, test.separate)
			}

			c.sendReport(t.Context(), c.clock())
			c.finishCalls()
			if arbiter.separate != test.separate+1 {
				t.Error("no report was sent when the renewals had stopped")
			}
		})
	}
}
