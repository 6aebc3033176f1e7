package command

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// maxInlineWhy is the longest reason that the column STATE takes. Longer ones go below the table.
const maxInlineWhy = 32

// NewWorkloadsCommand returns `relevo workloads`.
func NewWorkloadsCommand(a *cli.App) *cobra.Command {
	cmd := cli.Question[api.Workloads]{
		Use:   "workloads",
		Short: "Show which services run, and which would survive their host",
		Long: "List all Deployments and StatefulSets: whether each runs, on which host, and what would happen\n" +
			"if that host failed now. Exit code 3 means that one is down through a host's failure or a move,\nor that no master answers.",
		Ask:  func(ctx context.Context, c *api.Client, _ []string) (api.Workloads, error) { return c.Workloads(ctx) },
		Show: func(p *cli.Page, v api.Workloads, _ []string) { showWorkloads(p, v) },
		Code: func(v api.Workloads) int {
			if v.Unknown != "" || slices.ContainsFunc(v.Workloads, api.WorkloadStatus.Alarming) {
				return cli.ExitDegraded
			}
			return cli.ExitOK
		},
	}.Command(a)
	cmd.AddCommand(cli.Order{
		Verb:  api.VerbAcceptLoss,
		Use:   "accept-loss",
		Short: "Keep the present data of all services that have started from a copy",
		Long: "Keep the present data of all applications and protected namespaces that have started from a\n" +
			"copy, and end the warnings about their missing writes. Nothing is deleted: each former host\nputs its newer data aside.",
	}.Command(a))
	return cmd
}

func showWorkloads(p *cli.Page, v api.Workloads) {
	if v.Unknown != "" {
		p.Line(cli.Span{Colour: cli.Red, Text: "Not known which services run: "}, cli.Span{Text: v.Unknown})
		return
	}
	if len(v.Workloads) == 0 {
		p.Text("The cluster has no Deployment and no StatefulSet.")
		return
	}
	var rows [][]cli.Span
	var notes []string
	subjects := map[string][]string{} // by note
	note := func(w api.WorkloadStatus, text string) {
		if subjects[text] == nil && text != "" {
			notes = append(notes, text)
		}
		subjects[text] = append(subjects[text], w.Title)
	}
	for _, w := range v.Workloads {
		state := w.StateText(p.Now)
		if w.Why != "" && len(w.Why) <= maxInlineWhy {
			state += ": " + w.Why
		} else {
			note(w, w.Why)
		}
		note(w, w.Do)
		forecast := cli.Span{Text: cli.Dash(w.Forecast.Text(p.Now))}
		if !w.Forecast.Survives() {
			forecast.Colour = cli.Yellow
		}
		hosts := cli.Dash(api.SomeOf(w.Hosts))
		if len(w.Hosts) > 2 {
			hosts = fmt.Sprintf("%d hosts", len(w.Hosts))
		}
		rows = append(rows, []cli.Span{{Colour: cli.Bold, Text: w.Title}, {Colour: cli.WorkloadColour(w), Text: state}, {Text: hosts}, forecast})
	}
	for _, w := range v.Workloads {
		for _, risk := range w.Forecast.Risks {
			note(w, "risk: "+risk)
		}
	}
	p.Table([]string{"NAME", "STATE", "HOST", "IF ITS HOST FAILS"}, rows)
	if v.Omitted > 0 {
		p.Text("(%d more)", v.Omitted)
	}
	if len(notes) > 0 {
		p.Line()
	}
	for _, text := range notes {
		p.Line(cli.Span{Colour: cli.Bold, Text: api.SomeOf(subjects[text]) + ": "}, cli.Span{Text: text})
	}
}
