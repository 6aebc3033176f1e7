package cli

import (
	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/setup"
)

func newFirstbootCommand(a *App) *cobra.Command {
	var path string
	cmd := &cobra.Command{
		Use:   "firstboot",
		Short: "Configure a new host from the files on its boot partition",
		Long: "Configure a new host from the files on its boot partition. relevo.yaml becomes the\n" +
			"configuration, if there is none. With relevo-join.txt, which holds a token or an\n" +
			"invitation, the host joins its cluster; the file is then overwritten and deleted. The\n" +
			"result is written to relevo-join.log beside it, without secrets. systemd runs this\n" +
			"command at boot.\n\n" +
			"While no member answers it keeps trying. Exit code 65: the files have a mistake that\n" +
			"you need to correct.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !setup.NewFirstBoot(path, cmd.OutOrStdout()).Run(cmd.Context()) {
				a.Code = ExitData
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&path, "config", config.DefaultPath, "configuration `file`")
	return cmd
}
