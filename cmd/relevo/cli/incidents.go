package cli

import (
	"fmt"

	"relevo.dev/relevo/agent/api"
)

// maxServiceLines limits the services that an incident lists. The most urgent come first.
const maxServiceLines = 12

// WorkloadColour returns the colour of a service's state.
func WorkloadColour(w api.WorkloadStatus) string {
	switch {
	case w.Alarming():
		return Red
	case w.State == api.WorkloadRunning && !w.LacksEarlierData:
		return Green
	case w.State == api.WorkloadStopped:
		return Faint
	}
	return Yellow
}

// workloadsDetail returns the "Services" line of `relevo status`, or "" if there is nothing to report.
func workloadsDetail(s *api.WorkloadSummary) string {
	switch {
	case s == nil:
	case s.Unknown != "":
		return "not known: " + s.Unknown
	case s.Total > 0:
		return fmt.Sprintf("%d of %d run, %d would survive their host: `relevo workloads`", s.Running, s.Total, s.Survives)
	}
	return ""
}

// showIncidents lists the problems of a status by incident: the leading problem, then the affected services and the
// related problems.
func showIncidents(p *Printer, s api.Status) {
	var leads []api.Problem
	incidents := map[string]api.Incident{}
	for _, incident := range s.Incidents() {
		leads = append(leads, incident.Problem)
		incidents[incident.Incident] = incident
	}
	for _, lead := range foldProblems(leads) {
		ShowProblems(p, []api.Problem{lead})
		incident := incidents[lead.Incident]
		for _, w := range incident.Workloads[:min(len(incident.Workloads), maxServiceLines)] {
			showDetail(p, "- ", Span{WorkloadColour(w), w.Line(p.Now)})
		}
		if more := len(incident.Workloads) - maxServiceLines; more > 0 {
			showDetail(p, "- ", Span{Text: fmt.Sprintf("and %d more: see `relevo workloads`", more)})
		}
		for _, related := range incident.Related {
			showDetail(p, "also: ", Span{Text: describeRelatedProblem(related)})
		}
	}
}

// describeRelatedProblem returns the line for a problem that follows from an incident. It has the problem's reason and
// advice only where the incident's other lines do not give them.
func describeRelatedProblem(related api.Problem) string {
	text := related.What
	appWaits := related.Code == api.CodeAppWaitsLost || related.Code == api.CodeAppWaitsRestore
	aboutCopy := related.Code == api.CodeAppCopy || related.Code == api.CodeAppFailover
	if appWaits || aboutCopy || related.Code == api.CodeDiskFailed {
		text += " (" + related.Why + ")" // No line of a service has this reason.
	}
	// The leading problem has the advice for the services.
	plainDataProblem := related.Code == api.CodeAppData && related.Case == "" && related.Remedies == ""
	needsOwnAdvice := aboutCopy || !related.FromReconciler() || plainDataProblem
	if needsOwnAdvice && related.Do != "" {
		text += ": " + related.Do
	}
	return text
}
