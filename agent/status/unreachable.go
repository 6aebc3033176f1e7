package status

import (
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// unreachable lists the members that can call the others, and cannot be called. Voters speak for those that give no answer.
func (in observations) unreachable() (nodes []string) {
	for from, answer := range in.answers {
		for _, node := range answer.Unreachable {
			credible := node == from || (!in.hasAnswered(node) && in.votes(from))
			if in.view.Includes(node) && credible {
				nodes = append(nodes, node)
			}
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// isLockedOut reports whether the arbiter that would replace the master could not call a voter. Only the present
// one may have an older connection.
func (in observations) isLockedOut(node string) bool {
	arbiter := in.view.Arbiter
	connected := arbiter != "" && arbiter != in.view.Holder && in.answers[node].Arbiter == arbiter
	return !connected && slices.Contains(in.unreachable(), node)
}

// These kinds of problem follow from the firewall of the host that they name. The first only repeat the cause.
var (
	firewallRepeats = []api.Code{api.CodeBoardLost, api.CodeBoardSilent, api.CodeVotersAway, api.CodeStandbyUnready, api.CodeStandbyBehind}
	firewallEffects = []api.Code{api.CodeMasterSilent, api.CodeMasterChanging, api.CodeNoFailoverUnready, api.CodeNoFailoverSwitchOn, api.CodeNoFailoverVoters}
)

// explainUnreachable adds one problem for each unreachable member, and gives its advice to the effects.
func (in observations) explainUnreachable(all problemList, s api.Status) problemList {
	nodes := in.unreachable()
	if len(nodes) == 0 {
		return all
	}
	isArbiter := slices.Contains(nodes, in.view.Arbiter) && in.failed[in.view.Arbiter] != nil
	isMaster := slices.Contains(nodes, in.view.Holder)
	all = slices.DeleteFunc(all, func(p api.Problem) bool { return slices.Contains(nodes, p.Values.Node) && isKind(p, firewallRepeats) })
	for i, p := range all {
		follows := slices.Contains(nodes, p.Values.Node) && isKind(p, firewallEffects)
		switch p.Code {
		case api.CodeMasterChanging, api.CodeNoFailoverWait:
			follows = follows || isArbiter || isMaster
		case api.CodeStandbyUnreadyWait, api.CodeStandbyBehind:
			follows = isMaster
		case api.CodeWritesUnprotected:
			hidesAllStandbys := len(s.Standbys) == 0 && slices.Equal(in.lostCandidates(), nodes)
			follows = isMaster || hidesAllStandbys
		case api.CodeNoQuorumWait:
			follows = true
		case api.CodeNoQuorum:
			if slices.ContainsFunc(nodes, in.votes) && p.Case == "" {
				all[i].Do = in.firewallAdvice(nodes) + ". Otherwise " + p.Do
			}
		}
		if follows {
			all[i].Case = api.CaseFirewall
			all[i].Do = in.firewallAdvice(nodes)
		}
	}
	var causes problemList
	for _, node := range nodes {
		causes = append(causes, api.Problem{Severity: api.Warning, Code: api.CodeBoardSilent, Case: api.CaseFirewall, Values: about{Node: node},
			What: node + " is on, but a firewall blocks new connections to it",
			Why:  "it calls the other hosts, and they cannot call back; older connections last only until an agent restarts. A route that sends its answers into a VPN has the same effect",
			Do:   in.firewallAdvice([]string{node})})
	}
	return append(causes, all...)
}

func (in observations) firewallAdvice(nodes []string) string {
	return "allow " + in.ports + " in the firewall of " + strings.Join(nodes, " and ") + ": `sudo relevo doctor` there prints the command. " +
		"A candidate also needs the API's port (docs/install.md, Firewall). " +
		"Without a firewall, `ip route get` with another host's address must show the LAN's interface there; with Tailscale: `sudo tailscale set --accept-routes=false`"
}
