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
	Node          string
	Away          bool          // it is a voter, and gossip does not hear it; only Node and StableFor count
	DiskFailed    bool          // it counts as away because its disk has failed
	WantsVoter    bool          // its configuration allows it to vote
	Candidate     bool          // it can run the control plane
	Signs         bool          // it is a server, and signs the roster for the members outside raft
	WantsVoteSoon bool          // it will want a vote soon: it has lost its stored vote (see Suspend), or was not asked yet
	StableFor     time.Duration // time that it has been alive, or away, without interruption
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
	// ReplaceAfter is the time after which a voter that is away loses its vote. A reboot takes
	// less, even with a file system to check and packages to upgrade, and each change of the voters is written to every
	// SD card. A much longer time would be wrong too: while one of three voters is away, the loss of another stops the
	// cluster.
	ReplaceAfter = 10 * time.Minute
	// replaceFailedAfter replaces ReplaceAfter for a voter whose disk has failed. It leaves time for a takeover if that
	// voter was the master, because a change of the voters would delay the takeover.
	replaceFailedAfter = 30 * time.Second
)

// Plan returns the changes that the servers need, in order. It is a pure function; the arbiter
// calls it whenever the members change, and again after carrying out its steps.
//
//   - There are 1, 3 or 5 voters: the largest odd number of members that may vote and are there.
//   - A voter loses its vote if it left, if it does not want to vote any more, or if it has been away for
//     ReplaceAfter, or its disk has failed, and a member in reserve takes its place. A voter that comes back is in
//     reserve itself.
//   - Without a reserve the quorum shrinks, from five to three or from three to one. Otherwise the master would depend
//     on every voter that is left. It does not shrink while the holder is away, because a standby may yet follow that.
//   - New voters are taken from the non-candidates first, because those do not carry the control plane.
//     The holder comes last.
//   - No voter gives way to a better one. A candidate has no more work with its vote than without, since it
//     gets the state in any case, and as many losses are survived either way. So a small board that joins
//     three candidates stays in reserve.
//   - A future voter first becomes a non-voter. A later Plan promotes two at a time, so that the number
//     never stays at 2 or 4, which tolerate no more losses than 1 or 3. If an interrupted step left an
//     even number, Plan makes it odd.
//   - Candidates and servers that do not vote are non-voters: they need the state.
func Plan(servers []Server, members []Peer, left []string, holder string) []Step {
	var steps []Step
	alive, away := splitByPresence(members)
	isServer := map[string]bool{}
	aliveByName := map[string]Peer{}
	var departed []string // servers that have left the cluster
	for _, p := range alive {
		aliveByName[p.Node] = p
	}
	var staying, quitting []string // voters that stay, voters that do not want to vote any more
	for _, s := range servers {
		isServer[s.Node] = true
		if slices.Contains(left, s.Node) {
			departed = append(departed, s.Node)
			continue
		}
		if !s.Voter {
			continue
		}
		if p, ok := aliveByName[s.Node]; ok && !p.WantsVoter {
			quitting = append(quitting, s.Node)
		} else {
			staying = append(staying, s.Node)
		}
	}
	var eligible []Peer // members that could get a vote
	expectsVoter := false
	for _, p := range alive {
		expectsVoter = expectsVoter || p.WantsVoteSoon
		if !p.WantsVoter || slices.Contains(staying, p.Node) {
			continue
		}
		if p.StableFor < stableForVote {
			expectsVoter = true // it can get a vote soon
			continue
		}
		eligible = append(eligible, p)
	}
	sort.Slice(eligible, func(i, j int) bool {
		a := eligible[i]
		b := eligible[j]
		return cmp.Or(
			boolCmp(a.Node == holder, b.Node == holder),
			boolCmp(a.Candidate, b.Candidate),
			-boolCmp(isServer[a.Node], isServer[b.Node]),
			-cmp.Compare(a.StableFor, b.StableFor),
			strings.Compare(a.Node, b.Node),
		) < 0
	})

	// The reserve is the eligible members for which there is room among the voters. If the number of voters would
	// become even, one of them stays a non-voter, and is promoted together with the next member that joins.
	toReplace := voterToReplace(staying, away)
	reserve := eligible[:min(len(eligible), max(0, maxVoters-len(staying)))]
	if toReplace != "" && len(staying) == maxVoters {
		reserve = eligible[:min(len(eligible), 1)] // it can take the place of the absent voter
	}
	var toPromote []Peer // members of the reserve that have the state already
	for _, p := range reserve {
		if isServer[p.Node] {
			toPromote = append(toPromote, p)
		} else {
			steps = append(steps, Step{AddNonvoter, p.Node, "may vote later"})
			isServer[p.Node] = true
		}
	}
	for _, p := range sortedPeers(alive) {
		if p.Candidate && !isServer[p.Node] {
			steps = append(steps, Step{AddNonvoter, p.Node, "candidate"})
		} else if p.Signs && !isServer[p.Node] {
			steps = append(steps, Step{AddNonvoter, p.Node, "it has the CA's key"})
		}
	}
	if (len(staying)+len(toPromote))%2 == 0 && len(toPromote) > 0 {
		toPromote = toPromote[:len(toPromote)-1]
	}
	voters := len(staying) + len(toPromote)
	for _, p := range toPromote {
		steps = append(steps, Step{AddVoter, p.Node, describeVoterCount(len(staying), voters)})
	}
	if voters == 0 {
		// The last voter cannot leave before there is another one.
		return steps
	}
	for _, node := range departed {
		steps = append(steps, Step{Remove, node, "left the cluster, or keeps its state in memory"})
	}
	online := len(toPromote)
	for _, node := range staying {
		if _, ok := aliveByName[node]; ok {
			online++
		}
	}
	for _, node := range quitting {
		if 2*online <= voters {
			break // too many of the others are away, so this vote is needed to agree on anything
		}
		steps = append(steps, Step{Demote, node, "does not want to vote"})
	}
	if voters%2 == 0 && !expectsVoter && len(reserve) == len(toPromote) {
		if node := cmp.Or(toReplace, voterToDemote(staying, aliveByName, holder)); node != "" {
			steps = append(steps, Step{Demote, node, describeVoterCount(voters, voters-1)})
		}
	}
	if len(steps) == 0 && toReplace != "" && len(reserve) > 0 {
		// The new voter is added before the absent one is demoted, so that the cluster at no moment tolerates fewer
		// losses than before.
		why := fmt.Sprintf("%s has been away for %.0f minutes", toReplace, ReplaceAfter.Minutes())
		if slices.ContainsFunc(away, func(p Peer) bool { return p.Node == toReplace && p.DiskFailed }) {
			why = "the disk of " + toReplace + " has failed"
		}
		steps = append(steps, Step{AddVoter, reserve[0].Node, why}, Step{Demote, toReplace, why})
	}
	_, holderIsAlive := aliveByName[holder]
	isLongAway := func(p Peer) bool { return p.Node == toReplace && p.StableFor >= ReplaceAfter }
	if len(steps) == 0 && slices.ContainsFunc(away, isLongAway) && !expectsVoter && (holderIsAlive || holder == "") {
		return shrink(staying, toReplace, aliveByName, holder)
	}
	return steps
}

// shrink takes the vote of a voter that is away, and another one if the rest would be an even number that is all there.
func shrink(voters []string, absent string, alive map[string]Peer, holder string) []Step {
	why := fmt.Sprintf("%s has been away for %.0f minutes, and there is no reserve", absent, ReplaceAfter.Minutes())
	steps := []Step{{Demote, absent, why}}
	rest := slices.DeleteFunc(slices.Clone(voters), func(node string) bool { return node == absent })
	if spare := voterToDemote(rest, alive, holder); spare != "" && len(rest)%2 == 0 {
		steps = append(steps, Step{Demote, spare, describeVoterCount(len(rest), len(rest)-1)})
	}
	return steps
}

// CanSpareVoter reports whether a majority is left if one of the voters that are online stops.
func CanSpareVoter(voters, online int) bool { return online-1 > voters/2 }

// VoteBelongsTo reports whether the cluster has a single voter that should give its vote to the holder of the lease:
// the holder is a non-voter that is alive and may vote. The master then does not depend on another host for its lease.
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

// splitByPresence separates the members that are alive from the voters that are away.
func splitByPresence(members []Peer) (alive, away []Peer) {
	for _, p := range members {
		if p.Away {
			away = append(away, p)
		} else {
			alive = append(alive, p)
		}
	}
	return alive, away
}

// voterToReplace returns the voter that has been away longest, among those that are due to be replaced. It returns ""
// if there is none, or if the remaining voters are no majority and so cannot change anything.
func voterToReplace(voters []string, away []Peer) string {
	var longest *Peer
	online := len(voters)
	for _, p := range away {
		if !slices.Contains(voters, p.Node) {
			continue
		}
		online--
		due := p.StableFor >= ReplaceAfter || (p.DiskFailed && p.StableFor >= replaceFailedAfter)
		if due && (longest == nil || p.StableFor > longest.StableFor) {
			longest = &p
		}
	}
	if longest == nil || 2*online <= len(voters) {
		return ""
	}
	return longest.Node
}

// voterToDemote returns the voter to demote so that the number of voters becomes odd. It prefers candidates, then the
// voter that has been alive for the shortest time, and never chooses the holder. It returns "" if no voter can be
// spared.
func voterToDemote(voters []string, alive map[string]Peer, holder string) string {
	var choices []Peer
	for _, node := range voters {
		p, ok := alive[node]
		if !ok {
			return "" // a voter is away, so every vote is needed
		}
		if node != holder {
			choices = append(choices, p)
		}
	}
	sort.Slice(choices, func(i, j int) bool {
		a := choices[i]
		b := choices[j]
		return cmp.Or(-boolCmp(a.Candidate, b.Candidate), cmp.Compare(a.StableFor, b.StableFor), -strings.Compare(a.Node, b.Node)) < 0
	})
	if len(choices) == 0 {
		return ""
	}
	return choices[0].Node
}

// sortedPeers returns a copy of peers, sorted by name.
func sortedPeers(peers []Peer) []Peer {
	peers = slices.Clone(peers)
	sort.Slice(peers, func(i, j int) bool { return peers[i].Node < peers[j].Node })
	return peers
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

// describeVoterCount returns the reason of a step that changes the number of voters, for the log.
func describeVoterCount(from, to int) string { return fmt.Sprintf("voters: %d to %d", from, to) }
