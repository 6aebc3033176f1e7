package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/lease"
)

// failover tells what the arbiter would do if the master were lost now. The blockers are the reasons with their codes.
func (in observations) failover(standbys []api.Standby) (api.Failover, lease.Blockers) {
	impossible := func(to, why string) (api.Failover, lease.Blockers) {
		return api.Failover{To: to, Why: []string{why}}, lease.Blockers{{Reason: lease.ReasonOther, Why: why}}
	}
	arbiter := in.view.Arbiter
	f := in.answers[arbiter].Forecast
	switch {
	case arbiter == "":
		return impossible("", "there is no quorum")
	case f == nil:
		return impossible("", "the arbiter "+arbiter+" has not said yet whether a standby could take over: "+cmp.Or(errText(in.failed[arbiter]), "it was elected a moment ago"))
	}
	if why := in.youngArbiterReasons(f); why != nil {
		return impossible(f.To, why[0])
	}
	out := api.Failover{Possible: f.Possible, To: f.To}
	blockers := in.withPairReason(f.Blockers)
	if f.Possible && findUnready(standbys, f.To) != nil {
		// It has said so a moment ago, and the arbiter hears it with the next report.
		blockers = append(blockers, lease.Blocker{Node: f.To})
		next := slices.IndexFunc(standbys, promotable)
		out.Possible = next >= 0
		if out.Possible {
			out.To = standbys[next].Node
		}
	}
	for i, b := range blockers {
		if st := findUnready(standbys, b.Node); st != nil { // the status gives one reason for each standby
			blockers[i].Reason = st.Reason
			blockers[i].Why = st.Why
		}
	}
	if slices.ContainsFunc(standbys, func(st api.Standby) bool { return st.Ready }) && len(blockers) > 1 {
		// They are ready, but only an operator promotes them.
		blockers = slices.DeleteFunc(blockers, func(b lease.Blocker) bool { return b.Reason == lease.ReasonNobodyReady })
	}
	if why := in.whyQuorumNeedsMaster(); why != "" && out.Possible {
		out.Possible = false
		blockers = append(blockers, lease.Blocker{Reason: lease.ReasonLastVoters, Why: why})
	}
	if !out.Possible && len(blockers) == 0 {
		return impossible(out.To, "the arbiter "+arbiter+" gives no reason")
	}
	out.Why = blockers.Lines()
	return out, blockers
}

// youngArbiterReasons returns what stands in the place of the reasons of an arbiter that is too new to know them; nil = they hold.
func (in observations) youngArbiterReasons(f *mastership.Forecast) []string {
	if !f.Young || f.Possible || in.view.Pause.Phase != "" {
		return nil
	}
	return []string{"the arbiter " + in.view.Arbiter + " has not heard every standby yet, since it or the master changed a moment ago"}
}

// whyQuorumNeedsMaster tells that the voters would have no majority if the master were lost now; "" = they
// would. A master that does not answer may be lost already, and there is a quorum.
func (in observations) whyQuorumNeedsMaster() string {
	m := in.master()
	online, offline := in.voters()
	voters := len(online) + len(offline)
	unable := slices.DeleteFunc(slices.Clone(online), func(node string) bool {
		return !in.cannotVote(node) && !in.answers[node].Suspended && !in.isLockedOut(node)
	})
	if m == nil || voters < 3 {
		return ""
	}
	if m.State == api.MasterUnknown && len(unable) == 0 {
		return ""
	}
	left := len(online) - len(unable)
	if slices.Contains(online, m.Node) && !slices.Contains(unable, m.Node) {
		left--
	}
	if 2*left > voters {
		return ""
	}
	if len(unable) > 0 {
		return fmt.Sprintf("%s cannot vote now: without the master %d of %d voters are left", strings.Join(unable, " and "), left, voters)
	}
	return fmt.Sprintf("%s is one of the last voters online: without it %d of %d voters are left", m.Node, left, voters)
}

// failoverProblem tells why no standby would follow the master. told reports whether the same page tells what a
// standby needs.
func (in observations) failoverProblem(s api.Status, told func(node string) bool) api.Problem {
	_, blockers := in.failover(s.Standbys)
	if p := in.unarmedProblem(s, blockers); p != nil {
		return *p
	}
	blockers = slices.DeleteFunc(blockers, func(b lease.Blocker) bool { return b.Reason == lease.ReasonFewVoters })
	why := strings.Join(clusterReasons(blockers, s.Standbys), "; ")
	lasts := s.Pause != nil || len(s.Standbys) == 0 || blockers.Has(lease.ReasonMaxFailovers) || blockers.Has(lease.ReasonLastVoters)
	if f := in.answers[in.view.Arbiter].Forecast; f != nil && f.Settling && !lasts {
		return api.Problem{
			Severity: api.Warning,
			Code:     api.CodeNoFailoverWait,
			What:     "a failover is not possible yet",
			Why:      why,
			Do:       "wait some seconds: the master or the arbiter changed a moment ago",
		}
	}
	code, node, do := in.failoverAdvice(s, blockers, told)
	p := api.Problem{
		Severity: api.Critical,
		Code:     code,
		Values:   about{Node: node},
		What:     "a failover would not work now",
		Why:      why,
		Do:       do,
	}
	if code == api.CodeNoFailoverDisk && blockers.Has(lease.ReasonLastVoters) {
		p.Do, p.Case = in.voteAdvice(in.disklessVoters())
	}
	if off := in.lostCandidates(); code == api.CodeNoFailoverNever && len(off) > 0 {
		p.Case = api.CaseOff
		p.Values.Other = boards(off).Node
		p.Do = "switch " + strings.Join(off, " or ") + " on: it becomes a standby. Otherwise " + do
	}
	return p
}

// clusterReasons returns why a failover is not possible, without what the problems of the standbys tell.
func clusterReasons(blockers lease.Blockers, standbys []api.Standby) []string {
	rest := slices.DeleteFunc(slices.Clone(blockers), func(b lease.Blocker) bool { return findUnready(standbys, b.Node) != nil })
	if len(rest) == 0 {
		return []string{"no standby takes over by itself now"}
	}
	return rest.Lines()
}

// failoverAdvice returns what to do so that a failover works again, with its code and the boards that it concerns.
func (in observations) failoverAdvice(s api.Status, blockers lease.Blockers, told func(node string) bool) (code api.Code, node, do string) {
	masterLost := s.Master != nil && s.Master.State == api.MasterUnknown
	unready := slices.IndexFunc(s.Standbys, func(st api.Standby) bool { return !st.Ready })
	switch {
	case s.Pause != nil && masterLost:
		return api.CodeNoFailoverForce, s.Master.Node, "if " + s.Master.Node + " is certainly off: `sudo relevo resume --force`"
	case s.Pause != nil && s.Pause.Phase == string(quorum.Resuming):
		return api.CodeNoFailoverPaused, "", "wait some seconds: the pause is ending"
	case s.Pause != nil:
		return api.CodeNoFailoverPaused, "", "`sudo relevo resume` when the work is done"
	case blockers.Has(lease.ReasonLastVoters):
		return in.lastVotersAdvice()
	case blockers.Has(lease.ReasonMaxFailovers):
		return api.CodeNoFailoverAcknowledge, "", "`relevo history` tells why the master changed so often; when that is mended: `sudo relevo acknowledge`"
	case blockers.Has(lease.ReasonMayLack) && s.Writes != nil && s.Writes.Do != "":
		return api.CodeNoFailoverWrites, "", s.Writes.Do
	case slices.ContainsFunc(s.Standbys, promotable):
		return api.CodeNoFailoverWait, "", "wait some seconds: `relevo status --watch` shows when that is over"
	case unready >= 0 && told(s.Standbys[unready].Node):
		return api.CodeNoFailoverUnready, s.Standbys[unready].Node, "get " + s.Standbys[unready].Node + " ready, as told below"
	case unready >= 0:
		do, _ := in.readinessAdvice(s.Standbys[unready])
		return api.CodeNoFailoverUnready, s.Standbys[unready].Node, "get a standby ready: " + do
	case len(s.Standbys) == 0:
		return in.noStandbyAdvice()
	case masterLost:
		newest := cmp.Or(newestCopy(s.Standbys), &s.Standbys[0]).Node
		return api.CodeNoFailoverByHand, newest, "`sudo relevo failover " + newest + " --force` promotes it by hand"
	}
	return api.CodeNoFailoverNever, s.Standbys[0].Node, "on " + s.Standbys[0].Node + ", remove `never` " + api.InConfig + ", or add a candidate with `sudo relevo token create --server`"
}

// lastVotersAdvice returns what to do so that a majority of the voters is left without the master.
func (in observations) lastVotersAdvice() (code api.Code, node, do string) {
	online, offline := in.voters()
	if len(offline) > 0 {
		away := in.votersAwayProblem()
		return api.CodeNoFailoverVoters, away.Values.Node, away.Do
	}
	if i := slices.IndexFunc(online, in.isLockedOut); i >= 0 {
		return api.CodeNoFailoverVoters, online[i], in.firewallAdvice(in.unreachable())
	}
	diskless := in.disklessVoters()
	beingReplaced := len(diskless) == 1 && in.diskFailure(diskless[0]) != nil && len(in.reserveVoters()) > 0
	if len(diskless) == 0 || beingReplaced {
		return api.CodeNoFailoverWait, "", "wait a minute: the voters are changing"
	}
	return api.CodeNoFailoverDisk, boards(diskless).Node, seeDiskAdvice(diskless)
}

// noStandbyAdvice returns what to do so that the cluster has a standby.
func (in observations) noStandbyAdvice() (code api.Code, node, do string) {
	if diskless := in.disklessCandidates(); len(diskless) > 0 {
		return api.CodeNoFailoverDisk, boards(diskless).Node, seeDiskAdvice(diskless)
	}
	if lost := in.lostCandidates(); len(lost) > 0 {
		return api.CodeNoFailoverSwitchOn, boards(lost).Node, "switch " + strings.Join(lost, " or ") + " on: it becomes a standby"
	}
	if unheard := in.unheardMembers(); len(unheard) > 0 {
		return api.CodeNoFailoverSwitchOn, boards(unheard).Node, "switch " + strings.Join(unheard, " and ") + " on: a host that can run the control plane becomes a standby"
	}
	do = "add a second host that can run the control plane: `sudo relevo token create --server` on the master, `sudo relevo join TOKEN` on the new host"
	if host := in.deployableHost(); host != "" {
		do = "`sudo relevo deploy k3s --standby " + host + "` makes that host a standby, if it has the memory; or " + do
	}
	return api.CodeNoFailover, "", do
}
