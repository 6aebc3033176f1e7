package command

import (
	"slices"

	"github.com/spf13/cobra"

	vipplan "relevo.dev/relevo/agent/addons/maintenance/renumber/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// NewVIPCommand returns `relevo vip`.
func NewVIPCommand(a *cli.App) *cobra.Command {
	set := &cobra.Command{Use: "set ADDRESS", Short: "Move the cluster to another virtual IP, also in another subnet", Args: cobra.ExactArgs(1),
		Long: "Write the address into the settings of relevo, k3s and the kubelets on all members, correct a\n" +
			"node-ip that the host has lost, and restart what reads them. The API is down while the control\n" +
			"plane restarts. The plan lists the files, and what is left for you to do.\n" +
			"\n" +
			"Before a change of the network, the command only stores the address, and the cluster moves by\n" +
			"itself afterwards. Run it again after an interruption, or for a host that was off."}
	j := newJobCommand(a, set)
	j.show = showMove
	set.RunE = a.Changing(set, func(cmd *cobra.Command, args []string) (cli.Result, error) {
		return j.run(cmd, api.Order{Verb: api.VerbVIPSet, To: args[0]})
	})
	group := &cobra.Command{Use: "vip", Short: "Change the virtual IP"}
	group.AddCommand(set, newJobStatusCommand(a, "vip", "change of the virtual IP"), newJobStopCommand(a, "change of the virtual IP"))
	return group
}

func showMove(p *cli.Printer, job *api.Job) {
	p.Line(cli.Span{Colour: cli.Bold, Text: "Virtual IP " + job.VIP})
	p.Line()
	var rows [][]cli.Span
	for _, b := range job.Boards {
		for _, file := range b.Files {
			rows = append(rows, []cli.Span{{Colour: cli.Bold, Text: b.Node}, {Text: string(b.Role)}, {Text: file}})
		}
	}
	if len(rows) > 0 && len(job.Obstacles) == 0 {
		p.Table([]string{"HOST", "ROLE", "FILE TO CHANGE"}, rows)
		p.Line()
	}
	for _, b := range job.Boards {
		if b.Role == api.RoleMaster && slices.ContainsFunc(job.StepsOf(b.Node), func(s api.JobStep) bool { return s.Name == vipplan.Restart }) {
			p.Text("The API is down while the control plane on %s restarts. Pods keep running.", b.Node)
		}
	}
	showRemarks(p, job)
}
