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

// defaultTopInterval is how often `relevo top` queries the agent. Hosts measure every 10 s, but the master and the
// replication lag change sooner.
const defaultTopInterval = 2 * time.Second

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
		c := a.Client()
		if c.Err != nil {
			return c.Err
		}
		if *once || a.screen == nil || a.Env("TERM") == "dumb" {
			h, err := c.Health(cmd.Context())
			if err != nil {
				return err
			}
			_, err = fmt.Fprint(a.Stdout, renderTop(a, h, a.columns()))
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
	ctx, quit := signal.NotifyContext(ctx, syscall.SIGHUP, syscall.SIGQUIT)
	defer quit()
	resized := make(chan os.Signal, 1)
	signal.Notify(resized, syscall.SIGWINCH)
	defer signal.Stop(resized)
	restoreTerminal := enterCbreakMode(a.stdin)
	defer restoreTerminal()
	a.screen.open(a.Stdout)
	defer a.screen.close(a.Stdout)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer quit() // This runs before wg.Wait, and stops the reader of keys.
	if a.stdin != nil {
		wg.Go(func() {
			readKeys(ctx, a.stdin, func(b byte) {
				if b == 'q' || b == 'Q' {
					quit()
				}
			})
		})
	}
	ticker := time.NewTicker(cmp.Or(a.topInterval, defaultTopInterval))
	defer ticker.Stop()
	var last api.Health
	for {
		h, err := c.Health(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err == nil {
			last = h
		}
		for redraw := true; redraw; { // A resize redraws the last answer; a tick asks anew.
			text := ""
			if len(last.Nodes) > 0 {
				text = renderTop(a, last, a.columns())
			}
			if err != nil { // the agent may be restarting: keep asking
				text = "relevo: " + sanitize.Printable(err.Error()) + "\n\n" + text
			}
			a.screen.draw(a.Stdout, text)
			select {
			case <-ctx.Done():
				return nil
			case <-resized:
			case <-ticker.C:
				redraw = false
			}
		}
	}
}

// renderTop returns one frame of `relevo top` for a terminal of the given width: a summary, a table of the hosts, and
// a line for each health condition that holds.
func renderTop(a *App, h api.Health, columns int) string {
	p := a.NewPrinter()
	p.columns = 0 // Do not wrap: a table that is redrawn needs one line for each host.
	reporting := 0
	master := "no host"
	var conditions []string
	for _, node := range h.Nodes {
		if node.Report != nil {
			reporting++
		}
		if node.Role == api.RoleMaster && node.Report != nil {
			master = node.Node
		}
		conditions = append(conditions, conditionLines(node)...)
	}
	answering := fmt.Sprintf("%d of %s answer", reporting, Count(len(h.Nodes), "host", "hosts"))
	p.Line(Span{Bold, master}, Span{Text: " is the master, "}, Span{Text: answering})
	p.Line()
	p.Table([]string{"NODE", "ROLE", " TEMP", "  CPU", "  MEM", " DISK", "  LAG", "CONDITIONS"}, topRows(h.Nodes, columns))
	if len(conditions) > 0 {
		p.Line()
	}
	for _, line := range conditions {
		p.Line(Span{Text: truncate(line, columns)})
	}
	return p.String()
}

// topRows returns the rows of the table of `relevo top`. The names of the conditions are cut to the width that the
// other cells leave of columns.
func topRows(nodes []api.NodeHealth, columns int) (rows [][]Span) {
	const (
		margin             = 10 // for the padding of the columns
		minConditionsWidth = 12
	)
	widest := 0
	for _, node := range nodes {
		cells := topCells(node)
		rows = append(rows, cells)
		width := columnGap * len(cells)
		for _, cell := range cells {
			width += len([]rune(cell.Text))
		}
		widest = max(widest, width)
	}
	room := max(columns-widest-margin, minConditionsWidth)
	for i, node := range nodes {
		rows[i] = append(rows[i], Span{Yellow, truncate(conditionNames(activeConditions(node)), room)})
	}
	return rows
}

// topCells returns a host's name, role and measurements for the table of `relevo top`.
func topCells(node api.NodeHealth) []Span {
	const maxNameWidth = 16
	report := cmp.Or(node.Report, &health.Report{})
	temperature := formatValue(report.Temperature, "%.0f°C")
	cpu := formatValue(report.CPUPercent, "%.0f%%")
	memory := formatUsedPercent(report.MemoryAvailable, report.MemoryTotal)
	disk := "?"
	if len(report.Disks) > 0 {
		disk = formatUsedPercent(report.Disks[0].Free, report.Disks[0].Total)
	}
	lag := "-"
	if node.LagSeconds != nil {
		lag = formatSeconds(*node.LagSeconds)
	}
	cells := []Span{{Text: truncate(node.Node, maxNameWidth)}, topRoleCell(node)}
	for _, text := range []string{temperature, cpu, memory, disk, lag} {
		cells = append(cells, Span{Text: fmt.Sprintf("%5s", text)})
	}
	return cells
}

// topRoleCell returns a host's role, or "lost" or "silent" if it does not report.
func topRoleCell(n api.NodeHealth) Span {
	switch {
	case n.Status == statusFailed:
		return Span{Red, "lost"}
	case n.Report == nil:
		return Span{Red, "silent"}
	case n.Role == api.RoleMaster:
		return Span{Bold, string(n.Role)}
	}
	return Span{Text: string(n.Role)}
}

// activeConditions returns the health conditions that hold on a host. For a host that does not report, it returns
// those that the host last gossiped.
func activeConditions(n api.NodeHealth) []health.Type {
	if n.Report == nil {
		return n.Gossiped
	}
	var active []health.Type
	for _, c := range n.Conditions {
		if c.Status == health.Yes {
			active = append(active, c.Type)
		}
	}
	return active
}

// conditionLines describes the conditions that hold on a host, one on each line.
func conditionLines(n api.NodeHealth) []string {
	var lines []string
	if n.Report == nil {
		for _, c := range n.Gossiped {
			lines = append(lines, n.Node+": "+health.Words(c)+", "+lastGossiped)
		}
		return lines
	}
	for _, c := range n.Conditions {
		if c.Status == health.Yes {
			lines = append(lines, fmt.Sprintf("%s: %s, for %s", n.Node, c.Message, formatSeconds(c.For)))
		}
	}
	return lines
}

// formatUsedPercent returns the percentage of total that is not free, or "?" if it is unknown.
func formatUsedPercent(free, total health.Value) string {
	freeBytes, freeKnown := free.Get()
	totalBytes, totalKnown := total.Get()
	if !freeKnown || !totalKnown || totalBytes <= 0 {
		return "?"
	}
	freeShare := min(max(freeBytes/totalBytes, 0), 1)
	return fmt.Sprintf("%.0f%%", 100*(1-freeShare))
}

// truncate sanitizes s, and shortens it with an ellipsis to at most the given number of columns.
func truncate(s string, columns int) string {
	r := []rune(sanitize.Printable(s))
	if len(r) <= columns {
		return string(r)
	}
	return strings.TrimRight(string(r[:max(columns-1, 0)]), " ") + "…"
}
