package status

import (
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

// maxReported limits the problems in one summary. It allows two for each protected service.
const maxReported = 2 * sanitize.MaxItems

// reportable returns the problems that a summary has room for. Those of services come last, so that their number
// displaces no other.
func reportable(all []api.Problem) []api.Problem {
	var ofHost, ofServices []api.Problem
	for _, p := range all {
		if p.FromReconciler() {
			ofServices = append(ofServices, p)
		} else {
			ofHost = append(ofHost, p)
		}
	}
	return append(ofHost, ofServices...)[:min(len(all), maxReported)]
}

// problemsForGuest returns the problems of services, updates and backups. The others may quote this host's configuration.
func (s Summary) problemsForGuest() []api.Problem {
	shown := slices.DeleteFunc(s.Problems, func(p api.Problem) bool { return !p.FromReconciler() && p.Code != api.CodeUpdateHalf })
	if s.Backup != nil {
		shown = append(shown, s.Backup.Problems...)
	}
	return shown
}

// jobRuns reports whether a member leads a deployment or an update.
func (in observations) jobRuns() bool {
	return slices.ContainsFunc(in.answered(), func(node string) bool { return in.answers[node].Leads })
}

// reportedProblems returns what the agents and their features report, that of this host first.
func (in observations) reportedProblems() []api.Problem {
	var out []api.Problem
	for _, p := range in.ownProblems {
		if in.shows(in.own.Node, p, out) {
			out = append(out, p)
		}
	}
	for _, node := range in.answered() {
		if node == in.own.Node {
			continue
		}
		limit := len(out) + maxProblems
		for _, p := range in.answers[node].Problems {
			// Only the master is heard on services, and each of them may have a problem.
			if (len(out) < limit || p.FromReconciler()) && in.shows(node, p, out) {
				out = append(out, attributed(node, p))
			}
		}
	}
	return out
}

// shows reports whether a problem from node belongs in a status that already has listed.
func (in observations) shows(node string, p api.Problem, listed []api.Problem) bool {
	local := node == in.own.Node
	switch p.Code {
	case api.CodeCAWaits, api.CodeUnrestricted, api.CodeKeyExposed, api.CodeServiceMistake, api.CodeDomainSilent: // every member derives these from shared state
		return local
	case api.CodePoweringOff: // every member is told
		return local
	case api.CodeLeft, api.CodeVoteSuspended: // the others report the effect on the quorum
		return local
	case api.CodeNeighbourVIP, api.CodeNeighbourName: // several members see the same neighbour
		return local || !slices.ContainsFunc(listed, func(o api.Problem) bool { return o.Code == p.Code && o.Values == p.Values })
	case api.CodeDeployHalf, api.CodeUndoHalf:
		return local || !in.jobRuns()
	case api.CodeVIPDeferred, api.CodeVIPHalf: // several members have the same marker
		return !in.jobRuns() && !slices.ContainsFunc(listed, func(o api.Problem) bool { return o.Code == p.Code })
	case api.CodeUpdateHalf:
		return !in.jobRuns()
	}
	return !p.FromReconciler() || node == in.view.Holder
}

// namesSender has the codes whose sentence names the reporting member, although Values.Node is empty.
var namesSender = []api.Code{api.CodeDeployHalf, api.CodeUndoHalf}

// attributed names the member that a problem comes from. One member's word never makes the cluster critical.
func attributed(node string, p api.Problem) api.Problem {
	p.Severity = api.Warning
	p.Incident = ""
	if p.FromReconciler() {
		return p
	}
	p.Host = node
	if p.Values.Node == node || slices.Contains(namesSender, p.Code) { // its sentence names the member
		return p
	}
	p.What = node + ": " + p.What
	if p.Do != "" {
		p.Do = "on " + node + ": " + p.Do
	}
	return p
}
