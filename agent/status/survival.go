package status

import (
	"cmp"
	"fmt"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
)

// survival tells whether the cluster would survive its master. [api.Failover] is the arbiter's forecast, which rests on
// reports and gossip that may be seconds old. Here a host counts only if it has just answered for itself.
func (in observations) survival(s api.Status) *api.Survival {
	missing := in.masterLacks(s)
	if missing == "" {
		missing = cmp.Or(in.successorLacks(s), in.votersLack(s))
	}
	return &api.Survival{Proven: missing == "", Missing: missing}
}

// masterLacks returns why there is no settled master; "" = there is one.
func (in observations) masterLacks(s api.Status) string {
	switch m := s.Master; {
	case !s.Quorum.HaveQuorum:
		return "there is no quorum"
	case m == nil:
		return "there is no master"
	case m.State == api.MasterUnknown:
		return "the master " + m.Node + " does not answer"
	case m.State != api.MasterServes:
		return "the master " + m.Node + " is " + string(m.State)
	case s.Pause != nil:
		return "automatic failover is paused"
	case m.LeaseRemaining == nil:
		return "the master " + m.Node + " has not renewed its lease"
	case !m.HasWorkingAPI():
		return "the API of the master " + m.Node + " is not known to work"
	case s.VIP != nil && s.VIP.Missing:
		return "the master " + m.Node + " does not have the virtual IP"
	}
	return cmp.Or(in.whyUnsettled(s.Node), in.whyUnsettled(s.Master.Node), in.whyUnsettled(in.view.Arbiter))
}

// successorLacks returns why no standby is proven to follow the master, which serves; "" = one is.
func (in observations) successorLacks(s api.Status) string {
	forecast := in.answers[in.view.Arbiter].Forecast
	switch f := s.Failover; {
	case !f.Possible && !f.Manual:
		return "a failover is not possible: " + api.SomeOf(f.Why)
	case forecast == nil || forecast.Young || forecast.Over:
		return "the master or the arbiter changed a moment ago"
	}
	node := s.Failover.To
	if why := in.whyUnsettled(node); why != "" {
		return why
	}
	i := slices.IndexFunc(s.Standbys, func(st api.Standby) bool { return st.Node == node })
	member, _ := in.member(node)
	shouldConfirm := s.Writes != nil && s.Writes.Synchronous && member.Tags[cluster.TagConfirms] != cluster.ConfirmsOff
	switch {
	case i < 0 || !s.Standbys[i].Ready:
		return "the standby " + node + " is not ready"
	case s.Standbys[i].Rehearsed.Failed():
		return "the last rehearsal of a promotion on " + node + " failed"
	case shouldConfirm && !s.Writes.Protected:
		return "writes are not protected: " + s.Writes.Why
	case shouldConfirm && !slices.Contains(s.Writes.By, node):
		return "the standby " + node + " does not confirm writes yet"
	case shouldConfirm:
	case forecast.Settling: // Without a confirmation, a replica may still be ready from the last term.
		return "the standby " + node + " may not follow the master yet"
	case s.Standbys[i].Why != "":
		return "the standby " + node + " does not follow the master: " + s.Standbys[i].Why
	}
	return ""
}

// votersLack returns why the voters are not proven to have a majority without the master; "" = they are, or failover
// needs none.
func (in observations) votersLack(s api.Status) string {
	if s.Failover.Manual || s.Failover.Pair != nil {
		return ""
	}
	left := 0
	reason := ""
	for _, server := range in.view.Servers {
		if !server.Voter || server.Node == s.Master.Node {
			continue
		}
		why := in.whyUnsettled(server.Node)
		if why == "" && (in.cannotVote(server.Node) || in.answers[server.Node].Suspended) {
			why = server.Node + " cannot vote now"
		}
		if why == "" {
			left++
		}
		reason = cmp.Or(reason, why)
	}
	if 2*left > s.Quorum.Voters {
		return ""
	}
	return fmt.Sprintf("without the master %d of %d voters are left: %s", left, s.Quorum.Voters, reason)
}

// whyUnsettled returns why a member cannot be counted on; "" = it has answered, stays, and knows the present term and
// arbiter, as far as Raft tells it those.
func (in observations) whyUnsettled(node string) string {
	a, answered := in.answers[node]
	switch {
	case !answered:
		return node + " does not answer"
	case a.Stopping:
		return "the agent of " + node + " is about to stop"
	case in.view.Includes(node) && (a.Term != in.view.Term || a.Arbiter != in.view.Arbiter):
		return node + " does not agree with the others on the term and the arbiter yet"
	}
	return ""
}
