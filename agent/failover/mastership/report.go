package mastership

import (
	"context"
	"fmt"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/legacy"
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

// reportAfterAck makes the holder's report due now, while both hosts are awake for its renewal.
func (c *controller) reportAfterAck(now lease.Time) {
	c.nextReport = now
	c.reportFollows = true
}

// sendReport reports to the arbiter whether this candidate could take over, and how new its replica is.
func (c *controller) sendReport(ctx context.Context, now lease.Time) {
	c.nextReport = now + c.timings.Renew()
	if c.reportFollows { // the next ack may be a little later than this one
		c.nextReport += c.timings.Renew() / 4
		c.reportFollows = false
	}
	report := c.candidateReport(now, c.holder.Phase(), c.holder.Active())
	if why := c.holder.Leaving(); why != "" && c.holder.Term() == c.fact.Term {
		report.Leaving = why
		report.LeavingTerm = c.fact.Term
	}
	c.runInBackground(ctx, c.timings.TTL/3, func(ctx context.Context) {
		if _, err := cluster.CallArbiter(ctx, c.remoteArbiter, PathReport, report, c.postReport); err != nil {
			c.log.Debug("report not delivered", "err", err)
		}
	})
}

// postReport hands a report to the arbiter's machine.
func (c *controller) postReport(ctx context.Context, from string, in lease.CandidateReport) (cluster.Empty, error) {
	in.Node = from
	if in.Reason == "" {
		in.Reason = legacy.Reason(in.Why)
	}
	c.post(ctx, lease.Reported{CandidateReport: in})
	return cluster.Empty{}, nil
}

// handleReport checks the sender of a candidate's report, and passes the report to the arbiter's machine.
func (s *Supervisor) handleReport(ctx context.Context, from string, in lease.CandidateReport) (cluster.Empty, error) {
	// A host that is no member of raft is no standby, whatever it reports. Before the first master a host
	// that has its data may report sooner than raft knows of it.
	if s.cluster.Quorum.State().Served != 0 && !s.cluster.IsServer(from) {
		return cluster.Empty{}, fmt.Errorf("%s neither votes nor is a candidate, as far as the voters know", from)
	}
	return s.controller.postReport(ctx, from, in)
}
