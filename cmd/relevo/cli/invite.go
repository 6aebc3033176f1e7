package cli

import (
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/agent/util/durable"
)

func newInviteCommand(a *App) *cobra.Command {
	var paths setup.Paths
	var output string
	var replace bool
	var flags departureFlags
	cmd := &cobra.Command{
		Use:   "invite NAME",
		Short: "Create an invitation for another host",
		Long: "Create an invitation, with which the host NAME can join without reaching a member, for\n" +
			"instance from an SD card image. It holds that host's key: keep it secret, and use `relevo\n" +
			"token create` if the host can reach a member. Only voters can invite.\n\n" +
			"A member's name is bound to its key. After --replace the members accept the new host under\n" +
			"that name, and refuse the old one.",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var agent setup.Agent
			replaced := ""
			if replace {
				replaced = args[0]
				c, err := a.Client()
				if err != nil {
					return err
				}
				defer c.Close()
				agent = setup.Agent{Client: c, By: a.Env("SUDO_USER")}
			}
			if err := a.prepareReplacement(cmd, replaced, flags); err != nil {
				return err
			}
			invitation, err := setup.Invite(cmd.Context(), paths, args[0], agent)
			if err != nil {
				return AsRoot(err)
			}
			if output == "-" {
				_, err = cmd.OutOrStdout().Write(invitation)
				return err
			}
			if err := durable.New(output, invitation, 0o600); err != nil {
				return AsRoot(fmt.Errorf("write the invitation: %w; choose another file with --output", err))
			}
			fmt.Fprintf(cmd.OutOrStdout(), "The invitation for %s is in %s. It is a secret. Copy it to %[1]s and run there:\n\n"+
				"  sudo relevo join %[3]s\n\nThen delete the file here.\n", args[0], output, filepath.Base(output))
			return nil
		},
	}
	cmd.Flags().BoolVar(&replace, "replace", false, "let the invited host replace the member NAME, which is dead or was removed")
	cmd.Flags().StringVarP(&output, "output", "o", "-", "`file` to write; - = standard output")
	flags.addOff(cmd)
	flags.addYes(cmd)
	addPathFlags(cmd, &paths, false)
	return cmd
}
