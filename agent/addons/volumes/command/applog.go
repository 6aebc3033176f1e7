package command

import (
	"fmt"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/cmd/relevo/cli"
)

func newAppLogCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "log NAME",
		Short: "Print the end of an application's log",
		Long: "Print the last 200 lines of each container of an application, 24 KiB in all. It needs an\n" +
			"admin, since logs may hold secrets. Exit code 3 means that a log could not be read.",
		Args: cobra.ExactArgs(1),
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		done, err := a.SendRequest(cmd.Context(), api.Order{Verb: api.VerbAppLog, To: args[0]})
		if err != nil {
			return err
		}
		if len(done.Logs) == 0 {
			return fmt.Errorf("%s has no container, and so no log: `relevo app` shows whether it runs", args[0])
		}
		for _, log := range done.Logs {
			fmt.Fprintf(a.Stdout, "==> %s <==\n", sanitize.Printable(log.Pod+"/"+log.Container))
			for _, line := range log.Lines {
				fmt.Fprintln(a.Stdout, sanitize.Printable(line))
			}
			if log.Error != "" {
				fmt.Fprintln(a.Stderr, "relevo: read the log:", sanitize.Printable(log.Error))
				a.Code = cli.ExitDegraded
			}
		}
		return nil
	}
	return cmd
}
