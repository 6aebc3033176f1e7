package quorum

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"
)

// Peer is a member that is alive, or a voter that is away, with what Plan needs to know about it.
type Peer struct {
	Node       string
	Away       bool          // it is a voter, and gossip does not hear it; only Node and StableFor count
	DiskFailed bool          // it counts as away because of that
	WantsVoter bool          // its configuration allows it to vote
	Candidate  bool          // it can run the control plane
	Soon       bool          // it will want a vote soon: it forgot its former one (see Suspend), or was not asked yet
	StableFor  time.Duration // time that it has been alive, or away, without interruption
}

// StepKind is the kind of a Step.
type StepKind string

// The steps that Quorum.Do carries out.
const (
	AddNonvoter StepKind = "add-nonvoter" // give a member the state, without a vote
	AddVoter    StepKind = "add-voter"    // give a non-voter a vote
	Demote      StepKind = "demote"       // make a voter a non-voter
	Remove      StepKind = "remove"       // remove a server that left
)

// Step is one change of the servers. Why is for the log.
type Step struct {
	Do   StepKind
	Node string
	Why  string
}

const (
	maxVoters = 5
	// stableForVote is the time that a member must have been alive to get a vote.
	stableForVote = 5 * time.Second
	// ReplaceAfter is the time after which a voter that is away loses its vote to a member in reserve. A
	// reboot takes less, also with a file system to check and packages to upgrade, and a change of the
	// voters is written to every card. Much longer would be wrong, too: as long as one of three voters is
	// away, the loss of another one stops the cluster.
	ReplaceAfter = 10 * time.Minute
	// replaceFailedAfter is that time for a voter whose disk has failed. If it was the master, the takeover comes first:
	// a change of the voters would delay it.
	replaceFailedAfter = 30 * time.Second
)

// Plan returns the changes that the servers need, in order. It is a pure function; the arbiter
// calls it whenever the members change, and again after carrying out its steps.
//
//   - There are 1, 3 or 5 voters: the largest odd number of members that may vote and are there.
//   - A voter loses its vote if it left, if it does not want to vote any more, or if it has been away for
//     ReplaceAfter, or its disk has failed, and a member in reserve takes its place.
//     The number stays the same: the cluster never
//     gets smaller because boards are off. A voter that comes back is in reserve itself.
//   - New voters are taken from the non-candidates first, because those do not carry the control plane.
//     The holder comes last.
//   - No voter gives way to a better one. A candidate has no more work with its vote than without, since it
//     gets the state in any case, and as many losses are survived either way. So a small board that joins
//     three candidates stays in reserve.
//   - A future voter first becomes a non-voter. A later Plan promotes two at a time, so that the number
//     never stays at 2 or 4, which tolerate no more losses than 1 or 3. If an interrupted step left an
//     even number, Plan makes it odd.
//   - Candidates that do not vote are non-voters: they need the state.
func Plan(servers []Server, members []Peer, left []string, holder string) []Step {
	var steps []Step
	alive, away := apart(members)
	isServer, peers := map[string]bool{}, map[string]Peer{}
	var gone []string // servers that left
	for _, p := range alive {
		peers[p.Node] = p
	}
	var keep, quit []string // voters that stay, voters that do not want to vote any more
	for _, s := range servers {
		isServer[s.Node] = true
		if slices.Contains(left, s.Node) {
			gone = append(gone, s.Node)
			continue
		}
		if !s.Voter {
			continue
		}
		if p, ok := peers[s.Node]; ok && !p.WantsVoter {
			quit = append(quit, s.Node)
		} else {
			keep = append(keep, s.Node)
		}
	}
	var pool []Peer // members that could get a vote
	growing := false
	for _, p := range alive {
		growing = growing || p.Soon
		if !p.WantsVoter || slices.Contains(keep, p.Node) {
			continue
		}
		if p.StableFor < stableForVote {
			growing = true // it can get a vote soon
			continue
		}
		pool = append(pool, p)
	}
	sort.Slice(pool, func(i, j int) bool {
		a, b := pool[i], pool[j]
		return cmp.Or(
			boolCmp(a.Node == holder, b.Node == holder),
			boolCmp(a.Candidate, b.Candidate),
			-boolCmp(isServer[a.Node], isServer[b.Node]),
			-cmp.Compare(a.StableFor, b.StableFor),
			strings.Compare(a.Node, b.Node),
		) < 0
	})

	// As many as these can become voters. If the number is even, one stays a non-voter in reserve:
	// with the next member that comes it makes a pair.
	lost := longestAway(keep, away)
	reserve := pool[:min(len(pool), max(0, maxVoters-len(keep)))]
	if lost != "" && len(keep) == maxVoters {
		reserve = pool[:min(len(pool), 1)] // it can take the place of the lost one
	}
	var ready []Peer // members of the reserve that have the state already
	for _, p := range reserve {
		if isServer[p.Node] {
			ready = append(ready, p)
		} else {
			steps = append(steps, Step{AddNonvoter, p.Node, "may vote later"})
			isServer[p.Node] = true
		}
	}
	for _, p := range sortedPeers(alive) {
		if p.Candidate && !isServer[p.Node] {
			steps = append(steps, Step{AddNonvoter, p.Node, "candidate"})
		}
	}
	if (len(keep)+len(ready))%2 == 0 && len(ready) > 0 {
		ready = ready[:len(ready)-1]
	}
	voters := len(keep) + len(ready)
	for _, p := range ready {
		steps = append(steps, Step{AddVoter, p.Node, fromTo(len(keep), voters)})
	}
	if voters == 0 {
		// The last voter cannot leave before there is another one.
		return steps
	}
	for _, node := range gone {
		steps = append(steps, Step{Remove, node, "left the cluster, or keeps its state in memory"})
	}
	there := len(ready)
	for _, node := range keep {
		if _, ok := peers[node]; ok {
			there++
		}
	}
	for _, node := range quit {
		if 2*there <= voters {
			break // too many of the others are away, so this vote is needed to agree on anything
		}
		steps = append(steps, Step{Demote, node, "does not want to vote"})
	}
	if voters%2 == 0 && !growing && len(reserve) == len(ready) {
		if node := cmp.Or(lost, voterToDemote(keep, peers, holder)); node != "" {
			steps = append(steps, Step{Demote, node, fromTo(voters, voters-1)})
		}
	}
	if len(steps) == 0 && lost != "" && len(reserve) > 0 {
		// One at a time, and the new one first: so at no moment the loss of fewer hosts stops the cluster
		// than before.
		why := fmt.Sprintf("%s has been away for %.0f minutes", lost, ReplaceAfter.Minutes())
		if slices.ContainsFunc(away, func(p Peer) bool { return p.Node == lost && p.DiskFailed }) {
			why = "the disk of " + lost + " has failed"
		}
		steps = append(steps, Step{AddVoter, reserve[0].Node, why}, Step{Demote, lost, why})
	}
	return steps
}

// CanSpareVoter reports whether a majority is left if one of the voters that are online stops.
func CanSpareVoter(voters, online int) bool { return online-1 > voters/2 }

// VoteBelongsTo reports whether the only voter should give its vote to the holder, which is there and may vote.
func VoteBelongsTo(holder string, servers []Server, members []Peer) bool {
	voters := 0
	for _, s := range servers {
		if s.Voter {
			voters++
		}
	}
	return voters == 1 && slices.Contains(servers, Server{Node: holder}) &&
		slices.ContainsFunc(members, func(p Peer) bool { return p.Node == holder && p.WantsVoter && !p.Away })
}

// apart separates the members that are alive from the voters that are away.
func apart(members []Peer) (alive, away []Peer) {
	for _, p := range members {
		if p.Away {
			away = append(away, p)
		} else {
			alive = append(alive, p)
		}
	}
	return alive, away
}

// longestAway returns the voter to replace, because it has been away for ReplaceAfter; "" = there is none,
// or those that are there have no majority and can change nothing.
func longestAway(keep []string, away []Peer) string {
	var lost *Peer
	there := len(keep)
	for _, p := range away {
		if !slices.Contains(keep, p.Node) {
			continue
		}
		there--
		due := p.StableFor >= ReplaceAfter || p.DiskFailed && p.StableFor >= replaceFailedAfter
		if due && (lost == nil || p.StableFor > lost.StableFor) {
			lost = &p
		}
	}
	if lost == nil || 2*there <= len(keep) {
		return ""
	}
	return lost.Node
}

// voterToDemote returns the voter to demote so that the number becomes odd: a live one (it has to
// agree), never the holder, candidates first. "" = none can be spared.
func voterToDemote(keep []string, peers map[string]Peer, holder string) string {
	var can []Peer
	for _, node := range keep {
		p, ok := peers[node]
		if !ok {
			return "" // a voter is away, so every vote is needed
		}
		if node != holder {
			can = append(can, p)
		}
	}
	sort.Slice(can, func(i, j int) bool {
		a, b := can[i], can[j]
		return cmp.Or(-boolCmp(a.Candidate, b.Candidate), cmp.Compare(a.StableFor, b.StableFor), -strings.Compare(a.Node, b.Node)) < 0
	})
	if len(can) == 0 {
		return ""
	}
	return can[0].Node
}

func sortedPeers(ps []Peer) []Peer {
	ps = slices.Clone(ps)
	sort.Slice(ps, func(i, j int) bool { return ps[i].Node < ps[j].Node })
	return ps
}

// boolCmp sorts false before true.
func boolCmp(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

func fromTo(from, to int) string { return fmt.Sprintf("voters: %d to %d", from, to) }
