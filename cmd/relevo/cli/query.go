package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// QueryCommand describes a command that asks the agent and prints the answer.
type QueryCommand[T any] struct {
	Use, Short, Long string
	Args             cobra.PositionalArgs
	Ask              func(ctx context.Context, c *api.Client, args []string) (T, error)
	Show             func(p *Printer, answer T, args []string)
	Degraded         func(answer T) bool   // whether it calls for [ExitDegraded]; nil: never
	HAProxy          func(answer T) string // nil: there is no such format
}

// Command builds the cobra command, with the flags --output and --watch.
func (q QueryCommand[T]) Command(a *App) *cobra.Command {
	untyped := query{
		Use:   q.Use,
		Short: q.Short,
		Long:  q.Long,
		Args:  q.Args,
		Ask:   func(ctx context.Context, c *api.Client, args []string) (any, error) { return q.Ask(ctx, c, args) },
		Show:  func(p *Printer, answer any, args []string) { q.Show(p, answer.(T), args) },
	}
	if q.Degraded != nil {
		untyped.Degraded = func(answer any) bool { return q.Degraded(answer.(T)) }
	}
	if q.HAProxy != nil {
		untyped.HAProxy = func(answer any) string { return q.HAProxy(answer.(T)) }
	}
	return untyped.command(a)
}

// query is not generic, so that the binary has its code once and not for each type of answer.
type query QueryCommand[any]

func (q *query) command(a *App) *cobra.Command {
	cmd := &cobra.Command{Use: q.Use, Short: q.Short, Long: q.Long, Args: q.Args}
	if cmd.Args == nil {
		cmd.Args = cobra.NoArgs
	}
	out := FormatTable
	if q.HAProxy == nil {
		cmd.Flags().VarP(&out, "output", "o", "table, json or yaml")
	} else {
		cmd.Flags().VarP(formatOrHAProxy{&out}, "output", "o", "table, json, yaml or haproxy")
	}
	watch := cmd.Flags().BoolP("watch", "w", false, "print it again whenever it changes, until Ctrl-C")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		c := a.Client()
		if c.Err != nil {
			return c.Err
		}
		if *watch {
			return q.watch(cmd.Context(), a, c, out, args)
		}
		v, err := q.Ask(cmd.Context(), c, args)
		if err != nil {
			return err
		}
		q.setCode(a, v)
		text, err := q.render(a, out, v, args)
		if err == nil {
			_, err = fmt.Fprint(a.Stdout, text)
		}
		return err
	}
	return cmd
}

func (q *query) render(a *App, f Format, v any, args []string) (string, error) {
	if f == formatHAProxy {
		return q.HAProxy(v), nil
	}
	return a.render(f, v, func(p *Printer) { q.Show(p, v, args) })
}

func (q *query) setCode(a *App, v any) {
	a.Code = ExitOK
	if q.Degraded != nil && q.Degraded(v) {
		a.Code = ExitDegraded
	}
}

// watch repeats the query every second until ctx ends. On a terminal it redraws the output in place, and survives
// errors. Otherwise it prints each new answer below the last. The last answer decides the exit code.
func (q *query) watch(ctx context.Context, a *App, c *api.Client, format Format, args []string) (lastErr error) {
	inPlace := a.screen != nil && format == FormatTable
	lastText := ""
	if inPlace {
		a.screen.open(a.Stdout)
		defer func() {
			a.screen.close(a.Stdout)
			fmt.Fprint(a.Stdout, lastText)
		}()
	}
	for {
		answer, err := q.Ask(ctx, c, args)
		if ctx.Err() != nil {
			return lastErr
		}
		text := ""
		if err == nil {
			q.setCode(a, answer)
			text, err = q.render(a, format, answer, args)
		}
		lastErr = err
		switch {
		case err != nil && inPlace: // The agent may be restarting: keep asking.
			a.screen.draw(a.Stdout, "relevo: "+sanitize.Printable(err.Error())+"\n\n"+lastText)
		case err != nil:
			return err
		case text == lastText:
		case inPlace:
			a.screen.draw(a.Stdout, text)
		case format == FormatYAML:
			fmt.Fprint(a.Stdout, "---\n", text)
		default:
			fmt.Fprint(a.Stdout, text)
		}
		if err == nil {
			lastText = text
		}
		if !wait.For(ctx, time.Second) {
			return lastErr
		}
	}
}

// Client returns the client of the agent on this host, or with --context of one on the network. [Run] closes it.
// If the credential cannot be read, each request fails with [api.Client.Err]. A command that would ignore or repeat
// its first request checks that itself.
func (a *App) Client() *api.Client {
	switch {
	case a.client != nil:
	case a.Connect != nil:
		a.client = a.Connect()
	case a.Context != "":
		a.client = remoteClient(a.Context)
	default:
		a.client = api.NewClient(a.Socket)
		if a.Socket == config.DefaultSocket {
			a.client.Absent = diagnoseAbsentAgent
		}
	}
	return a.client
}

func remoteClient(credentialPath string) *api.Client {
	credential, err := peer.LoadContext(credentialPath)
	if err != nil {
		return &api.Client{Err: err}
	}
	return api.NewRemoteClient("the cluster "+credential.Cluster, credential.Dial)
}
