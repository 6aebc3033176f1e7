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

// question describes a command that asks the agent and prints the answer.
type question[T any] struct {
	use, short, long string
	args             cobra.PositionalArgs
	ask              func(ctx context.Context, c *api.Client, args []string) (T, error)
	show             func(p *page, answer T, args []string)
	code             func(answer T) int // nil: always exitOK
	flags            func(cmd *cobra.Command)
	haproxy          func(answer T) string // nil: there is no such format
}

func (q question[T]) command(a *app) *cobra.Command {
	cmd := &cobra.Command{Use: q.use, Short: q.short, Long: q.long, Args: q.args}
	if cmd.Args == nil {
		cmd.Args = cobra.NoArgs
	}
	if q.flags != nil {
		q.flags(cmd)
	}
	out := formatTable
	if q.haproxy == nil {
		cmd.Flags().VarP(&out, "output", "o", "table, json or yaml")
	} else {
		cmd.Flags().VarP(orHAProxy{&out}, "output", "o", "table, json, yaml or haproxy")
	}
	watch := cmd.Flags().BoolP("watch", "w", false, "print it again whenever it changes, until Ctrl-C")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		c, err := a.client()
		if err != nil {
			return err
		}
		defer c.Close()
		if *watch {
			return q.watch(cmd.Context(), a, c, out, args)
		}
		v, err := q.ask(cmd.Context(), c, args)
		if err != nil {
			return err
		}
		q.setCode(a, v)
		text, err := q.render(a, out, v, args)
		if err == nil {
			_, err = fmt.Fprint(a.stdout, text)
		}
		return err
	}
	return cmd
}

func (q question[T]) render(a *app, f format, v T, args []string) (string, error) {
	if f == formatHAProxy {
		return q.haproxy(v), nil
	}
	return a.render(f, v, func(p *page) { q.show(p, v, args) })
}

func (q question[T]) setCode(a *app, v T) {
	if q.code != nil {
		a.code = q.code(v)
	}
}

// watch asks every second. On a terminal it redraws the page in place; otherwise it prints each
// new answer below the last. The last answer decides the exit code.
func (q question[T]) watch(ctx context.Context, a *app, c *api.Client, f format, args []string) error {
	live := a.screen != nil && f == formatTable
	if live {
		a.screen.open(a.stdout)
	}
	t := time.NewTicker(time.Second)
	defer t.Stop()
	last := ""
	var lastErr error
	for {
		v, err := q.ask(ctx, c, args)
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
			a.screen.draw(a.stdout, text)
		} else if err != nil {
			return err
		} else if text != last {
			last = text
			if live {
				a.screen.draw(a.stdout, text)
			} else if f == formatYAML {
				fmt.Fprint(a.stdout, "---\n", text)
			} else {
				fmt.Fprint(a.stdout, text)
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
		a.screen.close(a.stdout)
		fmt.Fprint(a.stdout, last)
	}
	return lastErr
}

// client returns a client of the agent on this host, or with --context of one on the network.
func (a *app) client() (*api.Client, error) {
	if a.context == "" {
		c := api.NewClient(a.socket)
		if a.socket == config.DefaultSocket {
			c.Absent = whyAbsent
		}
		a.agent = c
		return c, nil
	}
	c, err := peer.LoadContext(a.context)
	if err != nil {
		return nil, err
	}
	a.agent = api.NewRemoteClient("the cluster "+c.Cluster, c.Dial)
	return a.agent, nil
}
