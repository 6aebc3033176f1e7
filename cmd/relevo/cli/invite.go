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
	output := "-"
	var replace, server bool
	var flags departureFlags
	cmd := &cobra.Command{
		Use:   "invite NAME",
		Short: "Create an invitation for another host",
		Long: "Create an invitation, with which the host NAME can join without reaching a member, for\n" +
			"instance from an SD card image. It holds that host's key: keep it secret, and use `relevo\n" +
			"token create` if the host can reach a member. Only servers can invite.\n\n" +
			"A member's name is bound to its key. After --replace the members accept the new host under\n" +
			"that name, and refuse the old one.",
		Args: cobra.ExactArgs(1),
	}
	cmd.Flags().VarP(fileOrFormat{&output, &a.format}, "output", "o", "`file` to write, or json or yaml; - = standard output")
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (Result, error) {
		var agent setup.Agent
		replaced := ""
		if replace {
			replaced = args[0]
			agent = setup.Agent{Client: a.Client(), By: a.Env("SUDO_USER")}
		}
		if err := a.prepareReplacement(cmd, replaced, flags); err != nil {
			return Result{}, err
		}
		invitation, err := setup.Invite(cmd.Context(), paths, args[0], server, agent)
		if err != nil {
			return Result{}, AsRoot(err)
		}
		result := Result{Changed: true, Details: map[string]string{"invitation": string(invitation)}}
		if a.ForScript() {
			return result, nil
		}
		if output == "-" {
			_, err = cmd.OutOrStdout().Write(invitation)
			return result, err
		}
		if err := durable.New(output, invitation, 0o600); err != nil {
			return Result{}, AsRoot(fmt.Errorf("write the invitation: %w; choose another file with --output", err))
		}
		fmt.Fprintf(cmd.OutOrStdout(), "The invitation for %s is in %s. It is a secret. Copy it to %[1]s and run there:\n\n"+
			"  sudo relevo join %[3]s\n\nThen delete the file here.\n", args[0], output, filepath.Base(output))
		return result, nil
	})
	cmd.Flags().BoolVar(&replace, "replace", false, "let the invited host replace the member NAME, which is dead or was removed")
	cmd.Flags().BoolVar(&server, "server", false, "the invited host is a server: it gets all keys, and may be a candidate")
	flags.addOff(cmd)
	flags.addYes(cmd)
	addPathFlags(cmd, &paths, false)
	return cmd
}

// fileOrFormat is the value of --output of `relevo invite`: json, yaml, or the name of a file.
type fileOrFormat struct {
	file   *string
	format *Format
}

func (f fileOrFormat) String() string { return *f.file }

func (f fileOrFormat) Type() string { return "string" }

func (f fileOrFormat) Set(s string) error {
	if format := Format(s); format == FormatJSON || format == FormatYAML {
		*f.format = format
	} else {
		*f.file = s
	}
	return nil
}
