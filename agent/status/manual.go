package status

import (
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
)

// tooFewHosts reports whether the cluster lacks the hosts for three voters. If it has them and they do not vote, that
// is a fault, which accept_manual_failover must not hide.
func (in observations) tooFewHosts(voters int) bool {
	return voters < 3 && in.countEligibleVoters() < 3
}

// manualAccepted reports whether the owner has accepted, on any member, that failover is manual.
func (in observations) manualAccepted(q api.Quorum) bool {
	return q.HaveQuorum && in.tooFewHosts(q.Voters) && in.anyAcceptsManual()
}

// anyAcceptsManual reports whether a member has accept_manual_failover. For one that is silent, its last word counts.
func (in observations) anyAcceptsManual() bool {
	says := func(node string) bool { return in.answers[node].AcceptsManual }
	said := func(m gossip.Member) bool { return !in.hasAnswered(m.Node) && in.remembered[m.Node].AcceptsManual }
	return slices.ContainsFunc(in.answered(), says) || slices.ContainsFunc(in.members, said)
}

// acceptsManualFailover is [observations.manualAccepted] for the metrics, which ask nobody.
func (r *Reporter) acceptsManualFailover(voters int) bool {
	in := observations{members: r.cluster.KnownMembers(), remembered: r.remembered.Load().Hosts}
	return in.tooFewHosts(voters) && (r.cluster.Live.Load().AcceptManualFailover || in.anyAcceptsManual())
}

// markManual sets [api.Failover.Manual] if it is accepted and a standby is ready, with what a recovery needs.
func (in observations) markManual(s *api.Status) {
	ready := slices.IndexFunc(s.Standbys, func(st api.Standby) bool { return st.Ready && !in.answers[st.Node].CannotRecover })
	if ready >= 0 && !s.Failover.Possible && s.Failover.Pair == nil && in.manualAccepted(s.Quorum) {
		s.Failover.Manual = true
		s.Failover.To = s.Standbys[ready].Node
	}
}

// manualProblems reports a manual failover that is due, or that would not work. For told see [observations.failoverProblem].
func (in observations) manualProblems(s api.Status, told func(node string) bool) (out problemList) {
	forecast := in.answers[in.view.Arbiter].Forecast
	ready := slices.IndexFunc(s.Standbys, func(st api.Standby) bool { return st.Ready })
	switch m := s.Master; {
	case m == nil || isChanging(m): // the master's state is a problem already
	case s.Failover.Manual && m.State == api.MasterServes:
	case s.Failover.Manual && s.Pause == nil:
		out.critical(api.CodeNoFailoverByHand, about{Node: s.Failover.To}, "no standby takes over automatically", "failover is manual in this cluster",
			"`sudo relevo failover "+s.Failover.To+" --force` promotes it")
	case len(s.Standbys) > 0 && forecast != nil && forecast.Settling:
		out.warn(api.CodeNoFailoverWait, about{},
			"a manual failover is not possible yet",
			"the master or the arbiter changed a moment ago",
			"wait some seconds")
	case ready >= 0 && in.answers[s.Standbys[ready].Node].CannotRecover:
		node := s.Standbys[ready].Node
		out.critical(api.CodeNoFailoverKey, about{Node: node}, "a manual failover would not work now", node+" may not vote, or does not have the CA's key yet",
			"wait some seconds; if this stays, set `voter: true` "+api.InConfig+" on "+node+", then `sudo systemctl restart relevo`")
	default:
		code, node, do := in.failoverAdvice(s, nil, told)
		out.critical(code, about{Node: node}, "a manual failover would not work now", "no standby can be promoted", do)
	}
	return out
}

// manualFinding tells the doctor the same, while the master serves.
func (in observations) manualFinding(s api.Status) api.Finding {
	if problems := in.manualProblems(s, func(node string) bool { return node == s.Node }); len(problems) > 0 {
		return asFinding("failover", problems[0])
	}
	return api.Finding{Check: "failover", Result: api.FindingOK, What: "manual, as accepted: if " + s.Master.Node + " were lost now, an operator could promote " + s.Failover.To}
}
