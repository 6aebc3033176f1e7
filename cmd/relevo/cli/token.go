package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

func newTokenCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Create, list and revoke the tokens that let hosts join",
		Long: "Create, list and revoke the tokens that let hosts join. Anyone who has a token can add a\n" +
			"host, until it is used up, expired or revoked. It is shown once and stored nowhere.",
	}
	cmd.AddCommand(newTokenCreateCommand(a), newTokenRevokeCommand(a), QueryCommand[api.Tokens]{
		Use:   "list",
		Short: "List the tokens, newest first",
		Ask:   func(ctx context.Context, c *api.Client, _ []string) (api.Tokens, error) { return c.Tokens(ctx) },
		Show:  func(p *Printer, t api.Tokens, _ []string) { showTokens(p, t) },
	}.Command(a))
	return cmd
}

func newTokenCreateCommand(a *App) *cobra.Command {
	var spec api.TokenSpec
	var replace string
	ttl := Days(24 * time.Hour)
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Create a token, and print the command for the new host",
		Long:  "Create a token, and print the command for the new host. NAME is the same as --node.",
	}
	quiet := cmd.Flags().BoolP("quiet", "q", false, "print only the token")
	cmd.Flags().Var(&ttl, "ttl", "how long it is valid: 30m, 12h, 7d")
	cmd.Flags().IntVar(&spec.Uses, "uses", 1, "how many hosts may join with it")
	cmd.Flags().StringVar(&spec.Node, "node", "", "the only host `name` that may join with it (default: any free name)")
	addArgumentForFlag(cmd, "node", "NAME")
	cmd.Flags().StringVar(&replace, "replace", "", "let a new host replace the dead member `NODE`, whose certificates are refused then; it is a server if that was one")
	cmd.Flags().BoolVar(&spec.Guest, "guest", false, "hosts that join with it are guests: read-only members without a vote")
	cmd.Flags().BoolVar(&spec.Server, "server", false, "hosts that join with it are servers: they get all keys, and may be candidates")
	cmd.MarkFlagsMutuallyExclusive("guest", "server")
	var flags departureFlags
	flags.addOff(cmd)
	flags.addYes(cmd)
	parseName := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if err := parseName(cmd, args); err != nil || replace == "" || (spec.Node == "" && !spec.Guest) {
			return err
		}
		return fmt.Errorf("--replace %s lets a new host take the name and the vote of %[1]s: leave --node, NAME and --guest out", replace)
	}
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, _ []string) (Result, error) {
		deployable := false
		if replace != "" {
			spec.Node = replace
			spec.Replace = true
			deployable = a.checkReplacement(cmd.Context(), replace)
		}
		if spec.Uses < 1 {
			return Result{}, fmt.Errorf("--uses %d: such a token would let no host in; "+
				"leave --uses out for one host, or write how many: `relevo token create --uses 3`", spec.Uses)
		}
		if time.Duration(ttl) < time.Second {
			return Result{}, fmt.Errorf("--ttl: %v is too short, since a token is valid for at least 1s: use more, or leave --ttl out for a day",
				time.Duration(ttl))
		}
		if err := a.checkNameIsFree(cmd.Context(), spec); err != nil {
			return Result{}, err
		}
		if err := a.prepareReplacement(cmd, replace, flags); err != nil {
			return Result{}, err
		}
		spec.TTL = time.Duration(ttl).Seconds()
		done, err := a.SendRequest(cmd.Context(), api.Order{Verb: api.VerbTokenCreate, Token: &spec})
		if err != nil {
			return Result{}, err
		}
		switch {
		case a.ForScript():
		case *quiet:
			fmt.Fprintln(a.Stdout, sanitize.Printable(done.Token))
		default:
			a.printJoinInstructions(done, spec, deployable)
		}
		return resultOf(done), nil
	})
	return cmd
}

// printJoinInstructions prints the command with which a new host uses the token in done, and who may use it. With
// deployable it adds how to install k3s on that host.
func (a *App) printJoinInstructions(done api.Done, spec api.TokenSpec, deployable bool) {
	arguments := done.Token
	whom := "one host"
	switch {
	case spec.Node != "":
		whom = spec.Node + " alone"
		arguments += " --node " + spec.Node // The new host may have any host name.
	case spec.Uses != 1:
		whom = fmt.Sprintf("%d hosts", spec.Uses)
	}
	if spec.Guest {
		whom += ", as a guest: it sees everything and decides nothing"
	}
	if spec.Server {
		whom += ", as a server: it gets all keys"
	}
	fmt.Fprintf(a.Stdout, "On the new host:\n\n  sudo relevo join %s\n\nThe token is %s, for %s.\n",
		sanitize.Printable(arguments), sanitize.Printable(done.Text), whom)
	if deployable {
		fmt.Fprint(a.Stdout, "\nIf the new host lacks k3s, type here afterwards:\n\n  sudo relevo deploy k3s\n")
	}
}

// checkNameIsFree refuses a token for a name that a living member has: the new host could not join.
func (a *App) checkNameIsFree(ctx context.Context, spec api.TokenSpec) error {
	if spec.Node == "" || spec.Replace {
		return nil
	}
	m, err := a.Client().Members(ctx)
	if err != nil {
		return err
	}
	for _, n := range m.Members {
		if n.Node == spec.Node && n.Status == "alive" {
			return fmt.Errorf("%s is a member already, and it is alive, so no other host can join under this name: choose a free one; "+
				"to put a new host in its place, switch %[1]s off and run `relevo token create --replace %[1]s`", n.Node)
		}
	}
	return nil
}

func newTokenRevokeCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "revoke [ID]",
		Short: "Revoke a token, or all of them",
		Args:  cobra.MaximumNArgs(1),
	}
	all := cmd.Flags().Bool("all", false, "revoke all tokens that were created so far")
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (Result, error) {
		request := api.Order{Verb: api.VerbTokenRevoke}
		switch {
		case len(args) == 1 && !*all:
			request.To = args[0]
		case len(args) == 1 || !*all:
			return Result{}, errors.New("name one token by its ID from `relevo token list`, or use --all")
		}
		return a.ShowDone(a.SendRequest(cmd.Context(), request))
	})
	return cmd
}

func showTokens(p *Printer, list api.Tokens) {
	if len(list.Tokens) == 0 {
		p.Text("There are no tokens: `relevo token create` creates one.")
		return
	}
	var rows [][]Span
	for _, token := range list.Tokens {
		who := Dash(token.Node)
		if token.Replace {
			who += " (replaced)"
		}
		if token.Guest {
			who = strings.TrimPrefix(who+" (guest)", "- ")
		}
		if token.Server {
			who = strings.TrimPrefix(who+" (server)", "- ")
		}
		rows = append(rows, []Span{{Text: token.ID}, {Text: token.State}, {Text: fmt.Sprintf("%d of %d", token.Used, token.Uses)},
			{Text: token.Until.UTC().Format(time.RFC3339)}, {Text: who}, {Text: Dash(token.By)}})
	}
	p.Table([]string{"ID", "STATE", "USED", "GOOD UNTIL", "FOR", "MADE BY"}, rows)
}
