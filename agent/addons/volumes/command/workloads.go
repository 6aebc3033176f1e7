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
	cmd := cli.QueryCommand[api.Workloads]{
		Use:   "workloads",
		Short: "Show which services run, and which would survive their host",
		Long: "List all Deployments, StatefulSets and pods of operators: whether each runs, where, and what would happen\n" +
			"if that host failed now. Exit code 3 means that one is down through a host's failure or a move,\nor that no master answers.",
		Ask:  func(ctx context.Context, c *api.Client, _ []string) (api.Workloads, error) { return c.Workloads(ctx) },
		Show: func(p *cli.Printer, v api.Workloads, _ []string) { showWorkloads(p, v) },
		Degraded: func(v api.Workloads) bool {
			return v.Unknown != "" || slices.ContainsFunc(v.Workloads, api.WorkloadStatus.Alarming)
		},
	}.Command(a)
	cmd.AddCommand(newProtectCommand(a), newAcceptLossCommand(a))
	return cmd
}

func newAcceptLossCommand(a *cli.App) *cobra.Command {
	cmd := cli.ActionCommand{
		Verb:  api.VerbAcceptLoss,
		Use:   "accept-loss [NAME]",
		Node:  true,
		Short: "Keep the present data of all services that have started from a copy",
		Long: "Keep the present data of all applications and protected namespaces that have started from a\n" +
			"copy, and end the warnings about their missing writes. Nothing is deleted: each former host\nputs its newer data aside.\n\n" +
			"With a name, do that for one service; or let it go on without the earlier data of a claim that\nwas deleted and created again, or without the hostPath that it has on a lost or former host.",
	}.Command(a)
	cmd.Args = cobra.MaximumNArgs(1)
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return run(cmd, append(args, "")) }
	return cmd
}

// notes are the sentences below a table. Each is shown once, after the services that have it.
type notes struct {
	texts  []string
	titles map[string][]string // by text
}

func (n *notes) add(title, text string) {
	if text == "" || slices.Contains(n.titles[text], title) {
		return
	}
	if n.titles == nil {
		n.titles = map[string][]string{}
	}
	if n.titles[text] == nil {
		n.texts = append(n.texts, text)
	}
	n.titles[text] = append(n.titles[text], title)
}

func (n *notes) show(p *cli.Printer) {
	if len(n.texts) > 0 {
		p.Line()
	}
	for _, text := range n.texts {
		p.Line(cli.Span{Colour: cli.Bold, Text: api.SomeOf(n.titles[text]) + ": "}, cli.Span{Text: text})
	}
}

// addPrecautions adds how the services could be made to survive.
func (n *notes) addPrecautions(all []api.WorkloadStatus) {
	for _, w := range all {
		if w.Protectable {
			n.add(w.Title, api.ProtectCommand("--all")+" shows what relevo can do, and asks")
		}
	}
	for _, w := range all {
		if w.Edit == nil || w.Forecast.Survives() {
			continue
		}
		n.add(w.Title, w.Edit.Text)
	}
}

func showWorkloads(p *cli.Printer, v api.Workloads) {
	if v.Unknown != "" {
		p.Line(cli.Span{Colour: cli.Red, Text: "Not known which services run: "}, cli.Span{Text: v.Unknown})
		return
	}
	p.WarnOfAge(v.AsOf)
	if len(v.Workloads) == 0 {
		p.Text("The cluster has no Deployment and no StatefulSet.")
		return
	}
	var rows [][]cli.Span
	var below notes
	for _, w := range v.Workloads {
		state := w.StateText(p.Now)
		if w.Why != "" && len(w.Why) <= maxInlineWhy {
			state += ": " + w.Why
		} else {
			below.add(w.Title, w.Why)
		}
		below.add(w.Title, w.Do)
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
	if !slices.ContainsFunc(v.Workloads, api.WorkloadStatus.Alarming) { // They would bury the advice for an incident.
		below.addPrecautions(v.Workloads)
	}
	for _, w := range v.Workloads {
		for _, risk := range w.Forecast.Risks {
			below.add(w.Title, "risk: "+risk)
		}
	}
	p.Table([]string{"NAME", "STATE", "HOST", "IF ITS HOST FAILS"}, rows)
	if v.Omitted > 0 {
		p.Text("(%d more)", v.Omitted)
	}
	below.show(p)
}
