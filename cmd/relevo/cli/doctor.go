package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/status/doctor"
	"relevo.dev/relevo/agent/util/sanitize"
)

func newDoctorCommand(a *app) *cobra.Command {
	path := config.DefaultPath
	out := formatTable
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Find problems on this host that would disturb a failover",
		Long: "Find problems on this host that would disturb a failover. The agent inspects the control\n" +
			"plane anew, and tells whether this host could take over. The command checks the hardware\n" +
			"watchdog, the fence, the control plane's units, the names in the API's certificate, disk\n" +
			"space, clock, SD card and board. The other members check whether they reach this host's\n" +
			"ports, see it by mDNS, and have the same time, version and MTU. As root it also checks\n" +
			"whether another device uses the same addresses, and on the master whether CoreDNS would\n" +
			"outlive it.\n\n" +
			"Nothing is changed. Exit code 3 if something is wrong.",
		Args: cobra.NoArgs,
	}
	cmd.Flags().StringVar(&path, "config", path, "configuration `file`")
	cmd.Flags().VarP(&out, "output", "o", "table, json or yaml")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, err := config.LoadForPeople(path)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), 90*time.Second) // `k3s --version` may read its large binary from a slow card, several times
		defer cancel()
		var found []api.Finding
		c, err := a.client()
		if err != nil {
			found = []api.Finding{{Check: "agent", Result: api.FindingUnknown, What: err.Error(), Do: "correct --context, or leave it out to ask the agent of this host"}}
		} else {
			defer c.Close()
		}
		found = append(found, doctor.Examine(ctx, cfg, c)...)
		for _, f := range found {
			if f.Result == api.FindingWrong {
				a.code = exitDegraded
			}
		}
		return a.print(out, found, func(p *page) { showFindings(p, found) })
	}
	return cmd
}

func showFindings(p *page, found []api.Finding) {
	const indent = 29 // of What
	for _, f := range found {
		s := span{text: fmt.Sprintf("%-8s", f.Result)}
		switch f.Result {
		case api.FindingWrong:
			s.colour = red
		case api.FindingWarning:
			s.colour = bold
		}
		p.flow(0, indent, s, span{text: fmt.Sprintf("%-20s %s", f.Check, sanitize.Printable(f.What))})
		p.b.WriteByte('\n')
		if f.Do != "" {
			p.text("%*sdo: %s", indent, "", sanitize.Printable(f.Do))
		}
	}
}
