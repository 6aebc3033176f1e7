package status

import (
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/lease"
)

// adviseWithoutMaster replaces the advice that only helps, or is only accepted, with a quorum and a master: a standby
// cannot catch up with a master that is gone.
func (in observations) adviseWithoutMaster(problems problemList, s api.Status) {
	standby := in.lastResort(s)
	for i := range problems {
		p := &problems[i]
		switch p.Code {
		case api.CodeNoMaster, api.CodeMasterSilent, api.CodeNoFailoverUnready, api.CodeStandbyUnready, api.CodeStandbyUnreadyWait:
			in.adviseLastResort(p, standby)
		case api.CodePaused, api.CodeResuming:
			if !s.Quorum.HaveQuorum {
				p.Case = api.CaseNoQuorum
				p.Do = "restore the quorum first: the voters have to agree on the end of a pause"
			}
		case api.CodeBoardLost:
			if in.needsData(s, p.Values.Node) {
				p.Case = api.CaseNeeded
				p.Do = "check its power and its network; do not remove or replace it before a master serves, since it may have the newest data"
			} else if !s.Quorum.HaveQuorum {
				p.Case = api.CaseNoQuorum
				p.Do = "check its power and its network"
			}
		}
	}
}

func (in observations) adviseLastResort(p *api.Problem, standby string) {
	ofStandby := p.Code == api.CodeStandbyUnready || p.Code == api.CodeStandbyUnreadyWait
	ofAnotherStandby := ofStandby && p.Values.Node != standby
	if standby == "" || ofAnotherStandby {
		return
	}
	if ofStandby {
		p.Code = api.CodeStandbyUnready // waiting does not help
	}
	p.Case = api.CaseBehind
	p.Values.Other = standby
	p.Do = mastership.ForceAdvice(standby)
	_, isMember := in.member(in.view.Holder)
	_, isBack := in.answers[in.view.Holder]
	if isMember && !isBack {
		p.Do = "bring " + in.view.Holder + " back, which has the newest data. Only if it is gone for good: " + p.Do
	}
}

// lastResort returns the standby to promote by force because the last master is gone; "" = that is not the way.
func (in observations) lastResort(s api.Status) string {
	f := in.answers[in.view.Arbiter].Forecast
	if f == nil || !f.Over || f.Young || f.To != "" || s.Pause != nil {
		return ""
	}
	return f.LastResort()
}

// awaitsStorer returns the verdict on a last master that is back and has to wait for another host's disk; nil = there is
// none, or that host takes over.
func (in observations) awaitsStorer() *lease.Verdict {
	f := in.answers[in.view.Arbiter].Forecast
	if f == nil || f.To != "" || f.Young {
		return nil
	}
	if i := slices.IndexFunc(f.Verdicts, func(v lease.Verdict) bool { return v.Reason == lease.ReasonAwaitsStorer }); i >= 0 {
		return &f.Verdicts[i]
	}
	return nil
}

// needsData reports whether the next master may need the data on a lost member. `relevo remove` is refused then.
func (in observations) needsData(s api.Status, node string) bool {
	serves := s.Master != nil && s.Master.State == api.MasterServes && in.answers[s.Master.Node].Gone == nil
	otherTakesOver := s.Failover.To != "" && node != in.view.Holder
	if s.Term == 0 || serves || otherTakesOver {
		return false
	}
	m, _ := in.member(node)
	return m.Tags[cluster.TagCandidate] != "" || m.Tags[cluster.TagVersion] == "" // without tags it may be a candidate
}

func (in observations) member(node string) (gossip.Member, bool) {
	i := slices.IndexFunc(in.members, func(m gossip.Member) bool { return m.Node == node })
	if i < 0 {
		return gossip.Member{}, false
	}
	return in.members[i], true
}
