package status

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// An incident is all that follows from the failure of one host, if that concerns services. Its problems keep their
// codes, and are marked with the host. A problem about the services is put before them, and stands for all on a screen.

// maxAdvice is the number of different steps that an incident advises.
const maxAdvice = 3

// hostEffects lists the kinds of problem that belong to the incident of the host which they name.
var hostEffects = []api.Code{
	api.CodeBoardLost, api.CodeBoardSilent, api.CodeDiskFailed, api.CodeVotersAway, api.CodeNoFailoverSwitchOn, api.CodeNoFailoverVoters,
	api.CodeNoFailoverDisk, api.CodeKubeletDown, api.CodeNodeNotReady, api.CodeAppWaits, api.CodeAppMoved, api.CodeAppCopy, api.CodeAppFailover,
	api.CodeAppStuck, api.CodeWorkloadsDownWait,
}

// groupIncidents adds the leading problems of each incident, and marks those that belong to it.
func groupIncidents(all problemList, s api.Status) problemList {
	var heads problemList
	all = append(all, interruptionProblems(s.Workloads)...)
	for _, host := range incidentHosts(all, s.Workloads) {
		workloads := s.Workloads.Of(host)
		var losses []api.Problem
		for i, p := range all {
			if p.Incident == "" && belongsTo(p, host, workloads, s) {
				all[i].Incident = host
			}
			if awaitsAcceptance(p) && p.Values.Node == host {
				losses = append(losses, p)
			}
		}
		if down := slices.DeleteFunc(workloads, func(w api.WorkloadStatus) bool { return !w.Alarming() }); len(down) > 0 {
			heads = append(heads, downProblem(host, withRecordAdvice(down, all)))
		}
		if len(losses) > 0 {
			heads = append(heads, lossProblem(host, losses))
		}
	}
	groupSuspended(all, s.Node)
	keepNodesOfRemovedHosts(all, s.Workloads)
	return append(heads, all...)
}

// interruptionProblems returns a warning for each host whose services are down for planned work, or while it starts.
// If that takes too long, they have an incident instead.
func interruptionProblems(summary *api.WorkloadSummary) (out problemList) {
	if summary == nil {
		return nil
	}
	byHost := map[string][]api.WorkloadStatus{}
	for _, w := range summary.Interrupted {
		host := strings.Join(w.Hosts, ", ")
		byHost[host] = append(byHost[host], w)
	}
	for _, host := range limited(slices.Sorted(maps.Keys(byHost))) {
		var names []string
		for _, w := range byHost[host] {
			names = append(names, w.Title)
		}
		first := byHost[host][0]
		what := first.Title + " is " + string(first.State) + " for now"
		why := first.Why
		if len(names) > 1 {
			what = fmt.Sprintf("%d services are down for now: %s", len(names), api.SomeOf(names))
			why = first.Title + ": " + why
		}
		out.warn(api.CodeWorkloadsDownWait, about{Node: host, Name: api.SomeOf(names)}, what, why, "wait: `relevo workloads --watch` shows how far it is")
		if first.Cause == api.CauseCordoned {
			p := &out[len(out)-1]
			p.Case = api.CaseCordoned
			p.Values.Other = first.Values.Node
			p.Do = "`kubectl uncordon " + first.Values.Node + "` when your work on that host is done"
		}
	}
	return out
}

// withRecordAdvice gives a service without advice that of its volume, so that "wait" is said only if neither has any.
func withRecordAdvice(down []api.WorkloadStatus, all problemList) []api.WorkloadStatus {
	for i, w := range down {
		for _, p := range all {
			keepsDown := p.Remedies != "" || (p.Code == api.CodeAppData && !awaitsAcceptance(p))
			if keepsDown && p.Values.Name == w.App && down[i].Do == "" {
				down[i].Do = p.Do
				down[i].Remedies = p.Remedies
			}
		}
	}
	return down
}

// keepNodesOfRemovedHosts advises against deleting a Node whose services are down. Without its Node, a service that
// has no record could no longer be traced to the host.
func keepNodesOfRemovedHosts(all problemList, summary *api.WorkloadSummary) {
	if summary == nil {
		return
	}
	for i, p := range all {
		if p.Code == api.CodeNodeNotReady && p.Values.Node == "" && slices.ContainsFunc(summary.Of(p.Values.Name), api.WorkloadStatus.Alarming) {
			all[i].Do = "keep the Node until its services are back"
			all[i].Incident = p.Values.Name
		}
	}
}

// awaitsAcceptance reports whether a problem ends with [api.VerbAcceptLoss].
func awaitsAcceptance(p api.Problem) bool {
	return p.Code == api.CodeAppMoved || (p.Code == api.CodeAppData && p.Case == api.CaseAside)
}

// incidentHosts returns the hosts that have an incident. Without a summary of the services there is none.
func incidentHosts(all problemList, summary *api.WorkloadSummary) (hosts []string) {
	if summary == nil {
		return nil
	}
	for _, w := range summary.Affected {
		if w.Alarming() {
			hosts = append(hosts, w.Incident)
		}
	}
	for _, p := range all {
		// The services of a host that was shut down raise no alarm at first, but their volumes wait.
		if awaitsAcceptance(p) || isKind(p, []api.Code{api.CodeAppWaits}) {
			hosts = append(hosts, p.Values.Node)
		}
	}
	slices.Sort(hosts)
	return limited(slices.Compact(hosts))
}

// belongsTo reports whether a problem follows from the failure of a host, which has affected some workloads.
func belongsTo(p api.Problem, host string, workloads []api.WorkloadStatus, s api.Status) bool {
	switch {
	case p.Case == api.CaseCordoned: // It needs a step of its own, which the incident would hide.
		return false
	case p.Values.Node == host && (isKind(p, hostEffects) || awaitsAcceptance(p)):
		return true
	case p.Code == api.CodeWritesUnprotected:
		return len(s.Standbys) == 0
	case p.Code == api.CodeAppData && p.Values.Node != host: // That is damage on its new host.
		return false
	}
	return p.FromReconciler() && slices.ContainsFunc(workloads, func(w api.WorkloadStatus) bool {
		return w.Alarming() && w.App != "" && (w.App == p.Values.Name || (p.Code == api.CodeVolumeExposed && w.Namespace == p.Values.Name))
	})
}

func downProblem(host string, down []api.WorkloadStatus) api.Problem {
	var names []string
	state := "down"
	tie := "ran on"
	for _, w := range down {
		names = append(names, w.Title)
		if w.State == api.WorkloadImpaired {
			state = "down or impaired"
			if w.DataOn == "" && !slices.Contains(w.Hosts, host) { // The host only has its network storage.
				tie = "relied on"
			}
		}
	}
	advice := mergeAdvice(down)
	p := api.Problem{
		Severity: api.Critical,
		Code:     api.CodeWorkloadsDown,
		Values:   about{Node: host, Name: api.SomeOf(names)},
		Incident: host,
		Remedies: hostRemedies(down),
		What:     fmt.Sprintf("%d services that %s %s are %s", len(down), tie, host, state),
		Do:       cmp.Or(strings.Join(advice, ". Also: "), "wait: relevo is bringing them back, and `relevo workloads --watch` shows how far it is"),
	}
	if len(down) == 1 {
		p.What = names[0] + ", which " + tie + " " + host + ", is " + string(down[0].State)
	}
	if len(advice) == 0 {
		p.Case = api.CaseRecovering
	}
	return p
}

// hostRemedies returns the remedies that act on the host of some services, each once. The services have the others.
func hostRemedies(down []api.WorkloadStatus) api.Remedies {
	var all []api.Remedy
	// The service with the most remedies has them in the order of their safety.
	for _, w := range slices.SortedStableFunc(slices.Values(down), func(a, b api.WorkloadStatus) int { return len(b.Remedies.List()) - len(a.Remedies.List()) }) {
		for _, remedy := range w.Remedies.List() {
			if remedy.ActsOnHost() && !slices.Contains(all, remedy) {
				all = append(all, remedy)
			}
		}
	}
	return api.JoinRemedies(all)
}

// mergeAdvice returns the advice for the services of one host. It names each way once, such as the repair of the host,
// and begins with the service that has the most ways.
func mergeAdvice(down []api.WorkloadStatus) (advice []string) {
	var said []string
	for _, w := range slices.SortedStableFunc(slices.Values(down), func(a, b api.WorkloadStatus) int { return len(b.Ways) - len(a.Ways) }) {
		ways := slices.Clone(w.Ways)
		if len(ways) == 0 && w.Do != "" {
			ways = []string{w.Do}
		}
		ways = slices.DeleteFunc(ways, func(way string) bool { return slices.Contains(said, way) })
		if len(ways) > 0 {
			said = append(said, ways...)
			advice = append(advice, api.JoinWays(ways))
		}
	}
	if len(advice) > maxAdvice {
		advice = append(advice[:maxAdvice], "`relevo workloads` has the rest")
	}
	return advice
}

func lossProblem(host string, losses []api.Problem) api.Problem {
	var names []string
	for _, p := range losses {
		names = append(names, api.AppTitle(p.Values.Name))
	}
	p := api.Problem{
		Severity: api.Warning,
		Code:     api.CodeWorkloadsMoved,
		Values:   about{Node: host, Name: api.SomeOf(names)},
		Incident: host,
		What:     "the last writes on " + host + " are missing in " + api.SomeOf(names),
		Do:       "`sudo relevo workloads accept-loss` keeps the present data of all; `relevo volume` and `relevo app` tell for each what it lacks, and their `restore NAME --dry-run` lists the data to go back to",
	}
	if len(losses) == 1 {
		p.Why = losses[0].Why
		p.Do = losses[0].Do
	}
	return p
}

// groupSuspended makes one incident of the volumes that a host has suspended, and of the isolation that causes it.
func groupSuspended(all problemList, self string) {
	suspendsHere := false
	for i, p := range all {
		if p.Code == api.CodePodsSuspended {
			all[i].Incident = p.Values.Node
			suspendsHere = suspendsHere || p.Values.Node == self
		}
	}
	for i, p := range all {
		if suspendsHere && isKind(p, []api.Code{api.CodeNoQuorum, api.CodeNoNetwork}) {
			all[i].Incident = self
		}
	}
}
