package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

func newExplainCommand(a *App) *cobra.Command {
	var term uint64
	cmd := QueryCommand[api.Explanation]{
		Use:   "explain",
		Short: "Explain the last change of master, and what would happen if the master failed",
		Long: "Explain why the master of a term became the master, what would happen if it failed now,\n" +
			"what that decision is based on, and how each member sees the cluster.",
		Ask: func(ctx context.Context, c *api.Client, _ []string) (api.Explanation, error) {
			return c.Explain(ctx, term)
		},
		Show: func(p *Printer, e api.Explanation, _ []string) { showExplanation(p, e) },
	}.Command(a)
	cmd.Flags().Uint64Var(&term, "term", 0, "`number` of the term (default: the current one)")
	return cmd
}

// showExplanation writes the last change of master, the arbiter's forecast, the timeline and each member's view.
func showExplanation(p *Printer, e api.Explanation) {
	switch {
	case e.Change != nil:
		showHistory(p, api.History{Changes: []api.Change{*e.Change}})
	case e.Arbiter == "":
		p.Text("No change of master is known here without an arbiter.")
	default:
		p.Text(noMasterYet)
	}
	p.Line()
	showForecast(p, e)
	p.Line()
	showTimeline(p, e)
	showMemberViews(p, e)
}

// showForecast writes which standby the arbiter promotes, or would promote if the master failed, and its reasons.
func showForecast(p *Printer, e api.Explanation) {
	switch {
	case e.Arbiter == "":
		p.Text("No arbiter is known: no standby is promoted, and a master that reaches no arbiter stops its control plane.")
	case e.Over && e.Possible:
		p.Text("The arbiter, %s, says: the term has ended, and %s is being promoted.", e.Arbiter, e.To)
	case e.Over:
		p.Text("The arbiter, %s, says: the term has ended, and no standby is promoted", e.Arbiter)
	case e.Possible:
		p.Text("The arbiter, %s, says: if the master failed now, %s would be promoted in %s.", e.Arbiter, e.To, formatSeconds(e.Wait))
	default:
		p.Text("The arbiter, %s, says: if the master failed now, no standby would be promoted", e.Arbiter)
	}
	if !e.Possible {
		reasons := e.ClusterWhy // the notes below repeat the others
		if len(reasons) == 0 {
			reasons = e.Why
		}
		for _, why := range reasons {
			p.Text("  because %s", why)
		}
	}
	for _, n := range append(slices.Clone(e.Holder), e.Notes...) {
		p.Text("  - %s", n)
	}
}

// showMemberViews writes a table of how each member sees the cluster, and names those that did not answer.
func showMemberViews(p *Printer, e api.Explanation) {
	var rows [][]Span
	for _, view := range e.Views {
		leaseLeft := "-"
		if view.LeaseRemaining != nil {
			leaseLeft = formatSeconds(*view.LeaseRemaining)
		}
		rows = append(rows, []Span{{Text: view.Node}, {Text: fmt.Sprint(view.Term)}, {Text: Dash(strings.TrimPrefix(view.Phase, "none"))},
			{Text: Dash(view.Arbiter)}, {Text: leaseLeft}, {Text: Dash(view.Copy)}})
	}
	p.Table([]string{"MEMBER", "TERM", "PHASE", "ITS ARBITER", "LEASE LEFT", "ITS REPLICA"}, rows)
	for _, f := range e.Failed {
		p.Text("no answer from %s", f)
	}
}

// showTimeline lists what the members saw. Times are relative to the moment when the first of them
// learned of the new term.
func showTimeline(p *Printer, e api.Explanation) {
	if len(e.Timeline) == 0 {
		return
	}
	if e.Knew.IsZero() {
		p.Text("What the members saw:")
	} else {
		p.Text("What the members saw, in seconds before or after the first of them learned of term %d:", e.Term)
	}
	for _, event := range e.Timeline {
		at := event.At.Local().Format("15:04:05.000")
		if !e.Knew.IsZero() {
			at += fmt.Sprintf(" %+9.3fs", event.At.Sub(e.Knew).Seconds())
		}
		p.Text("  %s  %-10s %s", at, sanitize.Printable(event.Node), sanitize.Printable(event.Text))
	}
	p.Line()
}
