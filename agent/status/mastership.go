package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease"
)

// mastershipProblems adds what is wrong with the voters, the master and a future failover.
func (in observations) mastershipProblems(out *problemList, s api.Status) {
	forgetful := in.forgetful()
	if in.viewErr != nil {
		out.critical(api.CodeVotersUnknown, about{}, "this host does not know who votes", in.viewErr.Error(), "`journalctl -u relevo` has the details")
	}
	if !s.Quorum.HaveQuorum {
		*out = append(*out, in.quorumProblem(s))
	} else if p := in.masterProblem(s); p != nil {
		*out = append(*out, *p)
	}
	in.voteProblem(out, s)
	addressProblem(out, s)
	if s.Master != nil && in.answers[s.Master.Node].Gone == nil {
		if why := in.answers[s.Master.Node].Unfit; why != "" {
			out.critical(api.CodeMasterUnfit, about{Node: s.Master.Node}, s.Master.Node+" should not stay the master", why, "correct that, or get a standby ready: the first one that is ready takes over")
		}
	}
	if s.Pause != nil {
		*out = append(*out, pauseProblem(s.Pause, in.view.Holder))
	}
	switch q := s.Quorum; {
	case q.Voters == 0: // this host does not know them, which is a problem already
	case s.Master == nil && s.Failover.Possible: // the master gave its term back, and any number can agree on the next
	case !q.HaveQuorum: // nothing can be added now
	case q.Voters < 3 && s.ServicesOnly: // nothing has to fail over
	case in.manualAccepted(q):
		*out = append(*out, in.manualProblems(s, func(string) bool { return true })...)
	case q.Voters < 3 && len(forgetful) > 0 && in.willing()+len(forgetful) >= 3:
		out.critical(api.CodeFewVotersMemory, boards(forgetful), "no automatic failover: fewer than 3 voters, since "+inMemory(forgetful), fmt.Sprintf("the cluster has %d", q.Voters), remember(forgetful))
	case q.Voters < 3:
		*out = append(*out, in.fewVoters(q))
	case q.Online < q.Voters && !in.knownLost():
		*out = append(*out, in.votersAway())
	}
	if m := s.Master; m != nil && s.Quorum.HaveQuorum && s.Quorum.Voters >= 3 && !s.Failover.Possible && m.State != api.MasterStarting && m.State != api.MasterStopping {
		*out = append(*out, in.failoverProblem(s, func(string) bool { return true }))
	}
}

// masterProblem tells what is wrong with the master of a cluster with a quorum; nil = it serves, or none is needed.
func (in observations) masterProblem(s api.Status) *api.Problem {
	critical := func(code api.Code, v about, what, why, do string) *api.Problem {
		return &api.Problem{Severity: api.Critical, Code: code, Values: v, What: what, Why: why, Do: do}
	}
	// orWait tells a person who waits for a master what comes, in the place of what to do.
	orWait := func(code api.Code, p *api.Problem) *api.Problem {
		if !s.Failover.Possible {
			return p
		}
		p.Code, p.Values.Other, p.Do = code, s.Failover.To, "wait some seconds: "+s.Failover.To+" takes over"
		if s.Master != nil {
			p.Do = "wait: if it is lost, " + s.Failover.To + " takes over " + in.whenLeaseEnds()
		}
		return p
	}
	switch m := s.Master; {
	case s.ServicesOnly:
	case m == nil && s.Term == 0:
		return critical(api.CodeNoMasterYet, about{}, "there is no master yet", "no host has run the control plane since the cluster was made", "`sudo relevo deploy k3s` installs Kubernetes; if a candidate has a control plane already, start it there: relevo makes that host the master")
	case m == nil:
		return orWait(api.CodeNoMasterWait, critical(api.CodeNoMaster, about{}, "there is no master", "the last master has stopped and given up its term", "none has taken over: `relevo history`, and `journalctl -u relevo` on the candidates, show why"))
	case m.State == api.MasterUnknown && in.resigned(m.Node):
		return orWait(api.CodeNoMasterWait, critical(api.CodeNoMasterResigned, about{Node: m.Node}, "there is no master", "the last one, "+m.Node+", is no candidate any more", "give it the section `candidate:` back; or `sudo relevo deploy k3s` installs a new Kubernetes"))
	case m.State == api.MasterUnknown:
		return orWait(api.CodeMasterSilentWait, critical(api.CodeMasterSilent, about{Node: m.Node}, "the master "+m.Node+" does not answer", cmp.Or(errText(in.failed[m.Node]), "the other hosts get no response from it"), "switch "+m.Node+" on, or repair its network: no standby takes over by itself"))
	case m.State == api.MasterStarting && m.API != "":
		return critical(api.CodeAPIDown, about{Node: m.Node}, "the control plane of "+m.Node+" does not come up", m.API+"; it goes on, since no other host could take over", in.lookAtControlPlane(m.Node)+"; `sudo relevo doctor` there may tell why")
	case m.State != api.MasterServes:
		return &api.Problem{Severity: api.Warning, Code: api.CodeMasterChanging, Values: about{Node: m.Node}, What: "the master " + m.Node + " is " + string(m.State), Why: changing(m.State), Do: "wait: this passes; `journalctl -u relevo` on " + m.Node + " shows how far it is"}
	case in.answers[m.Node].Gone != nil:
		gone := in.answers[m.Node].Gone
		do := "on " + m.Node + ": " + gone.Do
		if s.Failover.Possible {
			do = "wait some seconds: " + s.Failover.To + " takes over"
		}
		p := critical(api.CodeAPIDown, about{Node: m.Node}, "the control plane of the master "+m.Node+" is gone", gone.What, do)
		p.Case = api.CaseGone
		return p
	case m.APIFault.Code == api.APIStopped:
		unit := m.APIFault.Unit
		do := "on " + m.Node + ": `sudo systemctl start " + unit + "`"
		if s.Failover.Possible {
			do += "; or `sudo relevo switchover` hands over now"
		}
		p := critical(api.CodeAPIDown, about{Node: m.Node, Name: unit}, "the API of the master "+m.Node+" does not work", m.API, do)
		p.Case = api.CaseStopped
		return p
	case m.APIFault.Code == api.APIUnchecked:
		return critical(api.CodeAPIUnchecked, about{Node: m.Node}, "it is not known whether the API of the master "+m.Node+" works", m.API+"; that stops nothing", "correct that, or candidate.control_plane.api in relevo.yaml: `sudo relevo config show` on "+m.Node+" has the settings")
	case m.API != "ok" && m.API != "":
		return critical(api.CodeAPIDown, about{Node: m.Node}, "the API of the master "+m.Node+" does not work", m.API, in.lookAtControlPlane(m.Node))
	}
	return nil
}

// resigned reports whether a member answers, and can run no control plane.
func (in observations) resigned(node string) bool {
	_, answers := in.answers[node]
	return answers && slices.ContainsFunc(in.members, func(m gossip.Member) bool { return m.Node == node && m.Tags[cluster.TagCandidate] == "" })
}

// lookAtControlPlane tells where a person sees the programs of a master.
func (in observations) lookAtControlPlane(node string) string {
	if in.answers[node].Kind == string(config.KindKubeadm) {
		return "look at the control plane's pods on " + node + " with `sudo crictl ps -a` and `journalctl -u kubelet`"
	}
	return "look at the control plane's units on " + node + " with `systemctl status`"
}

func (in observations) fewVoters(q api.Quorum) api.Problem {
	if s := in.suspended(); len(s) > 0 {
		return api.Problem{Severity: api.Warning, Code: api.CodeFewVotersWait, What: "no automatic failover yet: the others renew the vote of " + strings.Join(s, " and "), Do: "wait some seconds"}
	}
	why := "the cluster has " + lease.CountVoters(q.Voters)
	if q.Voters == 1 && len(in.view.Servers) == 2 {
		why += ": of two hosts only one can vote"
	}
	code, do := api.CodeFewVoters, moreVoters
	if len(in.view.Servers) == 2 {
		do += ". To stay with two hosts and manual failover, add `accept_manual_failover: true` to " + config.DefaultPath + ", then `sudo systemctl reload relevo`"
	}
	if in.willing() >= 3 {
		code, do = api.CodeFewVotersWait, "wait some seconds: enough hosts have joined, and get their votes now; if this stays, `sudo relevo doctor` on each shows which port is closed"
	}
	return api.Problem{Severity: api.Critical, Code: code, What: "no automatic failover: fewer than 3 voters", Why: why, Do: do}
}

// knownLost reports whether each voter that is away is listed as a lost member.
func (in observations) knownLost() bool {
	_, away := in.voters()
	return !slices.ContainsFunc(away, func(node string) bool {
		return !slices.ContainsFunc(in.members, func(m gossip.Member) bool { return m.Node == node && m.Status == gossip.Failed })
	})
}

// failoverProblem tells why no standby would follow the master. told reports whether the same page tells what a
// standby needs.
func (in observations) failoverProblem(s api.Status, told func(node string) bool) api.Problem {
	_, blockers := in.failover(s.Standbys)
	why := strings.Join(ownReasons(blockers, s.Standbys), "; ")
	lasts := s.Pause != nil || len(s.Standbys) == 0 || blockers.Has(lease.ReasonMaxFailovers) || blockers.Has(lease.ReasonLastVoters)
	if f := in.answers[in.view.Arbiter].Forecast; f != nil && f.Settling && !lasts {
		return api.Problem{Severity: api.Warning, Code: api.CodeNoFailoverWait, What: "a failover is not possible yet", Why: why, Do: "wait some seconds: the master or the arbiter changed a moment ago"}
	}
	code, node, do := in.failoverAdvice(s, blockers, told)
	p := api.Problem{Severity: api.Critical, Code: code, Values: about{Node: node}, What: "a failover would not work now", Why: why, Do: do}
	if code == api.CodeNoFailoverDisk && blockers.Has(lease.ReasonLastVoters) {
		p.Do, p.Case = in.voteAdvice(in.disklessVoters())
	}
	return p
}

// ownReasons returns why a failover is not possible, without what the problems of the standbys tell.
func ownReasons(blockers lease.Blockers, standbys []api.Standby) []string {
	rest := slices.DeleteFunc(slices.Clone(blockers), func(b lease.Blocker) bool { return unready(standbys, b.Node) != nil })
	if len(rest) == 0 {
		return []string{"no standby takes over by itself now"}
	}
	return rest.Lines()
}

// changing tells what a master does that does not serve yet, or no longer.
func changing(state api.MasterState) string {
	if state == api.MasterStarting {
		return "it is being promoted"
	}
	return "it stops its control plane and gives its term back"
}

const moreVoters = "add hosts with `sudo relevo token create`; one that only votes is enough, such as a Pi Zero"

// quorumProblem tells a person who stands before the boards what is lost, what still works, who could
// take over, and what to do.
func (in observations) quorumProblem(s api.Status) api.Problem {
	if in.unknownCA {
		return api.Problem{Severity: api.Critical, Code: api.CodeUnknownCA, What: "the other members have certificates by a CA that this host does not know",
			Why: "the CA was changed while this host was away, and this host was given up or removed; or another machine pretends to be a member",
			Do:  "on a member: `sudo relevo token create --replace " + s.Node + "`; then here: `sudo relevo join TOKEN`"}
	}
	missing, forgot := in.silentVoters(), in.forgetful()
	forgot = slices.DeleteFunc(forgot, func(node string) bool {
		return s.Quorum.Voters > 0 && !slices.Contains(in.view.Servers, quorum.Server{Node: node, Voter: true})
	})
	diskless := in.disklessVoters()
	var what, do string
	var code api.Code
	var narrower api.Case
	var v about
	switch {
	case len(in.unplugged) > 0:
		code = api.CodeNoNetwork
		what = "this host has no network: nothing is connected to " + strings.Join(in.unplugged, " and ")
		do = "plug the cable in, or repair the Wi-Fi: `ip link` shows it"
	case len(forgot) > 0 && 2*(len(missing)+len(forgot)) >= s.Quorum.Voters:
		code, v = api.CodeNoQuorumMemory, boards(forgot)
		what = "there is no quorum, so no standby can take over: " + inMemory(forgot)
		do = "switch the overlay file system off there with `sudo raspi-config`, and reboot: then the cluster goes on by itself"
	case s.Quorum.Voters == 0:
		code = api.CodeNoQuorumAlone
		what = "there is no quorum: this host reaches no voter"
		do = "check the cable or the Wi-Fi of this host, and its address with `ip address`"
	case len(in.suspended()) > 0 && 2*(len(missing)+len(in.suspended())) >= s.Quorum.Voters:
		return in.suspendedProblem(s, missing)
	case len(in.blocking(s)) == 0 && 2*(len(missing)+len(diskless)) >= s.Quorum.Voters:
		code, v = api.CodeNoQuorumDisk, boards(diskless)
		what = "there is no quorum, so no standby can take over: " + strings.Join(diskless, " and ") + " cannot store a vote"
		do, narrower = in.voteAdvice(diskless)
		if len(missing) > 0 {
			do = "switch " + strings.Join(missing, " and ") + " on, or " + do
		}
		do += ". If that is not possible: switch them off, and after two minutes `sudo relevo recover` on a candidate that is left"
	case len(in.blocking(s)) == 0:
		code = api.CodeNoQuorumWait
		what = "there is no quorum: the voters have not agreed on an arbiter yet"
		do = "wait some seconds; if this stays, `sudo relevo doctor` on each voter shows which port is closed"
	default:
		of, lost := fmt.Sprintf("of %s %s", lease.CountVoters(s.Quorum.Voters), doNotAnswer(missing)), "they are"
		if len(missing) == 1 {
			lost = "it is"
		}
		if s.Quorum.Voters == 1 {
			of = missing[0] + ", the only voter, does not answer"
		}
		code, v = api.CodeNoQuorum, boards(missing)
		var keyless bool
		v.Other, keyless = in.heir(s)
		what = "there is no quorum, so no standby can take over: " + of
		do = "switch " + strings.Join(missing, " and ") + " on, or repair the network: then the cluster goes on by itself. Only if " + lost + " lost for good: "
		if keyless {
			do += "copy /etc/relevo/pki/ca.key from the card of " + missing[0] + " to " + v.Other + ", since no host that is left has it, or restore a backup with `sudo relevo init --restore`. With the key: "
		}
		do += "`sudo relevo recover` on " + cmp.Or(v.Other, "a candidate that is left") + ", two minutes after the loss was noticed"
		incomplete := func(st api.Standby) bool { return st.Node == v.Other && st.Reason == lease.ReasonIncomplete }
		if len(s.Standbys) > 0 && v.Other == "" || slices.ContainsFunc(s.Standbys, incomplete) {
			do += ". That needs a complete replica, which no host reports now; without one, restore a backup with `sudo relevo init --restore`"
		}
	}
	return api.Problem{Severity: api.Critical, Code: code, Case: narrower, Values: v, What: what, Why: in.left(s), Do: do}
}

// suspended lists the hosts whose vote does not count until the others have renewed it.
func (in observations) suspended() (names []string) {
	for node, x := range in.answers {
		if x.Suspended {
			names = append(names, node)
		}
	}
	slices.Sort(names)
	return names
}

// suspendedProblem tells what to do if the voters that are left cannot renew the vote of another.
func (in observations) suspendedProblem(s api.Status, missing []string) api.Problem {
	names := strings.Join(in.suspended(), " and ")
	alone := "`sudo relevo recover` on a voter whose disk is as it was"
	intact := slices.DeleteFunc(slices.Clone(s.Standbys), func(st api.Standby) bool { return in.answers[st.Node].Suspended })
	if st := newestCopy(intact); st != nil { // of two hosts only one votes
		alone = "`sudo relevo recover` on " + st.Node
	}
	for _, v := range in.view.Servers {
		if x, ok := in.answers[v.Node]; ok && v.Voter && !x.Suspended {
			alone = "`sudo relevo recover` on " + v.Node
			break
		}
	}
	do := "switch " + strings.Join(missing, " and ") + " on: then the cluster goes on by itself. Only if that is lost for good: " + alone
	if len(missing) == 0 {
		do = "switch " + names + " off, wait two minutes, then " + alone + "; after that let " + names + " join again"
	}
	return api.Problem{Severity: api.Critical, Code: api.CodeNoQuorumRenewal, What: "there is no quorum, so no standby can take over: too few voters are left to renew the vote of " + names, Why: in.left(s), Do: do}
}

// left tells what a cluster without a quorum still does, and who has its data.
func (in observations) left(s api.Status) string {
	why := in.stillWorks(s)
	if st := newestCopy(s.Standbys); st != nil && st.Node == in.view.Holder {
		why += "; " + st.Node + " has all the data of its term, but none that another master may have written since"
	} else if st != nil {
		why += fmt.Sprintf("; %s has a replica up to revision %d", st.Node, *st.Revision)
		if st.LagSeconds != nil {
			why += fmt.Sprintf(", complete %v ago", copyAge(*st))
		}
	}
	return why
}

// stillWorks tells what a cluster without a quorum has left.
func (in observations) stillWorks(s api.Status) string {
	const others = "programs on the other hosts go on, but Kubernetes starts no new ones"
	m := s.Master
	switch {
	case m == nil && in.view.Holder == "":
		return "the cluster has had no master that this host knows of"
	case m == nil && in.view.Released:
		return in.view.Holder + " has given its term back, and nobody can be chosen to follow; " + others
	case m == nil:
		return in.view.Holder + " no longer serves the API, since it cannot know whether another master was chosen; " + others
	case m.State == api.MasterUnknown:
		return "nobody here knows whether " + m.Node + " still runs as the master; if not, " + others
	case s.Pause != nil:
		return m.Node + " goes on as the master, since the cluster is " + s.Pause.Phase
	}
	return m.Node + " still is the master, and stops its control plane when its lease ends, unless there is a quorum before that"
}

// blocking lists the voters without which there is no quorum; none = there is one, or others are to blame.
func (in observations) blocking(s api.Status) []string {
	missing := in.silentVoters()
	if s.Quorum.HaveQuorum || in.unknownCA || 2*(len(missing)+len(in.suspended())) < s.Quorum.Voters {
		return nil
	}
	return missing
}

// silentVoters lists the voters that this host gets no answer from.
func (in observations) silentVoters() (names []string) {
	for _, server := range in.view.Servers {
		if _, ok := in.answers[server.Node]; server.Voter && !ok {
			names = append(names, server.Node)
		}
	}
	slices.Sort(names)
	return names
}

func doNotAnswer(names []string) string {
	if len(names) == 1 {
		return names[0] + " does not answer"
	}
	return strings.Join(names, " and ") + " do not answer"
}

// heir names the host on which a person would recover the cluster: the last master, which has everything, or else the
// standby with the newest copy; "" = neither answers. If that one lacks the CA's key it is a host with the key, and
// keyless tells that there is none.
func (in observations) heir(s api.Status) (node string, keyless bool) {
	if _, ok := in.answers[in.view.Holder]; ok {
		node = in.view.Holder
	} else if st := newestCopy(s.Standbys); st != nil {
		node = st.Node
	}
	if !in.answers[node].LacksCAKey {
		return node, false
	}
	if st := newestCopy(slices.DeleteFunc(slices.Clone(s.Standbys), func(st api.Standby) bool { return in.answers[st.Node].LacksCAKey })); st != nil {
		return st.Node, false
	}
	for _, server := range in.view.Servers {
		if x, ok := in.answers[server.Node]; ok && !x.LacksCAKey {
			return server.Node, false
		}
	}
	return node, true
}

// voteProblem reports a master that depends on the only voter, which is another host.
func (in observations) voteProblem(out *problemList, s api.Status) {
	master, voter := s.Master, s.Quorum.Leader
	if master == nil || master.State != api.MasterServes || !s.Quorum.HaveQuorum || s.Quorum.Voters != 1 || in.votes(master.Node) {
		return
	}
	do := "wait some seconds: the vote moves to the master. If this stays, upgrade relevo on " + voter
	if m, _ := in.member(master.Node); m.Tags[cluster.TagVoter] == "" {
		do = "on " + master.Node + ": set `voter: true` in relevo.yaml, then `sudo systemctl restart relevo`"
	}
	out.warn(api.CodeVoteElsewhere, about{Node: master.Node, Other: voter}, "the master "+master.Node+" stops if "+voter+" fails", voter+" has the only vote", do)
}

// newestCopy returns the standby with the highest revision; nil = none has a copy.
func newestCopy(standbys []api.Standby) (best *api.Standby) {
	for i, st := range standbys {
		if st.Revision != nil && (best == nil || *st.Revision > *best.Revision) {
			best = &standbys[i]
		}
	}
	return best
}

// pauseProblem describes a pause. While it ends, too, no standby is promoted: the holder may run
// without a quorum until it has confirmed the end.
func pauseProblem(p *api.Pause, holder string) api.Problem {
	holder = cmp.Or(holder, "the master")
	if p.Phase == string(quorum.Resuming) {
		return api.Problem{Severity: api.Warning, Code: api.CodeResuming, What: "no standby takes over yet: the pause ends when " + holder + " has confirmed it",
			Do: "if that takes long, and " + holder + " is certainly off or another host has its name now: `sudo relevo resume --force`"}
	}
	return api.Problem{Severity: api.Warning, Code: api.CodePaused, What: "automatic failover is paused", Why: cmp.Or(p.Why, "ordered by "+cmp.Or(p.By, "a person")), Do: "`sudo relevo resume` when the work is done"}
}

// failoverAdvice returns what to do so that a failover works again, with its code and the boards that it concerns.
func (in observations) failoverAdvice(s api.Status, blockers lease.Blockers, told func(node string) bool) (code api.Code, node, do string) {
	lost := s.Master != nil && s.Master.State == api.MasterUnknown
	online, offline := in.voters()
	unready := slices.IndexFunc(s.Standbys, func(st api.Standby) bool { return !st.Ready })
	switch {
	case s.Pause != nil && lost:
		return api.CodeNoFailoverForce, s.Master.Node, "if " + s.Master.Node + " is certainly off: `sudo relevo resume --force`"
	case s.Pause != nil && s.Pause.Phase == string(quorum.Resuming):
		return api.CodeNoFailoverPaused, "", "wait some seconds: the pause is ending"
	case s.Pause != nil:
		return api.CodeNoFailoverPaused, "", "`sudo relevo resume` when the work is done"
	case blockers.Has(lease.ReasonLastVoters) && len(offline) == 0:
		if i := slices.IndexFunc(online, in.isLockedOut); i >= 0 {
			return api.CodeNoFailoverVoters, online[i], in.firewallAdvice(in.unreachable())
		}
		diskless := in.disklessVoters()
		if len(diskless) == 0 || len(diskless) == 1 && in.diskFailure(diskless[0]) != nil && len(in.reserve()) > 0 {
			return api.CodeNoFailoverWait, "", "wait a minute: the voters are changing"
		}
		return api.CodeNoFailoverDisk, boards(diskless).Node, seeDiskAdvice(diskless)
	case blockers.Has(lease.ReasonLastVoters):
		away := in.votersAway()
		return api.CodeNoFailoverVoters, away.Values.Node, away.Do
	case blockers.Has(lease.ReasonMaxFailovers):
		return api.CodeNoFailoverAcknowledge, "", "`relevo history` tells why the master changed so often; when that is mended: `sudo relevo acknowledge`"
	case slices.ContainsFunc(s.Standbys, promotable):
		return api.CodeNoFailoverWait, "", "wait some seconds: `relevo status --watch` shows when that is over"
	case unready >= 0 && told(s.Standbys[unready].Node):
		return api.CodeNoFailoverUnready, s.Standbys[unready].Node, "get " + s.Standbys[unready].Node + " ready, as told below"
	case unready >= 0:
		do, _ := in.getReady(s.Standbys[unready])
		return api.CodeNoFailoverUnready, s.Standbys[unready].Node, "get a standby ready: " + do
	case len(s.Standbys) == 0 && len(in.disklessCandidates()) > 0:
		return api.CodeNoFailoverDisk, boards(in.disklessCandidates()).Node, seeDiskAdvice(in.disklessCandidates())
	case len(s.Standbys) == 0 && len(in.lostCandidates()) > 0:
		return api.CodeNoFailoverSwitchOn, boards(in.lostCandidates()).Node, "switch " + strings.Join(in.lostCandidates(), " or ") + " on: it becomes a standby"
	case len(s.Standbys) == 0 && len(in.unheard()) > 0:
		return api.CodeNoFailoverSwitchOn, boards(in.unheard()).Node, "switch " + strings.Join(in.unheard(), " and ") + " on: a host that can run the control plane becomes a standby"
	case len(s.Standbys) > 0 && lost:
		newest := cmp.Or(newestCopy(s.Standbys), &s.Standbys[0]).Node
		return api.CodeNoFailoverByHand, newest, "`sudo relevo failover " + newest + " --force` promotes it by hand"
	case len(s.Standbys) > 0:
		return api.CodeNoFailoverNever, s.Standbys[0].Node, "take `never` out of relevo.yaml on " + s.Standbys[0].Node + ", or add a candidate with `sudo relevo token create`"
	}
	return api.CodeNoFailover, "", "add a second host that can run the control plane: `sudo relevo token create` here, `sudo relevo join TOKEN` there"
}
