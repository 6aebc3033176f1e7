package command

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// NewDomainCommand returns `relevo domain`.
func NewDomainCommand(a *cli.App) *cobra.Command {
	list := cli.QueryCommand[api.Domains]{
		Use:   "domain",
		Short: "List, invite and revoke other clusters that share services with this one",
		Long: "List the peered domains. A domain is a cluster as other clusters see it: they get only its\n" +
			"published services. STATE is invited, connected, silent or ended. A silent domain is\n" +
			"unreachable: its services are not listed, and the exit code is 3.",
		Args: cli.UnknownCommand,
		Ask:  func(ctx context.Context, c *api.Client, _ []string) (api.Domains, error) { return c.Domains(ctx) },
		Show: func(p *cli.Printer, d api.Domains, _ []string) { showDomains(p, d) },
		Degraded: func(d api.Domains) bool {
			return slices.ContainsFunc(d.Peerings, func(p api.Peering) bool { return p.State == api.PeeringSilent })
		},
	}
	cmd := list.Command(a)
	list.Use, list.Short, list.Args = "list", "List the other domains, as `relevo domain` does", nil
	revoke := &cobra.Command{
		Use:   "revoke DOMAIN",
		Short: "End the peering with a domain, or an invitation by its ID",
		Args:  cobra.ExactArgs(1),
	}
	revoke.RunE = a.Changing(revoke, func(cmd *cobra.Command, args []string) (cli.Result, error) {
		return a.ShowDone(a.SendRequest(cmd.Context(), api.Order{Verb: api.VerbDomainRevoke, To: args[0]}))
	})
	cmd.AddCommand(newDomainInviteCommand(a), newDomainAcceptCommand(a), revoke, list.Command(a))
	return cmd
}

const asUsage = "the `name` that the other domain gets here (default: its own)"

func newDomainInviteCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "invite",
		Short: "Print a peering invitation for another domain",
		Long: "Print an invitation for one other domain to peer with this one. It contains a secret, is\n" +
			"shown once and is not stored. The accepting domain opens the connection, so invite from\n" +
			"the one that is not behind NAT.",
		Args: cobra.NoArgs,
	}
	ttl := cli.Days(24 * time.Hour)
	cmd.Flags().Var(&ttl, "ttl", "how long it is valid: 30m, 12h, 7d")
	name := cmd.Flags().String("as", "", asUsage)
	at := cmd.Flags().StringSlice("at", nil, "`host:port` that a router forwards to a host's peer port (default: the hosts' addresses)")
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, _ []string) (cli.Result, error) {
		spec := api.DomainSpec{TTL: max(1, time.Duration(ttl).Seconds()), At: *at} // 0 would mean a day
		done, err := a.SendRequest(cmd.Context(), api.Order{Verb: api.VerbDomainInvite, To: *name, Domain: &spec})
		if err != nil {
			return cli.Result{}, err
		}
		if !a.ForScript() {
			fmt.Fprintln(a.Stdout, sanitize.Printable(done.Token))
			fmt.Fprintf(a.Stderr, "\nIn the other domain, type `sudo relevo domain accept` and this line after it.\n%s\n", sanitize.Printable(done.Text))
		}
		return cli.Result{Changed: true, Details: done}, nil
	})
	return cmd
}

func newDomainAcceptCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "accept LINE...",
		Short: "Accept another domain's invitation",
		Long: "Accept another domain's invitation. Each then lists the services that the other publishes.\n" +
			"With - the invitation is read from standard input.",
		Args: cobra.MinimumNArgs(1),
	}
	name := cmd.Flags().String("as", "", asUsage)
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (cli.Result, error) {
		line := strings.Join(args, " ")
		if line == "-" {
			text, err := io.ReadAll(io.LimitReader(cli.Input(cmd), 2*peering.MaxLine))
			if err != nil {
				return cli.Result{}, fmt.Errorf("read the invitation from the standard input: %w", err)
			}
			line = string(plaintext.Decode(text))
		}
		i, err := peering.ParseInvitation(line)
		if err != nil {
			return cli.Result{}, err
		}
		return a.ShowDone(a.SendRequest(cmd.Context(), api.Order{Verb: api.VerbDomainAccept, To: cmp.Or(*name, i.Domain), Domain: &api.DomainSpec{Line: i.Line()}}))
	})
	return cmd
}

func showDomains(p *cli.Printer, d api.Domains) {
	if len(d.Peerings) == 0 {
		p.Text("%s knows no other domain: `sudo relevo domain invite` invites one.", d.Domain)
		return
	}
	var rows [][]cli.Span
	for _, v := range d.Peerings {
		state, services := cli.Span{Text: v.State}, "-"
		switch v.State {
		case api.PeeringConnected:
			services = strconv.Itoa(v.Services)
		case api.PeeringSilent:
			state = cli.Span{Colour: cli.Red, Text: v.State}
		case api.PeeringInvited:
			v.Why = "good until " + v.Until.UTC().Format(time.RFC3339)
		}
		rows = append(rows, []cli.Span{{Text: cli.Dash(v.Domain)}, {Text: v.ID}, state, {Text: services}, {Text: cli.Dash(p.Since(v.Heard))}, {Text: v.Why}})
	}
	p.Table([]string{"DOMAIN", "ID", "STATE", "SERVICES", "HEARD", "WHY"}, rows)
	p.Line()
	if d.Published == 0 {
		p.Text("%s publishes nothing: write `domains: true` into a service's file, or annotate a Service with relevo.dev/domains=true.", d.Domain)
		return
	}
	p.Text("%s publishes %d of its services.", d.Domain, d.Published)
}
