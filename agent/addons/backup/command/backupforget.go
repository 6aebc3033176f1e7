package command

import (
	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
)

func newBackupForgetCommand(a *cli.App) *cobra.Command {
	return cli.ActionCommand{
		Verb:  api.VerbBackupForget,
		Use:   "forget",
		Short: "Stop expecting backups from a host that no longer writes them",
		Long: "End the warning that backups have stopped, when their host is gone or has lost its settings\n" +
			"and you want no others. No file is deleted. If the host returns with its schedule, its\n" +
			"backups are expected again.",
	}.Command(a)
}
