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
)

// QueryCommand describes a command that asks the agent and prints the answer.
type QueryCommand[T any] struct {
	Use, Short, Long string
	Args             cobra.PositionalArgs
	Ask              func(ctx context.Context, c *api.Client, args []string) (T, error)
	Show             func(p *Printer, answer T, args []string)
	Code             func(answer T) int // nil: always ExitOK
	Flags            func(cmd *cobra.Command)
	HAProxy          func(answer T) string // nil: there is no such format
}

// Command returns the command, with the flags --output and --watch.
func (q QueryCommand[T]) Command(a *App) *cobra.Command {
	cmd := &cobra.Command{Use: q.Use, Short: q.Short, Long: q.Long, Args: q.Args}
	if cmd.Args == nil {
		cmd.Args = cobra.NoArgs
	}
	if q.Flags != nil {
		q.Flags(cmd)
	}
	out := FormatTable
	if q.HAProxy == nil {
		cmd.Flags().VarP(&out, "output", "o", "table, json or yaml")
	} else {
		cmd.Flags().VarP(orHAProxy{&out}, "output", "o", "table, json, yaml or haproxy")
	}
	watch := cmd.Flags().BoolP("watch", "w", false, "print it again whenever it changes, until Ctrl-C")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		c, err := a.Client()
		if err != nil {
			return err
		}
		defer c.Close()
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

func (q QueryCommand[T]) render(a *App, f Format, v T, args []string) (string, error) {
	if f == formatHAProxy {
		return q.HAProxy(v), nil
	}
	return a.render(f, v, func(p *Printer) { q.Show(p, v, args) })
}

func (q QueryCommand[T]) setCode(a *App, v T) {
	if q.Code != nil {
		a.Code = q.Code(v)
	}
}

// watch asks every second. On a terminal it redraws the page in place; otherwise it prints each
// new answer below the last. The last answer decides the exit code.
func (q QueryCommand[T]) watch(ctx context.Context, a *App, c *api.Client, f Format, args []string) error {
	live := a.screen != nil && f == FormatTable
	if live {
		a.screen.open(a.Stdout)
	}
	t := time.NewTicker(time.Second)
	defer t.Stop()
	last := ""
	var lastErr error
	for {
		v, err := q.Ask(ctx, c, args)
		if ctx.Err() != nil {
			break
		}
		text := ""
		if err == nil {
			q.setCode(a, v)
			text, err = q.render(a, f, v, args)
		}
		lastErr = err
		if err != nil && live {
			// The agent may be restarting: keep asking.
			text = "relevo: " + sanitize.Printable(err.Error()) + "\n\n" + last
			a.screen.draw(a.Stdout, text)
		} else if err != nil {
			return err
		} else if text != last {
			last = text
			if live {
				a.screen.draw(a.Stdout, text)
			} else if f == FormatYAML {
				fmt.Fprint(a.Stdout, "---\n", text)
			} else {
				fmt.Fprint(a.Stdout, text)
			}
		}
		select {
		case <-ctx.Done():
		case <-t.C:
			continue
		}
		break
	}
	if live {
		a.screen.close(a.Stdout)
		fmt.Fprint(a.Stdout, last)
	}
	return lastErr
}

// Client returns a client of the agent on this host, or with --context of one on the network.
func (a *App) Client() (*api.Client, error) {
	if a.Context == "" {
		c := api.NewClient(a.Socket)
		if a.Socket == config.DefaultSocket {
			c.Absent = whyAbsent
		}
		a.agent = c
		return c, nil
	}
	c, err := peer.LoadContext(a.Context)
	if err != nil {
		return nil, err
	}
	a.agent = api.NewRemoteClient("the cluster "+c.Cluster, c.Dial)
	return a.agent, nil
}
