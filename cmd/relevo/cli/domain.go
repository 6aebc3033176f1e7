package cli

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
)

func newDomainCommand(a *app) *cobra.Command {
	list := question[api.Domains]{
		use:   "domain",
		short: "List, invite and revoke other clusters that share services with this one",
		long: "List the peered domains. A domain is a cluster as other clusters see it: they get only its\n" +
			"published services. STATE is invited, connected, silent or ended. A silent domain is\n" +
			"unreachable: its services are not listed, and the exit code is 3.",
		args: unknownCommand,
		ask:  func(ctx context.Context, c *api.Client, _ []string) (api.Domains, error) { return c.Domains(ctx) },
		show: func(p *page, d api.Domains, _ []string) { showDomains(p, d) },
		code: func(d api.Domains) int {
			if slices.ContainsFunc(d.Peerings, func(p api.Peering) bool { return p.State == api.PeeringSilent }) {
				return exitDegraded
			}
			return exitOK
		},
	}
	cmd := list.command(a)
	list.use, list.short, list.args = "list", "List the other domains, as `relevo domain` does", nil
	cmd.AddCommand(newDomainInviteCommand(a), newDomainAcceptCommand(a), &cobra.Command{
		Use:   "revoke DOMAIN",
		Short: "End the peering with a domain, or an invitation by its ID",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.printDone(a.order(cmd.Context(), api.Order{Verb: api.VerbDomainRevoke, To: args[0]}))
		},
	}, list.command(a))
	return cmd
}

const asUsage = "the `name` that the other domain gets here (default: its own)"

func newDomainInviteCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "invite",
		Short: "Print a peering invitation for another domain",
		Long: "Print an invitation for one other domain to peer with this one. It contains a secret, is\n" +
			"shown once and is not stored. The accepting domain opens the connection, so invite from\n" +
			"the one that is not behind NAT.",
		Args: cobra.NoArgs,
	}
	ttl := days(24 * time.Hour)
	cmd.Flags().Var(&ttl, "ttl", "how long it is valid: 30m, 12h, 7d")
	name := cmd.Flags().String("as", "", asUsage)
	at := cmd.Flags().StringSlice("at", nil, "`host:port` that a router forwards to a host's peer port (default: the hosts' addresses)")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		spec := api.DomainSpec{TTL: max(1, time.Duration(ttl).Seconds()), At: *at} // 0 would mean a day
		done, err := a.order(cmd.Context(), api.Order{Verb: api.VerbDomainInvite, To: *name, Domain: &spec})
		if err != nil {
			return err
		}
		fmt.Fprintln(a.stdout, sanitize.Printable(done.Token))
		fmt.Fprintf(a.stderr, "\nIn the other domain, type `sudo relevo domain accept` and this line after it.\n%s\n", sanitize.Printable(done.Text))
		return nil
	}
	return cmd
}

func newDomainAcceptCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "accept LINE...",
		Short: "Accept another domain's invitation",
		Long: "Accept another domain's invitation. Each then lists the services that the other publishes.\n" +
			"With - the invitation is read from standard input.",
		Args: cobra.MinimumNArgs(1),
	}
	name := cmd.Flags().String("as", "", asUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		line := strings.Join(args, " ")
		if line == "-" {
			text, err := io.ReadAll(io.LimitReader(cmd.InOrStdin(), 2*peering.MaxLine))
			if err != nil {
				return fmt.Errorf("read the invitation from the standard input: %w", err)
			}
			line = string(plaintext.Decode(text))
		}
		i, err := peering.ParseInvitation(line)
		if err != nil {
			return err
		}
		return a.printDone(a.order(cmd.Context(), api.Order{Verb: api.VerbDomainAccept, To: cmp.Or(*name, i.Domain), Domain: &api.DomainSpec{Line: i.Line()}}))
	}
	return cmd
}

func showDomains(p *page, d api.Domains) {
	if len(d.Peerings) == 0 {
		p.text("%s knows no other domain: `sudo relevo domain invite` invites one.", d.Domain)
		return
	}
	var rows [][]span
	for _, v := range d.Peerings {
		state, services := span{text: v.State}, "-"
		switch v.State {
		case api.PeeringConnected:
			services = strconv.Itoa(v.Services)
		case api.PeeringSilent:
			state = span{red, v.State}
		case api.PeeringInvited:
			v.Why = "good until " + v.Until.UTC().Format(time.RFC3339)
		}
		rows = append(rows, []span{{text: dash(v.Domain)}, {text: v.ID}, state, {text: services}, {text: dash(p.since(v.Heard))}, {text: v.Why}})
	}
	p.table([]string{"DOMAIN", "ID", "STATE", "SERVICES", "HEARD", "WHY"}, rows)
	p.line()
	if d.Published == 0 {
		p.text("%s publishes nothing: write `domains: true` into a service's file, or annotate a Service with relevo.dev/domains=true.", d.Domain)
		return
	}
	p.text("%s publishes %d of its services.", d.Domain, d.Published)
}
