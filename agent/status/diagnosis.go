package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/lease"
)

// diagnose tells `relevo doctor` how the cluster is, and whether this host could take over. It goes by the
// status s and by the observations behind it, so the two commands cannot contradict each other. own is what this
// host would run as the master.
func (in observations) diagnose(s api.Status, own controlplane.Facts) []api.Finding {
	out := []api.Finding{in.quorumFinding(s)}
	if !s.Quorum.HaveQuorum {
		return append(out, in.controlPlaneFindings(s, own)...) // nobody can take over, ready or not
	}
	out = append(out, in.failoverFinding(s))
	out = append(out, writeFindings(s)...)
	for _, st := range s.Standbys {
		if st.Node == s.Node {
			out = append(out, in.takeoverFinding(st))
		}
	}
	return append(out, in.controlPlaneFindings(s, own)...)
}

func (in observations) quorumFinding(s api.Status) api.Finding {
	q := s.Quorum
	online := fmt.Sprintf("%d of %s online", q.Online, lease.CountVoters(q.Voters))
	switch {
	case !q.HaveQuorum:
		return in.findingWithFirewallAdvice(s, "quorum", in.quorumProblem(s))
	case q.Online < q.Voters:
		return in.findingWithFirewallAdvice(s, "quorum", in.votersAwayProblem())
	}
	return api.Finding{Check: "quorum", Result: api.FindingOK, What: online + ", the arbiter is " + q.Leader}
}

// findingWithFirewallAdvice makes a finding of a problem that a firewall may cause.
func (in observations) findingWithFirewallAdvice(s api.Status, check string, p api.Problem) api.Finding {
	problems := problemList{p}
	in.absenceProblems(&problems, s) // They tell which hosts can be replaced.
	in.adviseWithoutMaster(problems[1:], s)
	in.knocks.advise(problems)
	return asFinding(check, problems[0])
}

// failoverFinding tells what would follow the loss of the master.
func (in observations) failoverFinding(s api.Status) api.Finding {
	p := cmp.Or(in.pairProblem(s), in.masterProblem(s))
	switch {
	case s.ServicesOnly:
		return api.Finding{Check: "failover", Result: api.FindingOK, What: "none is needed: the cluster " + s.Headline()}
	case p != nil:
		return in.findingWithFirewallAdvice(s, "failover", *p)
	case in.manualAccepted(s.Quorum) && !isAutomatic(s):
		return in.manualFinding(s)
	case !s.Failover.Possible && !isAutomatic(s):
		return asFinding("failover", in.fewVotersProblem(s.Quorum))
	case !s.Failover.Possible:
		return in.findingWithFirewallAdvice(s, "failover", in.failoverProblem(s, func(node string) bool { return node == s.Node }))
	}
	what := s.Master.Node + " is the master; if it were lost now, " + s.Failover.To + " would take over"
	if pair := s.Failover.Pair; pair != nil {
		what += ": both reach the tiebreaker " + pair.Tiebreaker + ", and the standby hears the master ask it"
	}
	return api.Finding{Check: "failover", Result: api.FindingOK, What: what}
}

// takeoverFinding tells whether this host, a standby, is ready.
func (in observations) takeoverFinding(st api.Standby) api.Finding {
	f := api.Finding{Check: "takeover", Result: api.FindingOK, What: "this host is ready to take over"}
	own := in.answers[st.Node]
	switch {
	case !st.Ready:
		f.Result = api.FindingWrong
		f.Do, _ = readiness.Remedy(st.Reason, st.Why, own.Conditions, own.Findings)
		why := cmp.Or(st.Why, "it gives no reason")
		if i := slices.IndexFunc(own.Findings, func(o controlplane.Obstacle) bool { return o.Blocks }); i >= 0 && own.Findings[i].Do == f.Do {
			why = own.Findings[i].What // st.Why would repeat the advice
		}
		f.What = "this host is not ready to take over: " + why
	case st.Why != "":
		f.Result = api.FindingWarning
		f.What = "this host could take over with what it has, but does not follow the master: " + st.Why
		f.Do, _ = readiness.Remedy(st.Reason, st.Why, nil, nil)
	case st.Never:
		f.What += ", when a person orders it (`never` in the configuration)"
	}
	return f
}

// readinessAdvice tells on any host what helps a standby that is not ready, and whether waiting is enough.
func (in observations) readinessAdvice(st api.Standby) (do string, passes bool) {
	own := in.answers[st.Node]
	do, passes = readiness.Remedy(st.Reason, st.Why, own.Conditions, own.Findings)
	return "on " + st.Node + ": " + do, passes
}

// controlPlaneFindings tells what would hinder the control plane of this host. The reason why the host is not
// ready is told already.
func (in observations) controlPlaneFindings(s api.Status, own controlplane.Facts) (out []api.Finding) {
	if in.candidate == nil {
		return nil
	}
	all := in.answers[s.Node].Findings
	for _, f := range all {
		isUnreadyForIt := func(st api.Standby) bool {
			return st.Node == s.Node && !st.Ready && st.Why == readiness.DescribeObstacle(f)
		}
		if s.Quorum.HaveQuorum && slices.ContainsFunc(s.Standbys, isUnreadyForIt) {
			continue
		}
		result := api.FindingWarning
		if f.Blocks {
			result = api.FindingWrong
		}
		out = append(out, api.Finding{Check: ControlPlaneCheck, Result: result, What: f.What, Do: cmp.Or(f.Do, readiness.SeeJournal)})
	}
	if len(all) == 0 && own.Kind != "" { // else the agent has not looked yet
		out = append(out, api.Finding{Check: ControlPlaneCheck, Result: api.FindingOK, What: strings.TrimPrefix(own.Version()+"; ", "; ") + "its programs and settings are right"})
	}
	return out
}

// asFinding turns a problem of the status into a finding of the doctor.
func asFinding(check string, p api.Problem) api.Finding {
	f := api.Finding{Check: check, Result: api.FindingWarning, What: p.What, Do: p.Do}
	if p.Severity == api.Critical {
		f.Result = api.FindingWrong
	}
	if p.Why != "" {
		f.What += ": " + p.Why
	}
	return f
}
