package alert

import (
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
)

// The failure of a host begins with one message. It waits while the cluster is still helping itself, and then tells what needs a
// person, and how the services are.

const (
	downPrefix  = "down/"  // the services of a host that do not run
	movedPrefix = "moved/" // those that lack its last writes

	// settleTime is the longest wait for a recovery, from the first news of its cause.
	settleTime = 90 * time.Second
	// settleObservations is how many it takes to believe a change.
	settleObservations = 2
	// maxNamed is how many services are named one by one.
	maxNamed = 4
)

// knowsWorkloads reports whether the status tells how the services are.
func (o Observation) knowsWorkloads() bool {
	return o.Status.Workloads != nil && o.Status.Workloads.Unknown == ""
}

// isRecovering reports whether a master or a service is on its way back, so that a message would be outdated in a moment.
func (a analysis) isRecovering() bool {
	if outage := a.causes[outageKey]; outage != nil {
		return !slices.ContainsFunc(outage.problems, func(p api.Problem) bool { return !p.Code.Passes() && p.Case != api.CaseUndecided && isOutage(p) })
	}
	summary := a.Status.Workloads
	if summary == nil {
		return false
	}
	return summary.Unknown != "" && len(a.History.Changes) > 0 || // A new master has not looked yet.
		slices.ContainsFunc(summary.Affected, isReturning)
}

// awaitsRecovery reports whether news is held back. pending means that there is some.
func (w *Watcher) awaitsRecovery(a analysis, pending bool) bool {
	w.unsettled = max(0, w.unsettled-1)
	if a.isRecovering() {
		w.unsettled = settleObservations
	}
	if !pending {
		w.pendingSince = 0
	} else if w.pendingSince == 0 {
		w.pendingSince = a.Now
	}
	return w.unsettled > 0 && a.Now-w.pendingSince < settleTime
}

// incidentOf returns the cause that stands for the incident of a problem, or nil.
func (a analysis) incidentOf(p api.Problem) *cause {
	if p.Incident == "" || !p.FromReconciler() && !isOneOf(p, api.CodeKubeletDown, api.CodeNodeNotReady) {
		return nil
	}
	if p.Code == api.CodeAppMoved || p.Case == api.CaseAside {
		return a.causes[movedPrefix+p.Incident]
	}
	return a.causes[downPrefix+p.Incident]
}

// mayHideIncident reports whether the leading problem of an incident may persist although the observation lacks it.
func (a analysis) mayHideIncident(p api.Problem) bool {
	if !a.knowsWorkloads() {
		return true
	}
	if p.Code == api.CodeWorkloadsDown { // The owner may be moving the very service that was down.
		return a.Status.Workloads.Returning > 0
	}
	return p.Code == api.CodeWorkloadsMoved &&
		slices.ContainsFunc(a.Status.Workloads.Of(p.Values.Node), func(w api.WorkloadStatus) bool { return w.LacksWrites })
}

// disproves reports whether the list of services shows that a problem has ended, so that a new master needs no time to
// find it again.
func (a analysis) disproves(p api.Problem) bool {
	s := a.Status.Workloads
	return isOneOf(p, api.CodeAppDown, api.CodeAppWaits) && a.knowsWorkloads() && s.Total > 0 && s.Running == s.Total
}

// isMaskedByWorse reports whether a problem of an application may persist behind another: a status has only the worst of each.
func (a analysis) isMaskedByWorse(p api.Problem) bool {
	if p.Code == api.CodeAppFailover && a.Status.Workloads != nil {
		return !a.knowsWorkloads() || slices.Contains(a.Status.Workloads.NoFailover, p.Values.Name)
	}
	worstFirst := []api.Code{api.CodeAppStuck, api.CodeAppWaits, api.CodeAppData, api.CodeAppDown, api.CodeAppCopy, api.CodeAppFailover}
	worse := worstFirst[:max(0, slices.Index(worstFirst, codeFamily(p)))]
	return slices.ContainsFunc(a.Status.Problems, func(other api.Problem) bool {
		return other.Values.Name == p.Values.Name && other.Case != api.CaseAside && isOneOf(other, worse...)
	})
}

// runningText tells how many services run, or returns "" if there are none or that is not known.
func runningText(s *api.WorkloadSummary) string {
	switch {
	case s == nil || s.Total == 0:
		return ""
	case s.Running == s.Total:
		return "all services run"
	}
	return fmt.Sprintf("%d of %d services run", s.Running, s.Total)
}
