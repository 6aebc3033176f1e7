package status

import (
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
)

// diskFailure returns the failure of a live member's disk, or nil. An agent may wait for that disk, and give no answer.
func (in observations) diskFailure(node string) *cluster.DiskFailure {
	if answer, answered := in.answers[node]; answered {
		return answer.DiskFailure
	}
	if m, _ := in.member(node); m.Status == gossip.Alive && cluster.DiskFailed(m) {
		return &cluster.DiskFailure{Why: "its agent has reported that, and does not answer now", State: true}
	}
	return nil
}

// cannotVote reports whether a member has no disk to store a vote on, or no room.
func (in observations) cannotVote(node string) bool {
	failure := in.diskFailure(node)
	stateDiskFailed := failure != nil && failure.State
	return stateDiskFailed || in.answers[node].NoRoom
}

// disklessVoters lists the voters that answer, and cannot help to choose the next master.
func (in observations) disklessVoters() []string {
	online, _ := in.voters()
	return slices.DeleteFunc(online, func(node string) bool { return !in.cannotVote(node) })
}

// disklessCandidates lists the hosts that would be standbys with a sound disk. An old master among them may never
// finish stopping, or never hear of its successor.
func (in observations) disklessCandidates() (names []string) {
	for _, m := range in.members {
		if m.Tags[cluster.TagCandidate] != "" && m.Node != in.view.Holder && in.diskFailure(m.Node) != nil {
			names = append(names, m.Node)
		}
	}
	return names
}

// diskEffects lists the kinds of problem that a host has because its disk has failed.
var diskEffects = []api.Code{
	api.CodeCondition, api.CodeObstacle, api.CodeBoardSetup, api.CodeBoardSilent, api.CodeMasterUnfit, api.CodeStandbyUnready,
	api.CodeStandbyBehind, api.CodeCopyDiffers, api.CodeRehearsalFailed, api.CodeKubeletDown, api.CodeKubeletGone, api.CodeNodeNotReady,
}

// explainDisks puts one problem for each failed disk in the place of its effects.
func (in observations) explainDisks(all problemList, s api.Status) problemList {
	var causes problemList
	for _, m := range in.members {
		failure := in.diskFailure(m.Node)
		if failure == nil {
			continue
		}
		cause := in.diskProblem(m.Node, failure, s)
		causes = append(causes, cause)
		all = slices.DeleteFunc(all, func(p api.Problem) bool { return p.Values.Node == m.Node && isKind(p, diskEffects) })
		for i, p := range all {
			switch {
			case p.Values.Node != m.Node:
			case p.Code == api.CodeNoFailoverUnready:
				all[i].Code = api.CodeNoFailoverDisk
				all[i].Do = seeDiskAdvice([]string{m.Node})
			case p.Code == api.CodeAPIDown:
				all[i].Do = cause.Do
			}
		}
	}
	return append(causes, all...)
}

// voteAdvice tells what lets some voters store a vote again.
func (in observations) voteAdvice(nodes []string) (string, api.Case) {
	failed := slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return in.diskFailure(node) == nil })
	if len(failed) > 0 {
		return seeDiskAdvice(failed), ""
	}
	return "free some space on " + strings.Join(nodes, " and ") + ", where the disk is too full to store a vote", api.CaseFull
}

func seeDiskAdvice(nodes []string) string {
	return "repair or replace the failed disk of " + strings.Join(nodes, " and ")
}

func (in observations) diskProblem(node string, failure *cluster.DiskFailure, s api.Status) api.Problem {
	restart := "cut the power of " + node + ", check its disk, cable and power supply, and switch it on again"
	p := api.Problem{
		Severity: api.Warning,
		Code:     api.CodeDiskFailed,
		Values:   about{Node: node},
		What:     "the disk of " + node + " has failed",
		Why:      failure.Why,
		Do: restart + ". If the disk is broken: install the system and relevo on a new one, " +
			"then `sudo relevo token create --replace " + node + "` on a server, and `sudo relevo join --node " + node + " TOKEN` on the new system",
	}
	if spare := in.reserveVoters(); failure.State && in.votes(node) && len(spare) > 0 && s.Quorum.HaveQuorum && s.Quorum.Voters >= 3 {
		p.Why += "; " + strings.Join(spare, " or ") + " is about to get its vote"
	}
	if s.Master == nil || s.Master.Node != node {
		return p
	}
	p.Severity = api.Critical
	switch successor := newestCopy(s.Standbys); {
	case s.Failover.Possible:
		p.Do = "wait some seconds: " + s.Failover.To + " takes over. Then " + p.Do
	case s.Quorum.Voters == 1 && successor != nil:
		p.Why += "; it has the only vote, so no standby takes over by itself"
		p.Do = restart + ". If the disk is broken: leave it off, and after two minutes `sudo relevo recover` on " + successor.Node
	default:
		p.Why += "; it stays the master, since no standby can take over"
		p.Do = "keep this disk, which may have the newest data, and make a failover possible if you can. Otherwise " + restart + "; `relevo status` then shows the next step"
	}
	return p
}
