package cli

import (
	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/setup"
)

func newJoinCommand(a *App) *cobra.Command {
	var paths setup.Paths
	join := setup.NewJoin()
	cmd := &cobra.Command{
		Use:   "join TOKEN|FILE|-",
		Short: "Add this host to a cluster",
		Long: "Add this host to a cluster, with a token from `relevo token create` on a server. The host\n" +
			"asks the members under `join:` in its configuration, then those that mDNS finds, and joins\n" +
			"only that token's cluster. Its private key never leaves it. Case and hyphens in TOKEN do not\n" +
			"matter.\n\n" +
			"FILE holds a token, the whole line `sudo relevo join …`, or an invitation from\n" +
			"`relevo invite`; - reads the same from the standard input.\n\n" +
			"A host that has the binaries and units of the control plane becomes a candidate for master.\n" +
			"--candidate makes it one without them: the command writes the master's settings, and says\n" +
			"how to copy what is missing.\n\n" +
			"The host gets the cluster's lease_ttl, unless its configuration sets one. On a member, the\n" +
			"command succeeds and changes nothing, except that it starts a stopped agent.\n\n" +
			"A membership in another cluster is never overwritten. With --leave-old this host leaves\n" +
			"its old cluster as soon as the new one has accepted it, and moves the old keys, state and\n" +
			"configuration into a directory beside them. A master is refused.",
		Args: cobra.MinimumNArgs(1), // a token may be typed with spaces
	}
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (Result, error) {
		join.Dialogue = a.Dialogue(cmd)
		if args[0] == "-" {
			join.In = nil
		}
		changed, err := join.Run(cmd.Context(), paths, args, Input(cmd))
		return Result{Changed: changed}, AsRoot(err)
	})
	cmd.Flags().StringVar(&join.Node, "node", "", "`name` of this host in the cluster (default: from the configuration, or the host name)")
	cmd.Flags().StringArrayVar(&join.Address, "address", nil, "`host[:port]` of a member, if mDNS does not reach it; can be repeated")
	cmd.Flags().DurationVar(&join.Wait, "wait", join.Wait, "how long to look for members by mDNS")
	cmd.Flags().BoolVar(&join.Leave, "leave-old", false, "leave the cluster of an earlier membership; its files are kept")
	cmd.Flags().BoolVar(&join.Candidate, "candidate", false, "make this host a candidate, even if parts of the control plane are missing")
	cmd.Flags().BoolP("yes", "y", false, "do not ask, and change the settings of k3s and the kubelet that need it")
	cmd.Flags().BoolVar(&join.NoStart, "no-start", false, "do not start the agent")
	addPathFlags(cmd, &paths, true)
	return cmd
}
