package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/health"
)

// topEvery sets how often `relevo top` asks. Boards measure every 10 s, but the master and the lag
// of the copies change sooner.
const topEvery = 2 * time.Second

func newTopCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show all hosts, updated live",
		Long: "Show all hosts, updated live: role, temperature, CPU, memory, disk, replication lag and\n" +
			"problems. Press q or Ctrl-C to quit. If the output is not a terminal, the table is\n" +
			"printed once.",
		Args: cobra.NoArgs,
	}
	once := cmd.Flags().Bool("once", false, "print the table once")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		c, err := a.Client()
		if err != nil {
			return err
		}
		defer c.Close()
		if *once || a.screen == nil || a.Env("TERM") == "dumb" {
			h, err := c.Health(cmd.Context())
			if err != nil {
				return err
			}
			_, err = fmt.Fprint(a.Stdout, topText(a, h, a.columns()))
			return err
		}
		return runTop(cmd.Context(), a, c)
	}
	return cmd
}

// columns returns the width of the terminal, 80 if it is unknown.
func (a *App) columns() int {
	if a.screen != nil && a.screen.cols != nil {
		if n := a.screen.cols(); n > 0 {
			return n
		}
	}
	return 80
}

// runTop redraws the table until the user quits or a signal comes, and then restores the terminal.
func runTop(ctx context.Context, a *App, c *api.Client) error {
	ctx, end := signal.NotifyContext(ctx, syscall.SIGHUP, syscall.SIGQUIT)
	defer end()
	resized := make(chan os.Signal, 1)
	signal.Notify(resized, syscall.SIGWINCH)
	defer signal.Stop(resized)
	defer readKeys(a.stdin)()
	a.screen.open(a.Stdout)
	defer a.screen.close(a.Stdout)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer end() // before the wait
	if a.stdin != nil {
		wg.Go(func() {
			keys(ctx, a.stdin, func(b byte) {
				if b == 'q' || b == 'Q' {
					end()
				}
			})
		})
	}
	t := time.NewTicker(cmp.Or(a.tick, topEvery))
	defer t.Stop()
	var last api.Health
	for {
		h, err := c.Health(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err == nil {
			last = h
		}
		for again := true; again; {
			text := ""
			if len(last.Nodes) > 0 {
				text = topText(a, last, a.columns())
			}
			if err != nil { // the agent may be restarting: keep asking
				text = "relevo: " + sanitize.Printable(err.Error()) + "\n\n" + text
			}
			a.screen.draw(a.Stdout, text)
			select {
			case <-ctx.Done():
				return nil
			case <-resized:
			case <-t.C:
				again = false
			}
		}
	}
}

// topText returns one frame: a summary, a table, and a line for each condition that holds.
func topText(a *App, h api.Health, columns int) string {
	p := a.NewPrinter()
	p.columns = 0 // a table that is redrawn has one line for each board
	alive, master := 0, "no host"
	for _, n := range h.Nodes {
		if n.Report != nil {
			alive++
		}
		if n.Role == api.RoleMaster && n.Report != nil {
			master = n.Node
		}
	}
	p.Line(Span{Bold, master}, Span{Text: " is the master, "}, Span{Text: fmt.Sprintf("%d of %s answer", alive, Count(len(h.Nodes), "host", "hosts"))})
	p.Line()
	const name = 16
	rows := [][]Span{}
	width := 0
	for _, n := range h.Nodes {
		cells := []Span{{Text: cut(n.Node, name)}, topRole(n)}
		r := n.Report
		if r == nil {
			r = &health.Report{}
		}
		disk := "?"
		if len(r.Disks) > 0 {
			disk = used(r.Disks[0].Free, r.Disks[0].Total)
		}
		lag := "-"
		if n.LagSeconds != nil {
			lag = seconds(*n.LagSeconds)
		}
		for _, t := range []string{number(r.Temperature, "%.0f°C"), number(r.CPUPercent, "%.0f%%"), used(r.MemoryAvailable, r.MemoryTotal), disk, lag} {
			cells = append(cells, Span{Text: fmt.Sprintf("%5s", t)})
		}
		rows = append(rows, cells)
		w := 2 * len(cells)
		for _, c := range cells {
			w += len([]rune(c.Text))
		}
		width = max(width, w)
	}
	for i, n := range h.Nodes {
		rows[i] = append(rows[i], Span{Yellow, cut(conditionNames(activeConditions(n)), max(columns-width-10, 12))})
	}
	p.Table([]string{"NODE", "ROLE", " TEMP", "  CPU", "  MEM", " DISK", "  LAG", "CONDITIONS"}, rows)
	var lines []string
	for _, n := range h.Nodes {
		lines = append(lines, conditionLines(n)...)
	}
	if len(lines) > 0 {
		p.Line()
	}
	for _, l := range lines {
		p.Line(Span{Text: cut(l, columns)})
	}
	return p.String()
}

func topRole(n api.NodeHealth) Span {
	switch {
	case n.Status == "failed":
		return Span{Red, "lost"}
	case n.Report == nil:
		return Span{Red, "silent"}
	case n.Role == api.RoleMaster:
		return Span{Bold, string(n.Role)}
	}
	return Span{Text: string(n.Role)}
}

// activeConditions returns the conditions that hold on a board. If the board does not report, they
// are those that it last gossiped.
func activeConditions(n api.NodeHealth) []health.Type {
	if n.Report == nil {
		return n.Gossiped
	}
	var out []health.Type
	for _, c := range n.Conditions {
		if c.Status == health.Yes {
			out = append(out, c.Type)
		}
	}
	return out
}

// conditionLines describes the conditions that hold on a board, a line each.
func conditionLines(n api.NodeHealth) []string {
	var out []string
	if n.Report == nil {
		for _, c := range n.Gossiped {
			out = append(out, n.Node+": "+health.Words(c)+", "+lastGossiped)
		}
		return out
	}
	for _, c := range n.Conditions {
		if c.Status == health.Yes {
			out = append(out, fmt.Sprintf("%s: %s, for %s", n.Node, c.Message, seconds(c.For)))
		}
	}
	return out
}

// used returns the used share of a whole in percent.
func used(left, whole health.Value) string {
	a, ok1 := left.Get()
	b, ok2 := whole.Get()
	if !ok1 || !ok2 || b <= 0 {
		return "?"
	}
	return fmt.Sprintf("%.0f%%", 100*(1-min(max(a/b, 0), 1)))
}

// cut shortens a text to a number of columns.
func cut(s string, columns int) string {
	r := []rune(sanitize.Printable(s))
	if len(r) <= columns {
		return string(r)
	}
	return strings.TrimRight(string(r[:max(columns-1, 0)]), " ") + "…"
}
