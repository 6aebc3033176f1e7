package status

import (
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

const moreVoters = "add hosts with `sudo relevo token create`; one that only votes is enough, such as a Pi Zero"

// voterCountProblems adds that there are too few voters for a failover, or that some are away.
func (in observations) voterCountProblems(out *problemList, s api.Status) {
	forgetful := in.membersWithStateInMemory()
	switch q := s.Quorum; {
	case q.Voters == 0: // this host does not know them, which is a problem already
	case s.Master == nil && s.Failover.Possible: // the master gave its term back, and any number can agree on the next
	case !q.HaveQuorum: // nothing can be added now
	case q.Voters < 3 && s.ServicesOnly: // nothing has to fail over
	case s.Failover.Pair != nil: // the tiebreaker stands in for a voter
	case in.manualAccepted(q):
		*out = append(*out, in.manualProblems(s, func(string) bool { return true })...)
	case q.Voters < 3 && len(forgetful) > 0 && in.countEligibleVoters()+len(forgetful) >= 3:
		out.critical(api.CodeFewVotersMemory, boards(forgetful),
			"no automatic failover: fewer than 3 voters, since "+describeStateInMemory(forgetful),
			fmt.Sprintf("the cluster has %d", q.Voters),
			stateInMemoryAdvice(forgetful))
	case q.Voters < 3:
		*out = append(*out, in.fewVotersProblem(q))
	case q.Online < q.Voters && !in.absentVotersAreLost():
		*out = append(*out, in.votersAwayProblem())
	}
}

func (in observations) fewVotersProblem(q api.Quorum) api.Problem {
	if s := in.suspendedVoters(); len(s) > 0 {
		return api.Problem{
			Severity: api.Warning,
			Code:     api.CodeFewVotersWait,
			What:     "no automatic failover yet: the others renew the vote of " + strings.Join(s, " and "),
			Do:       "wait some seconds",
		}
	}
	why := "the cluster has " + lease.CountVoters(q.Voters)
	if q.Voters == 1 && len(in.view.Servers) == 2 {
		why += ": of two hosts only one can vote"
	}
	code := api.CodeFewVoters
	do := moreVoters
	offer := "To fail over with two hosts: " + api.TiebreakerSteps + ". " + api.TiebreakerTerms
	hasStandby := slices.ContainsFunc(in.answered(), func(node string) bool { return in.answers[node].Standby != nil })
	if len(in.view.Servers) == 2 {
		do = offer + ". Or " + do + ". To stay with manual failover, add `accept_manual_failover: true` to " + config.DefaultPath + ", then `sudo systemctl reload relevo`"
	}
	if in.countEligibleVoters() >= 3 {
		code = api.CodeFewVotersWait
		do = "wait some seconds: enough hosts have joined, and get their votes now; if this stays, `sudo relevo doctor` on each shows which port is closed"
	}
	p := criticalProblem(code, about{}, "no automatic failover: fewer than 3 voters", why, do)
	if off := in.lostEligibleVoters(); code == api.CodeFewVoters && in.countEligibleVoters()+len(off) >= 3 {
		p.Case = api.CaseOff
		p.Values.Other = boards(off).Node
		p.Do = "switch " + strings.Join(off, " and ") + " on: there are enough hosts for three voters. Otherwise " + moreVoters
		if hasStandby {
			p.Do += ". " + offer
		}
	}
	return *p
}

// lostEligibleVoters lists the members that may vote, and are off. One that this agent has never heard counts, too.
func (in observations) lostEligibleVoters() (names []string) {
	for _, m := range in.members {
		if m.Status == gossip.Failed && (m.Tags[cluster.TagVoter] != "" || len(m.Tags) == 0) {
			names = append(names, m.Node)
		}
	}
	return names
}

// absentVotersAreLost reports whether each voter that is away is listed as a lost member.
func (in observations) absentVotersAreLost() bool {
	_, away := in.voters()
	return !slices.ContainsFunc(away, func(node string) bool {
		return !slices.ContainsFunc(in.members, func(m gossip.Member) bool { return m.Node == node && m.Status == gossip.Failed })
	})
}

// soleVoterProblem reports a master that depends on the only voter, which is another host.
func (in observations) soleVoterProblem(out *problemList, s api.Status) {
	master := s.Master
	voter := s.Quorum.Leader
	if master == nil || master.State != api.MasterServes || !s.Quorum.HaveQuorum || s.Quorum.Voters != 1 || in.votes(master.Node) {
		return
	}
	do := "wait some seconds: the vote moves to the master. If this stays, upgrade relevo on " + voter
	if m, _ := in.member(master.Node); m.Tags[cluster.TagVoter] == "" {
		do = "on " + master.Node + ": set `voter: true` " + api.InConfig + ", then `sudo systemctl restart relevo`"
	}
	out.warn(api.CodeVoteElsewhere, about{Node: master.Node, Other: voter},
		"the master "+master.Node+" stops if "+voter+" fails",
		voter+" has the only vote",
		do)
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

// votersAwayProblem tells what the absence of voters means, and what a person can do about it.
func (in observations) votersAwayProblem() api.Problem {
	online, offline := in.voters()
	all := len(online) + len(offline)
	p := api.Problem{
		Severity: api.Warning,
		Code:     api.CodeVotersAway,
		Values:   boards(offline),
		What:     "not all voters are online",
		Why:      fmt.Sprintf("%s: this host sees %d of %d", areAway(offline), len(online), all),
		Do:       "switch " + strings.Join(offline, " and ") + " on",
	}
	if in.hasBareMajority() {
		p.Why += "; if one more is lost, nobody can decide who is the master"
	}
	if spare := in.reserveVoters(); len(spare) > 0 {
		p.Do += fmt.Sprintf("; otherwise %s gets the vote, %.0f minutes after the loss", strings.Join(spare, " or "), quorum.ReplaceAfter.Minutes())
	} else if in.hasServices() {
		p.Do += fmt.Sprintf("; or replace it by a new host: `sudo relevo token create --replace %s --off` (pull its plug first)", offline[0])
	} else {
		p.Do += fmt.Sprintf("; or replace it by a new host: `sudo relevo token create --replace %s`", offline[0])
	}
	return p
}

// hasBareMajority reports whether the voters would have no majority without one more of them.
func (in observations) hasBareMajority() bool {
	online, offline := in.voters()
	return 2*(len(online)-1) <= len(online)+len(offline)
}

func areAway(nodes []string) string {
	if len(nodes) == 1 {
		return nodes[0] + " is away"
	}
	return strings.Join(nodes, " and ") + " are away"
}

// reserveVoters lists the members that can take the place of a voter.
func (in observations) reserveVoters() (names []string) {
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

// countEligibleVoters counts the members that may vote.
func (in observations) countEligibleVoters() (n int) {
	for _, m := range in.members {
		if m.Status == gossip.Alive && m.Tags[cluster.TagVoter] != "" {
			n++
		}
	}
	return n
}
