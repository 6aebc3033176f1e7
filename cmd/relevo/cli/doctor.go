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

func newDoctorCommand(a *App) *cobra.Command {
	path := config.DefaultPath
	out := FormatTable
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check this host for problems that would affect a failover",
		Long: "Check this host for problems that would affect a failover: readiness to take over,\n" +
			"hardware watchdog, fencing, control-plane units, the API certificate's SANs, disk space,\n" +
			"clock, SD card and board. The other members check that they reach its ports, see it by\n" +
			"mDNS, and have the same time, version and MTU. As root it also looks for address conflicts\n" +
			"and, on the master, whether CoreDNS would survive a failover.\n\n" +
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
		c, err := a.Client()
		if err != nil {
			found = []api.Finding{{Check: "agent", Result: api.FindingUnknown, What: err.Error(), Do: "correct --context, or leave it out to ask the agent of this host"}}
		} else {
			defer c.Close()
		}
		found = append(found, doctor.Examine(ctx, cfg, c)...)
		for _, f := range found {
			if f.Result == api.FindingWrong {
				a.Code = ExitDegraded
			}
		}
		return a.Print(out, found, func(p *Printer) { showFindings(p, found) })
	}
	return cmd
}

func showFindings(p *Printer, found []api.Finding) {
	const indent = 29 // of What
	for _, f := range found {
		s := Span{Text: fmt.Sprintf("%-8s", f.Result)}
		switch f.Result {
		case api.FindingWrong:
			s.Colour = Red
		case api.FindingWarning:
			s.Colour = Bold
		}
		p.flow(0, indent, s, Span{Text: fmt.Sprintf("%-20s %s", f.Check, sanitize.Printable(f.What))})
		p.b.WriteByte('\n')
		if f.Do != "" {
			p.Text("%*sdo: %s", indent, "", sanitize.Printable(f.Do))
		}
	}
}
