package main

import (
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/membership/trust"
	"relevo.dev/relevo/agent/util/durable"
)

func newInviteCommand(a *app) *cobra.Command {
	var f pathFlags
	var to string
	var replace bool
	cmd := &cobra.Command{
		Use:   "invite NAME",
		Short: "Create an invitation for another host",
		Long: "Create an invitation: one text with everything that the host NAME needs to join, even if\n" +
			"it cannot reach a member, for instance to put into an image. It holds that host's key, so\n" +
			"protect it like a password. Only voters can invite. If the host can reach a member, use\n" +
			"`relevo token create` instead: then no key leaves a host.\n\n" +
			"A member's name is bound to its key. To replace a dead board with a new one of the same\n" +
			"name, use --replace: the members then accept the new board and refuse the old one.",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := f.resolve()
			if err != nil {
				return asRoot(err)
			}
			inv, err := peer.Invite(p.pki, p.gossip, args[0])
			if err != nil {
				return asRoot(err)
			}
			if err := trust.MayInvite(p.data, args[0]); err != nil && !replace {
				return asRoot(err)
			}
			if replace {
				invited, err := peer.ReadInvitation(inv)
				if err != nil {
					return err
				}
				if _, err := a.order(cmd.Context(), api.Order{Verb: api.VerbReplace, To: args[0], Key: invited.Key}); err != nil {
					return err
				}
			}
			if p.existing != nil {
				inv = withGossipPort(inv, p.existing.Gossip.Port)
			}
			if to == "-" {
				_, err = cmd.OutOrStdout().Write(inv)
				return err
			}
			if err := durable.New(to, inv, 0o600); err != nil {
				return asRoot(fmt.Errorf("write the invitation: %w; choose another file with --output", err))
			}
			fmt.Fprintf(cmd.OutOrStdout(), "The invitation for %s is in %s. It is a secret. Copy it to %[1]s and run there:\n\n  sudo relevo join %[3]s\n\nThen delete the file here.\n", args[0], to, filepath.Base(to))
			return nil
		},
	}
	cmd.Flags().BoolVar(&replace, "replace", false, "let the invited host replace the member NAME, which is dead or was removed")
	cmd.Flags().StringVarP(&to, "output", "o", "-", "`file` to write; - = standard output")
	f.add(cmd, false)
	return cmd
}
