package mastership

import (
	"context"
	"fmt"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/legacy"
)

// PathReport is the path of the call with which a candidate tells the arbiter of itself.
const PathReport = "/v1/lease/report"

// ownReport tells whether this candidate could take over.
func (s *Supervisor) ownReport(now lease.Time, phase lease.Phase, active bool) lease.CandidateReport {
	report := s.readiness.Report(now, phase, active)
	if s.cluster.IsUnreachable(s.node) {
		return report.AsUnreachable(s.cluster.Quorum.State().Holder)
	}
	return report
}

// sendReport tells the arbiter whether this candidate could take over, and how new its copy is.
func (c *controller) sendReport(ctx context.Context, now lease.Time) {
	report := c.report(now, c.holder.Phase(), c.holder.Active())
	if why := c.holder.Leaving(); why != "" && c.holder.Term() == c.fact.Term {
		report.Leaving, report.LeavingTerm = why, c.fact.Term
	}
	c.background(ctx, c.timings.TTL/3, func(ctx context.Context) {
		if _, err := cluster.CallArbiter(ctx, c.remoteArbiter, PathReport, report, c.takeReport); err != nil {
			c.log.Debug("report not delivered", "err", err)
		}
	})
}

// takeReport hands a report to the arbiter's machine.
func (c *controller) takeReport(ctx context.Context, from string, in lease.CandidateReport) (cluster.Empty, error) {
	in.Node = from
	if in.Reason == "" {
		in.Reason = legacy.Reason(in.Why)
	}
	c.post(ctx, lease.Reported{CandidateReport: in})
	return cluster.Empty{}, nil
}

// handleReport takes the report of another host on the arbiter.
func (s *Supervisor) handleReport(ctx context.Context, from string, in lease.CandidateReport) (cluster.Empty, error) {
	// A host that raft tells nothing is no standby, whatever it reports. Before the first master a host
	// that has its data may report sooner than raft knows of it.
	if s.cluster.Quorum.State().Served != 0 && !s.cluster.IsServer(from) {
		return cluster.Empty{}, fmt.Errorf("%s neither votes nor is a candidate, as far as the voters know", from)
	}
	return s.controller.takeReport(ctx, from, in)
}
