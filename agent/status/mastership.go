package status

import (
	"cmp"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/failover/mastership"
)

// mastershipProblems adds what is wrong with the voters, the master and a future failover.
func (in observations) mastershipProblems(out *problemList, s api.Status) {
	if in.viewErr != nil {
		out.critical(api.CodeVotersUnknown, about{}, "this host does not know who votes", in.viewErr.Error(), "`journalctl -u relevo` has the details")
	}
	waiting := in.pairProblem(s)
	if waiting != nil {
		*out = append(*out, *waiting)
	} else if !s.Quorum.HaveQuorum {
		*out = append(*out, in.quorumProblem(s))
	} else if p := in.masterProblem(s); p != nil {
		*out = append(*out, *p)
	}
	in.soleVoterProblem(out, s)
	addressProblem(out, s)
	if s.Master != nil && in.answers[s.Master.Node].Gone == nil {
		if why := in.answers[s.Master.Node].Unfit; why != "" {
			out.critical(api.CodeMasterUnfit, about{Node: s.Master.Node},
				s.Master.Node+" should not stay the master",
				why,
				"correct that, or get a standby ready: the first one that is ready takes over")
		}
	}
	if s.Pause != nil {
		*out = append(*out, pauseProblem(s.Pause, in.view.Holder))
	}
	in.voterCountProblems(out, s)
	expectsFailover := s.Master != nil && !isChanging(s.Master) && s.Quorum.HaveQuorum && isAutomatic(s)
	if expectsFailover && waiting == nil && !s.Failover.Possible {
		*out = append(*out, in.failoverProblem(s, func(string) bool { return true }))
	}
}

// isAutomatic reports whether the cluster has the voters, or the tiebreaker, to fail over by itself.
func isAutomatic(s api.Status) bool { return s.Quorum.Voters >= 3 || s.Failover.Pair != nil }

func isChanging(m *api.Master) bool {
	return m.State == api.MasterStarting || m.State == api.MasterStopping
}

// masterProblem tells what is wrong with the master of a cluster with a quorum; nil = it serves, or none is needed.
func (in observations) masterProblem(s api.Status) *api.Problem {
	awaiting := in.awaitsStorer()
	switch m := s.Master; {
	case s.ServicesOnly:
		return nil
	case awaiting != nil:
		return criticalProblem(api.CodeDataElsewhere, about{Node: awaiting.Node, Other: awaiting.Awaits},
			awaiting.Node+" does not serve, since it may lack acknowledged writes",
			awaiting.Why,
			"switch "+awaiting.Awaits+" on, or get it ready. Only if it is gone for good: "+mastership.ForceAdvice(awaiting.Node))
	case m == nil && s.Term == 0:
		return criticalProblem(api.CodeNoMasterYet, about{},
			"there is no master yet",
			"no host has run the control plane since the cluster was made",
			"`sudo relevo deploy k3s` installs Kubernetes; if a candidate has a control plane already, start it there: relevo makes that host the master")
	case m == nil:
		p := criticalProblem(api.CodeNoMaster, about{},
			"there is no master",
			"the last master has stopped and given up its term",
			"none has taken over: `relevo history`, and `journalctl -u relevo` on the candidates, show why")
		return in.adviseWaiting(p, api.CodeNoMasterWait, s)
	case m.State == api.MasterUnknown && in.hasResigned(m.Node):
		p := criticalProblem(api.CodeNoMasterResigned, about{Node: m.Node},
			"there is no master",
			"the last one, "+m.Node+", is no candidate any more",
			"give it the section `candidate:` back; or `sudo relevo deploy k3s` installs a new Kubernetes")
		return in.adviseWaiting(p, api.CodeNoMasterWait, s)
	case m.State == api.MasterUnknown:
		p := criticalProblem(api.CodeMasterSilent, about{Node: m.Node},
			"the master "+m.Node+" does not answer",
			cmp.Or(errText(in.failed[m.Node]), in.describeSilence()),
			"switch "+m.Node+" on, or repair its network: no standby takes over by itself")
		return in.adviseWaiting(p, api.CodeMasterSilentWait, s)
	case m.State == api.MasterStarting && m.API != "":
		return criticalProblem(api.CodeAPIDown, about{Node: m.Node},
			"the control plane of "+m.Node+" does not come up",
			m.API+"; it goes on, since no other host could take over",
			in.controlPlaneAdvice(m.Node)+"; `sudo relevo doctor` there may tell why")
	case m.State != api.MasterServes:
		return &api.Problem{
			Severity: api.Warning,
			Code:     api.CodeMasterChanging,
			Values:   about{Node: m.Node},
			What:     "the master " + m.Node + " is " + string(m.State),
			Why:      describeChange(m.State),
			Do:       "wait: this passes; `journalctl -u relevo` on " + m.Node + " shows how far it is",
		}
	}
	return in.apiProblem(s)
}

// adviseWaiting gives a problem waitCode and names the successor, if a failover will solve it.
func (in observations) adviseWaiting(p *api.Problem, waitCode api.Code, s api.Status) *api.Problem {
	if !s.Failover.Possible {
		return p
	}
	p.Code = waitCode
	p.Values.Other = s.Failover.To
	p.Do = "wait some seconds: " + s.Failover.To + " takes over"
	if s.Master != nil {
		p.Do = "wait: if it is lost, " + s.Failover.To + " takes over " + in.whenLeaseEnds()
	}
	return p
}

// apiProblem tells what is wrong with the API of a master that serves, or returns nil.
func (in observations) apiProblem(s api.Status) *api.Problem {
	switch m := s.Master; {
	case in.answers[m.Node].Gone != nil:
		gone := in.answers[m.Node].Gone
		do := "on " + m.Node + ": " + gone.Do
		if s.Failover.Possible {
			do = "wait some seconds: " + s.Failover.To + " takes over"
		}
		p := criticalProblem(api.CodeAPIDown, about{Node: m.Node}, "the control plane of the master "+m.Node+" is gone", gone.What, do)
		p.Case = api.CaseGone
		return p
	case m.APIFault.Code == api.APIStopped:
		unit := m.APIFault.Unit
		do := "on " + m.Node + ": `sudo systemctl start " + unit + "`"
		if s.Failover.Possible {
			do += "; or `sudo relevo switchover` hands over now"
		}
		p := criticalProblem(api.CodeAPIDown, about{Node: m.Node, Name: unit}, "the API of the master "+m.Node+" does not work", m.API, do)
		p.Case = api.CaseStopped
		return p
	case m.APIFault.Code == api.APIUnchecked:
		return criticalProblem(api.CodeAPIUnchecked, about{Node: m.Node},
			"it is not known whether the API of the master "+m.Node+" works",
			m.API+"; that stops nothing",
			"correct that, or candidate.control_plane.api in the configuration: `sudo relevo config show` on "+m.Node+" has the settings")
	case m.HasAPIFault():
		return criticalProblem(api.CodeAPIDown, about{Node: m.Node}, "the API of the master "+m.Node+" does not work", m.API, in.controlPlaneAdvice(m.Node))
	}
	return nil
}

// hasResigned reports whether a member answers, and can run no control plane.
func (in observations) hasResigned(node string) bool {
	_, answers := in.answers[node]
	return answers && slices.ContainsFunc(in.members, func(m gossip.Member) bool { return m.Node == node && m.Tags[cluster.TagCandidate] == "" })
}

// controlPlaneAdvice tells where a person sees the programs of a master.
func (in observations) controlPlaneAdvice(node string) string {
	if in.answers[node].Kind == string(config.KindKubeadm) {
		return "look at the control plane's pods on " + node + " with `sudo crictl ps -a` and `journalctl -u kubelet`"
	}
	return "look at the control plane's units on " + node + " with `systemctl status`"
}

// describeChange tells what a master does that does not serve yet, or no longer.
func describeChange(state api.MasterState) string {
	if state == api.MasterStarting {
		return "it is being promoted"
	}
	return "it stops its control plane and gives its term back"
}

// pauseProblem describes a pause. While it ends, too, no standby is promoted: the holder may run
// without a quorum until it has confirmed the end.
func pauseProblem(p *api.Pause, holder string) api.Problem {
	holder = cmp.Or(holder, "the master")
	if p.Phase == string(quorum.Resuming) {
		return api.Problem{
			Severity: api.Warning,
			Code:     api.CodeResuming,
			What:     "no standby takes over yet: the pause ends when " + holder + " has confirmed it",
			Do:       "if that takes long, and " + holder + " is certainly off or another host has its name now: `sudo relevo resume --force`",
		}
	}
	return api.Problem{
		Severity: api.Warning,
		Code:     api.CodePaused,
		What:     "automatic failover is paused",
		Why:      cmp.Or(p.Why, "ordered by "+cmp.Or(p.By, "a person")),
		Do:       "`sudo relevo resume` when the work is done",
	}
}
