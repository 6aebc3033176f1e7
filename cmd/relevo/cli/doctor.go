package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/status/doctor"
	"relevo.dev/relevo/agent/util/sanitize"
)

// doctorTimeout is long because `k3s --version` may read its large binary from a slow SD card, several times.
const doctorTimeout = 90 * time.Second

func newDoctorCommand(a *App) *cobra.Command {
	path := config.DefaultPath
	format := FormatTable
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check this host for problems that would affect a failover",
		Long: "Check this host for problems that would affect a failover: readiness to take over,\n" +
			"hardware watchdog, fencing, control-plane units, the API certificate's SANs, disk space,\n" +
			"clock, SD card and board. The other members check that they reach its ports, see it by\n" +
			"mDNS, and have the same time, version and MTU. As root it also looks for address conflicts\n" +
			"and, on the master, whether CoreDNS would survive a failover.\n\n" +
			"Nothing is changed. Exit code 3 if something is wrong, or if the checks take over 90 s.",
		Args: cobra.NoArgs,
	}
	cmd.Flags().StringVar(&path, "config", path, "configuration `file`")
	cmd.Flags().VarP(&format, "output", "o", "table, json or yaml")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, err := config.LoadForPeople(path)
		if a.Context != "" && errors.Is(err, fs.ErrNotExist) {
			return errors.New("doctor checks the host on which it runs, and this one is no member: run `sudo relevo doctor` on a member")
		}
		if err != nil {
			return AsRoot(err)
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), doctorTimeout)
		defer cancel()
		var known []api.Finding
		c := a.Client()
		if err := c.Err; err != nil {
			known = []api.Finding{{Check: "agent", Result: api.FindingUnknown, What: err.Error(),
				Do: "correct --context, or leave it out to ask the agent of this host"}}
			c = nil
		}
		return a.printFindings(format, slices.Values(known), doctor.Findings(ctx, cfg, c))
	}
	return cmd
}

// printFindings prints each finding as it arrives, or all as one document at the end, and sets the exit code.
func (a *App) printFindings(format Format, sources ...iter.Seq[api.Finding]) error {
	var all []api.Finding
	for _, findings := range sources {
		for f := range findings {
			all = append(all, f)
			if f.Result == api.FindingWrong {
				a.Code = ExitDegraded
			}
			if format != FormatTable {
				continue
			}
			if err := a.Print(format, nil, func(p *Printer) { showFindings(p, []api.Finding{f}) }); err != nil {
				return err
			}
		}
	}
	return a.Print(format, all, func(*Printer) {})
}

// showFindings writes each finding as a line with its result, check and text, and its advice on the next line.
func showFindings(p *Printer, findings []api.Finding) {
	const indent = 29 // the width of the columns for the result and the check
	for _, f := range findings {
		result := Span{Text: fmt.Sprintf("%-8s", f.Result)}
		switch f.Result {
		case api.FindingWrong:
			result.Colour = Red
		case api.FindingWarning:
			result.Colour = Bold
		}
		p.writeWrapped(0, indent, result, Span{Text: fmt.Sprintf("%-20s %s", f.Check, sanitize.Printable(f.What))})
		p.buf.WriteByte('\n')
		if f.Do != "" {
			p.Text("%*sdo: %s", indent, "", sanitize.Printable(f.Do))
		}
	}
}
