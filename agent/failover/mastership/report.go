package mastership

import (
	"context"
	"fmt"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/lease"
)

// PathReport is the path of the call with which a candidate reports its readiness to the arbiter.
const PathReport = "/v1/lease/report"

// candidateReport returns whether this candidate could take over, and takes into account whether others can reach it.
func (s *Supervisor) candidateReport(now lease.Time, phase lease.Phase, active bool) lease.CandidateReport {
	report := s.readiness.Report(now, phase, active)
	if s.cluster.IsUnreachable(s.node) {
		return report.AsUnreachable(s.cluster.Quorum.State().Holder)
	}
	return report
}

// reportAfterAck makes the holder's report due right after an ack, which saves both hosts a separate wake-up.
func (c *controller) reportAfterAck(now lease.Time) {
	c.nextReport = now
	c.reportFollows = true
}

// ownReport returns whether this candidate could take over, and how new its replica is.
func (c *controller) ownReport(now lease.Time) lease.CandidateReport {
	report := c.candidateReport(now, c.holder.Phase(), c.holder.Active())
	report.WentDown = c.wentDown
	if why := c.holder.Leaving(); why != "" && c.holder.Term() == c.fact.Term {
		report.Leaving = why
		report.LeavingTerm = c.fact.Term
	}
	return report
}

// reportForRenewal returns the report that a master's renewal carries, or nil. A renewal must fit into a small packet,
// so a report with a long text travels alone.
func (c *controller) reportForRenewal() *lease.CandidateReport {
	if c.holder.Phase() != lease.Master {
		return nil
	}
	report := c.ownReport(c.clock())
	if len(report.Why)+len(report.Leaving) > maxReasonBytes {
		return nil
	}
	return &report
}

// sendReport sends this candidate's report to the arbiter, unless the renewal that was just acknowledged has told
// the same.
func (c *controller) sendReport(ctx context.Context, now lease.Time) {
	report := c.ownReport(now)
	delivered := c.reportFollows && c.carriedReport != nil && sameReport(*c.carriedReport, report)
	c.carriedReport = nil
	c.nextReport = now + c.timings.RenewInterval()
	if c.reportFollows { // the next ack may be a little later than this one
		c.nextReport += c.timings.RenewInterval() / 4
		c.reportFollows = false
	}
	if delivered {
		return
	}
	c.runInBackground(ctx, c.timings.TTL/3, func(ctx context.Context) {
		if _, err := cluster.CallArbiter(ctx, c.remoteArbiter, PathReport, report, c.postReport); err != nil {
			c.log.Debug("report not delivered", "err", err)
		}
	})
}

// sameReport reports whether two reports differ at most in the age of the replica, which grows by itself.
func sameReport(a, b lease.CandidateReport) bool {
	a.FreshAge = b.FreshAge
	return a == b
}

// postReport hands a report to the arbiter's state machine.
func (c *controller) postReport(ctx context.Context, from string, in lease.CandidateReport) (cluster.Empty, error) {
	in.Node = from
	c.post(ctx, lease.Reported{CandidateReport: in})
	return cluster.Empty{}, nil
}

// handleReport checks the sender of a candidate's report, and passes the report to the arbiter's state machine.
func (s *Supervisor) handleReport(ctx context.Context, from string, in lease.CandidateReport) (cluster.Empty, error) {
	// Only a member of raft can be a standby. Until the first master has served, any host may report: the one
	// with the data may do so before raft has added it.
	if s.cluster.Quorum.State().Served != 0 && !s.cluster.InRaft(from) {
		return cluster.Empty{}, fmt.Errorf("%s neither votes nor is a candidate, as far as the voters know", from)
	}
	return s.controller.postReport(ctx, from, in)
}

// handleRenewal renews the lease of another host, and then takes the report that came with the request.
func (s *Supervisor) handleRenewal(ctx context.Context, from string, in RenewRequest) (RenewReply, error) {
	reply, err := s.controller.handleRenewal(ctx, from, in)
	if reply.OK && in.Report != nil {
		_, refused := s.handleReport(ctx, from, *in.Report)
		reply.Reported = refused == nil
	}
	return reply, err
}
