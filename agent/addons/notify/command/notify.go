package command

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/notify"
	"relevo.dev/relevo/agent/addons/notify/target"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// NewNotifyCommand returns `relevo notify`.
func NewNotifyCommand(a *cli.App) *cobra.Command {
	list := cli.QueryCommand[api.Notifications]{
		Use:   "notify",
		Short: "Get a message when a problem begins or ends",
		Long: "List the targets that get a message when a problem of `relevo status` begins or ends. They\n" +
			"are set once for the cluster. The exit code is 3 while delivery to one of them fails.",
		Args: cli.UnknownCommand,
		Ask: func(ctx context.Context, c *api.Client, _ []string) (api.Notifications, error) {
			return c.Notifications(ctx)
		},
		Show: func(p *cli.Printer, n api.Notifications, _ []string) { showNotifications(p, n) },
		Degraded: func(n api.Notifications) bool {
			return slices.ContainsFunc(n.Targets, func(t api.NotifyTarget) bool { return t.Error != "" })
		},
	}
	cmd := list.Command(a)
	list.Use = "list"
	list.Short = "List the notification targets, without their secrets"
	list.Args = nil
	test := &cobra.Command{
		Use:   "test [TARGET]",
		Short: "Send a test message to one target, or to all",
		Long: "Send a test message from this host to one target, or to all. TARGET is an ID, a kind, a\n" +
			"host or a URL. The exit code is 3 if a target does not accept it.",
		Args: cobra.MaximumNArgs(1),
	}
	test.RunE = a.Changing(test, func(cmd *cobra.Command, args []string) (cli.Result, error) {
		return orderNotify(cmd.Context(), a, targetOrder(api.VerbNotifyTest, strings.Join(args, "")))
	})
	remove := &cobra.Command{
		Use:   "remove TARGET",
		Short: "Remove a target, by its ID, kind, host or URL",
		Args:  cobra.ExactArgs(1),
	}
	remove.RunE = a.Changing(remove, func(cmd *cobra.Command, args []string) (cli.Result, error) {
		return orderNotify(cmd.Context(), a, targetOrder(api.VerbNotifyRemove, args[0]))
	})
	cmd.AddCommand(newNotifyAddCommand(a), list.Command(a), test, remove)
	return cmd
}

func newNotifyAddCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "add [URL]",
		Short: "Add a target: ntfy, a chat, mail, a webhook or a heartbeat",
		Long: "Add a target for the whole cluster, and send it a test message. If that fails, the target\n" +
			"is kept and the exit code is 3. Without URL it is read from standard input, which keeps\n" +
			"its secret out of the shell's history and sudo's log.\n\n" +
			"  ntfy      ntfy://HOST/TOPIC, or ntfy+http://HOST/TOPIC without TLS\n" +
			"  Telegram  telegram://BOT_TOKEN@telegram?chats=CHAT_ID\n" +
			"  mail      smtp://USER:PASSWORD@HOST:587?to=ADDRESS\n" +
			"  others    the URL that Gotify, Discord, Slack, Mattermost or Google Chat hands out,\n" +
			"            or as Shoutrrr and Apprise write it, also for Pushover\n" +
			"  webhook   any other http:// or https:// URL, which gets JSON",
		Args: cobra.MaximumNArgs(1),
	}
	var spec api.NotifySpec
	cmd.Flags().BoolVar(&spec.Heartbeat, "heartbeat", false, "request the URL every minute, for a service that alerts when the requests stop")
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (_ cli.Result, err error) {
		spec.URL = strings.Join(args, "")
		if len(args) == 0 || spec.URL == "-" {
			if spec.URL, err = readURL(a, cmd); err != nil {
				return cli.Result{}, err
			}
		}
		t, err := target.Parse(spec.URL, spec.Heartbeat)
		if err != nil {
			return cli.Result{}, fmt.Errorf("add a notification target: %w", err)
		}
		return orderNotify(cmd.Context(), a, api.Order{Verb: api.VerbNotifyAdd, To: t.String(), Notify: &spec})
	})
	return cmd
}

// readURL asks for a URL at the terminal, or reads it from another standard input.
func readURL(a *cli.App, cmd *cobra.Command) (string, error) {
	if d := a.Dialogue(cmd); d.In != nil {
		d.Out = a.Stderr
		return d.Prompt("URL")
	}
	if cli.HasTerminal(cmd) {
		return "", errors.New("with --yes or --output the command does not ask for the URL: give it as an argument, or through a pipe")
	}
	line, err := bufio.NewReader(io.LimitReader(cli.Input(cmd), 2*target.MaxURL)).ReadString('\n')
	if err != nil && err != io.EOF {
		return "", fmt.Errorf("read the URL from standard input: %w", err)
	}
	return strings.TrimSpace(line), nil
}

// targetOrder puts nothing but an ID into To, which the agent logs.
func targetOrder(verb api.Verb, name string) api.Order {
	if notify.IsID(name) {
		return api.Order{Verb: verb, To: name}
	}
	return api.Order{Verb: verb, Notify: &api.NotifySpec{URL: name}}
}

func orderNotify(ctx context.Context, a *cli.App, o api.Order) (cli.Result, error) {
	done, err := a.SendRequest(ctx, o)
	outcome, err := a.ShowDone(done, err)
	if err != nil {
		return outcome, err
	}
	for _, t := range done.Tested {
		result := "accepted the test"
		if t.Error != "" {
			result = fmt.Sprintf("failed the test: %s. If its URL is wrong: `sudo relevo notify remove %s`", t.Error, t.ID)
			a.Code = cli.ExitDegraded
		}
		fmt.Fprintln(a.Stdout, sanitize.Printable(fmt.Sprintf("%s (%s at %s) %s.", t.ID, t.Kind, t.Host, result)))
	}
	return outcome, nil
}

func showNotifications(p *cli.Printer, n api.Notifications) {
	if len(n.Targets) == 0 {
		p.Text("The cluster has no notification target: `sudo relevo notify add URL` on a server adds one.")
		return
	}
	var rows [][]cli.Span
	for _, t := range n.Targets {
		rows = append(rows, []cli.Span{{Text: t.ID}, {Text: t.Kind}, {Text: t.Host}, {Text: strconv.Itoa(t.Pending)}, {Colour: cli.Red, Text: t.Error}})
	}
	p.Table([]string{"ID", "KIND", "HOST", "PENDING", "ERROR"}, rows)
	p.Line()
	if n.Sender == "" {
		p.Text("No sender is reachable at the moment, so errors are not shown.")
		return
	}
	p.Text("%s sends the notifications.", n.Sender)
}
