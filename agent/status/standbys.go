package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/lease"
)

// confirmed returns a standby as the voters know it: a host that is no candidate for them cannot
// take over, whatever it says of itself.
func confirmed(v cluster.View, st api.Standby) api.Standby {
	if v.Holder != "" && !v.Includes(st.Node) && st.Ready {
		st.Ready, st.Reason, st.Why = false, lease.ReasonNoCandidate, "the voters do not know it as a candidate"
	}
	return st
}

// judged returns a standby as the arbiter would treat it. A standby knows whether its copy is whole.
// Only the arbiter knows whether it is new enough, since it has heard the master last.
func (in observations) judged(st api.Standby) api.Standby {
	st = confirmed(in.view, st)
	if !st.Ready || in.view.Holder == "" {
		return st
	}
	refuse := func(reason lease.Reason, why string) api.Standby {
		st.Ready, st.Reason, st.Why = false, reason, why
		return st
	}
	age := copyAge(st)
	old := in.maxLag > 0 && age > in.maxLag
	f := in.answers[in.view.Arbiter].Forecast
	if f == nil {
		if old {
			return refuse(lease.ReasonStale, fmt.Sprintf("its replica was last complete %v ago, and no arbiter says whether that is the newest", age))
		}
		return st
	}
	verdict, heard := f.Verdict(st.Node)
	switch {
	case !heard && !f.Young:
		return refuse(lease.ReasonUnheard, "the arbiter "+in.view.Arbiter+" does not hear from it")
	case st.Never && old:
		return refuse(lease.ReasonLag, fmt.Sprintf("its replica was last complete %v ago, more than max_lag allows", age))
	case verdict.Reason != "" && !st.Never:
		return refuse(agreeing(verdict, old))
	case old:
		st.Reason, st.Why = lease.ReasonOther, lastSeen(st)
	}
	return st
}

// withoutOwnLag describes a master that has lost its quorum. It follows nobody, so the age of its replica means nothing.
func (in observations) withoutOwnLag(st api.Standby) api.Standby {
	if st.Node != in.view.Holder || in.view.Arbiter != "" {
		return st
	}
	st.LagSeconds, st.LagRevisions, st.FreshAt = nil, nil, time.Time{}
	if st.Why == "" || st.Reason == lease.ReasonStale {
		st.Why = "it was the master, and waits for a quorum"
	}
	return st
}

// copyAge returns how long ago the copy of a standby was last complete; 0 = not known.
func copyAge(st api.Standby) time.Duration {
	if st.LagSeconds == nil {
		return 0
	}
	return time.Duration(*st.LagSeconds * float64(time.Second)).Round(time.Second)
}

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
	if why := in.tooEarly(f); why != nil {
		return impossible(f.To, why[0])
	}
	out := api.Failover{Possible: f.Possible, To: f.To}
	blockers := slices.Clone(f.Blockers)
	if f.Possible && unready(standbys, f.To) != nil {
		// It has said so a moment ago, and the arbiter hears it with the next report.
		blockers = append(blockers, lease.Blocker{Node: f.To})
		next := slices.IndexFunc(standbys, promotable)
		out.Possible = next >= 0
		if out.Possible {
			out.To = standbys[next].Node
		}
	}
	for i, b := range blockers {
		if st := unready(standbys, b.Node); st != nil { // the status gives one reason for each standby
			blockers[i].Reason, blockers[i].Why = st.Reason, st.Why
		}
	}
	if slices.ContainsFunc(standbys, func(st api.Standby) bool { return st.Ready }) && len(blockers) > 1 {
		// They are ready, but only an operator promotes them.
		blockers = slices.DeleteFunc(blockers, func(b lease.Blocker) bool { return b.Reason == lease.ReasonNobodyReady })
	}
	if why := in.masterTakesQuorum(); why != "" && out.Possible {
		out.Possible = false
		blockers = append(blockers, lease.Blocker{Reason: lease.ReasonLastVoters, Why: why})
	}
	if !out.Possible && len(blockers) == 0 {
		return impossible(out.To, "the arbiter "+arbiter+" gives no reason")
	}
	out.Why = blockers.Lines()
	return out, blockers
}

// tooEarly returns what stands in the place of the reasons of an arbiter that is too new to know them; nil = they hold.
func (in observations) tooEarly(f *mastership.Forecast) []string {
	if !f.Young || f.Possible || in.view.Pause.Phase != "" {
		return nil
	}
	return []string{"the arbiter " + in.view.Arbiter + " has not heard every standby yet, since it or the master changed a moment ago"}
}

// masterTakesQuorum tells that the voters would have no majority if the master were lost now; "" = they
// would. A master that does not answer may be lost already, and there is a quorum.
func (in observations) masterTakesQuorum() string {
	m := in.master()
	online, offline := in.voters()
	voters, left := len(online)+len(offline), len(online)
	unable := slices.DeleteFunc(slices.Clone(online), func(node string) bool {
		return !in.cannotVote(node) && !in.answers[node].Suspended && !in.isLockedOut(node)
	})
	if m == nil || m.State == api.MasterUnknown && len(unable) == 0 || voters < 3 {
		return ""
	}
	left -= len(unable)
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

// voters lists the voters that gossip hears, and the others.
func (in observations) voters() (online, offline []string) {
	for _, server := range in.view.Servers {
		switch {
		case !server.Voter:
		case slices.ContainsFunc(in.members, func(m gossip.Member) bool { return m.Node == server.Node && m.Status == gossip.Alive }):
			online = append(online, server.Node)
		default:
			offline = append(offline, server.Node)
		}
	}
	slices.Sort(offline)
	return online, offline
}

// votersAway tells what the absence of voters means, and what a person can do about it.
func (in observations) votersAway() api.Problem {
	online, offline := in.voters()
	all := len(online) + len(offline)
	p := api.Problem{Severity: api.Warning, Code: api.CodeVotersAway, Values: boards(offline), What: "not all voters are online", Why: fmt.Sprintf("%s: this host sees %d of %d", areAway(offline), len(online), all),
		Do: "switch " + strings.Join(offline, " and ") + " on"}
	if in.lastMajority() {
		p.Why += "; if one more is lost, nobody can decide who is the master"
	}
	if spare := in.reserve(); len(spare) > 0 {
		p.Do += fmt.Sprintf("; otherwise %s gets the vote, %.0f minutes after the loss", strings.Join(spare, " or "), quorum.ReplaceAfter.Minutes())
	} else {
		p.Do += fmt.Sprintf("; or replace it by a new host: `sudo relevo token create --replace %s`", offline[0])
	}
	return p
}

// lastMajority reports whether the voters would have no majority without one more of them.
func (in observations) lastMajority() bool {
	online, offline := in.voters()
	return 2*(len(online)-1) <= len(online)+len(offline)
}

func areAway(nodes []string) string {
	if len(nodes) == 1 {
		return nodes[0] + " is away"
	}
	return strings.Join(nodes, " and ") + " are away"
}

// reserve lists the members that can take the place of a voter.
func (in observations) reserve() (names []string) {
	for _, m := range in.members {
		if inReserve(m, in.votes(m.Node)) {
			names = append(names, m.Node)
		}
	}
	slices.Sort(names)
	return names
}

// votes reports whether a node has a vote.
func (in observations) votes(node string) bool {
	return slices.Contains(in.view.Servers, quorum.Server{Node: node, Voter: true})
}

// lostCandidates lists the hosts that could be standbys, if they were there.
func (in observations) lostCandidates() (names []string) {
	for _, m := range in.members {
		if m.Tags[cluster.TagCandidate] != "" && (m.Status == gossip.Failed || in.failed[m.Node] != nil) {
			names = append(names, m.Node)
		}
	}
	slices.Sort(names)
	return names
}

// unheard lists the members that have been off since this agent started. It does not know whether they are candidates.
func (in observations) unheard() (names []string) {
	for _, m := range in.members {
		if m.Status == gossip.Failed && len(m.Tags) == 0 {
			names = append(names, m.Node)
		}
	}
	return names
}

// promotable reports whether a standby may take over without a person.
func promotable(st api.Standby) bool { return st.Ready && !st.Never }

func errText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}
