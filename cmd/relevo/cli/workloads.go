package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
)

// maxInlineWhy is the longest reason that the column STATE takes. Longer ones go below the table.
const maxInlineWhy = 32

func newWorkloadsCommand(a *app) *cobra.Command {
	cmd := question[api.Workloads]{
		use:   "workloads",
		short: "Show which services run, and which would survive their host",
		long: "List all Deployments and StatefulSets: whether each runs, on which host, and what would happen\n" +
			"if that host failed now. Exit code 3 means that one is down through a host's failure or a move,\nor that no master answers.",
		ask:  func(ctx context.Context, c *api.Client, _ []string) (api.Workloads, error) { return c.Workloads(ctx) },
		show: func(p *page, v api.Workloads, _ []string) { showWorkloads(p, v) },
		code: func(v api.Workloads) int {
			if v.Unknown != "" || slices.ContainsFunc(v.Workloads, api.WorkloadStatus.Alarming) {
				return exitDegraded
			}
			return exitOK
		},
	}.command(a)
	cmd.AddCommand(order{
		verb:  api.VerbAcceptLoss,
		use:   "accept-loss",
		short: "Keep the present data of all services that have started from a copy",
		long: "Keep the present data of all applications and protected namespaces that have started from a\n" +
			"copy, and end the warnings about their missing writes. Nothing is deleted: each former host\nputs its newer data aside.",
	}.command(a))
	return cmd
}

func workloadColour(w api.WorkloadStatus) string {
	switch {
	case w.Alarming():
		return red
	case w.State == api.WorkloadRunning:
		return green
	case w.State == api.WorkloadStopped:
		return faint
	}
	return yellow
}

func showWorkloads(p *page, v api.Workloads) {
	if v.Unknown != "" {
		p.line(span{red, "Not known which services run: "}, span{text: v.Unknown})
		return
	}
	if len(v.Workloads) == 0 {
		p.text("The cluster has no Deployment and no StatefulSet.")
		return
	}
	var rows [][]span
	var notes []string
	subjects := map[string][]string{} // by note
	note := func(w api.WorkloadStatus, text string) {
		if subjects[text] == nil && text != "" {
			notes = append(notes, text)
		}
		subjects[text] = append(subjects[text], w.Title)
	}
	for _, w := range v.Workloads {
		state := w.StateText(p.now)
		if w.Why != "" && len(w.Why) <= maxInlineWhy {
			state += ": " + w.Why
		} else {
			note(w, w.Why)
		}
		note(w, w.Do)
		forecast := span{text: dash(w.Forecast.Text(p.now))}
		if !w.Forecast.Survives() {
			forecast.colour = yellow
		}
		hosts := dash(api.SomeOf(w.Hosts))
		if len(w.Hosts) > 2 {
			hosts = fmt.Sprintf("%d hosts", len(w.Hosts))
		}
		rows = append(rows, []span{{bold, w.Title}, {workloadColour(w), state}, {text: hosts}, forecast})
	}
	for _, w := range v.Workloads {
		for _, risk := range w.Forecast.Risks {
			note(w, "risk: "+risk)
		}
	}
	p.table([]string{"NAME", "STATE", "HOST", "IF ITS HOST FAILS"}, rows)
	if v.Omitted > 0 {
		p.text("(%d more)", v.Omitted)
	}
	if len(notes) > 0 {
		p.line()
	}
	for _, text := range notes {
		p.line(span{bold, api.SomeOf(subjects[text]) + ": "}, span{text: text})
	}
}

// workloadsDetail returns the line of `relevo status`, or "" if there is nothing to say.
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

// showIncidents lists the problems of a status. Each incident is one, with its services and its other effects.
func showIncidents(p *page, s api.Status) {
	var leads []api.Problem
	incidents := map[string]api.Incident{}
	for _, incident := range s.Incidents() {
		leads = append(leads, incident.Problem)
		incidents[incident.Incident] = incident
	}
	for _, lead := range foldProblems(leads) {
		showProblems(p, []api.Problem{lead})
		incident := incidents[lead.Incident]
		for _, w := range incident.Workloads {
			showDetail(p, "- ", span{workloadColour(w), w.Line(p.now)})
		}
		for _, related := range incident.Related {
			text := related.What
			waits := related.Code == api.CodeAppWaitsLost || related.Code == api.CodeAppWaitsRestore
			aboutCopy := related.Code == api.CodeAppCopy || related.Code == api.CodeAppFailover
			if waits || aboutCopy || related.Code == api.CodeDiskFailed {
				text += " (" + related.Why + ")" // No line of a service has this reason.
			}
			if (aboutCopy || !related.FromReconciler()) && related.Do != "" { // The lead has the advice for the services.
				text += ": " + related.Do
			}
			showDetail(p, "also: ", span{text: text})
		}
	}
}
