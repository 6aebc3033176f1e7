package cli

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/health"
)

func newHealthCommand(a *App) *cobra.Command {
	return QueryCommand[api.Health]{
		Use:   "health [NODE]",
		Short: "Show the health of the hosts",
		Long:  "Show the health of all hosts, or the details of one.\n\nExit code 3 if one of these hosts has a problem, or is unreachable.",
		Args:  cobra.MaximumNArgs(1),
		Ask: func(ctx context.Context, c *api.Client, args []string) (api.Health, error) {
			h, err := c.Health(ctx)
			if err != nil || len(args) == 0 {
				return h, err
			}
			var names []string
			for _, n := range h.Nodes {
				if n.Node == args[0] {
					return api.Health{Nodes: []api.NodeHealth{n}}, nil
				}
				names = append(names, n.Node)
			}
			if len(names) == 0 {
				return h, errors.New("no host has reported its health yet: try again in a few seconds")
			}
			return h, fmt.Errorf("no host is called %q: choose one of %s", args[0], strings.Join(names, ", "))
		},
		Show: showHealth,
		Code: func(h api.Health) int {
			if len(healthProblems(h)) > 0 {
				return ExitDegraded
			}
			return ExitOK
		},
	}.Command(a)
}

// memberLost is the status of a member that gossip has lost. One that has left is not listed.
const memberLost = "failed"

// lastGossiped follows a condition of a board that does not report.
const lastGossiped = "last reported by gossip"

// healthProblems returns the conditions that hold on the boards as problems, and the boards that the
// others have lost.
func healthProblems(h api.Health) []api.Problem {
	var out []api.Problem
	for _, n := range h.Nodes {
		for _, c := range n.Conditions {
			if c.Status == health.Yes {
				out = append(out, api.Problem{Severity: api.Warning, What: fmt.Sprintf("%s: %s", n.Node, Dash(c.Message)), Do: c.Advice})
			}
		}
		if n.Report != nil {
			continue
		}
		if n.Status == memberLost {
			out = append(out, api.Problem{Severity: api.Warning, What: n.Node + ": it is off, or cut off from the others",
				Do: "check its power and its network; if it is gone for good: `sudo relevo remove " + n.Node + "`"})
		}
		for _, c := range n.Gossiped {
			out = append(out, api.Problem{Severity: api.Warning, What: n.Node + ": " + health.Words(c), Why: string(c) + ", " + lastGossiped, Do: health.Advice(c)})
		}
	}
	return out
}

func showHealth(p *Printer, h api.Health, args []string) {
	if len(h.Nodes) == 0 {
		p.Text("No host has reported its health yet.")
		return
	}
	if problems := healthProblems(h); len(problems) > 0 {
		ShowProblems(p, problems)
		p.Line()
	}
	if len(args) > 0 {
		for _, n := range h.Nodes {
			showBoard(p, n)
		}
		return
	}
	var rows [][]Span
	for _, n := range h.Nodes {
		r := n.Report
		if r == nil {
			none := Span{Text: "-"}
			rows = append(rows, []Span{{Text: n.Node}, none, none, none, none, none, none, {Text: "no report: " + Dash(n.Why)}})
			continue
		}
		disk := "?"
		if len(r.Disks) > 0 {
			disk = free(r.Disks[0].Free, r.Disks[0].Total)
		}
		rows = append(rows, []Span{{Text: n.Node}, {Text: number(r.CPUPercent, "%.0f %%")}, {Text: number(r.Load1, "%.2f")},
			{Text: free(r.MemoryAvailable, r.MemoryTotal)}, {Text: disk}, {Text: number(r.Temperature, "%.0f °C")}, {Text: uptime(r.Uptime)}, {Text: Dash(r.Board.Model)}})
	}
	p.Table([]string{"NODE", "CPU", "LOAD", "MEMORY FREE", "DISK FREE", "TEMP", "UP", "BOARD"}, rows)
}

// showBoard writes everything that is known of a board, and why the rest is unknown.
func showBoard(p *Printer, n api.NodeHealth) {
	r := n.Report
	if r == nil {
		p.Text("%s: no report: %s", n.Node, Dash(n.Why))
		return
	}
	p.Table(nil, boardDetails(p, n.Node, r))
	p.Line()
	var rows [][]Span
	for _, c := range n.Conditions {
		status := Span{Text: c.Status.String()}
		message := ""
		switch c.Status {
		case health.Yes:
			status.Colour, message = Yellow, c.Message
		case health.Maybe:
			status.Colour, message = Faint, c.Message
		}
		rows = append(rows, []Span{{Text: string(c.Type)}, status, {Text: seconds(c.For)}, {Text: weighs(c.Type)}, {Text: message}})
	}
	if len(rows) > 0 {
		p.Table([]string{"CONDITION", "HOLDS", "FOR", "LEASE", ""}, rows)
	}
}

// weighs returns whether a condition counts against a host when the master is chosen.
func weighs(t health.Type) string {
	if health.WeightOf(t).StandbyAfter < 0 {
		return "-"
	}
	return "weighs"
}

// boardDetails returns what was measured, without what the board does not have.
func boardDetails(p *Printer, node string, r *health.Report) details {
	rows := details{{{Faint, "Node"}, {Bold, node}}}
	row := rows.row
	row("Board", Dash(r.Board.Model), with("serial ", r.Board.Serial), with("in a container of ", r.Board.Container))
	row("Measured", p.Since(r.At)+" ago")
	row("Up", uptime(r.Uptime), with("after ", r.Boot.Cause))
	row("CPU", number(r.CPUPercent, "%.0f %%")+" of "+number(r.CPUs, "%.0f cores"), known(r.IOWaitPercent, "%.0f %% waiting for I/O"), frequency(r))
	row("Load", number(r.Load1, "%.2f")+" "+number(r.Load5, "%.2f")+" "+number(r.Load15, "%.2f"))
	if _, ok := r.Pressure.CPU.Some60.Get(); ok {
		row("Waiting", "for the CPU "+number(r.Pressure.CPU.Some60, "%.0f %%"), "for memory "+number(r.Pressure.Memory.Some60, "%.0f %%"), "for I/O "+number(r.Pressure.IO.Some60, "%.0f %%")+" of the last minute")
	}
	row("Memory", free(r.MemoryAvailable, r.MemoryTotal)+" free", known(r.OOMKills, "%.0f processes killed for lack of it, or at their limit"))
	row("Swap", swap(r), zram(r))
	row("Temperature", number(r.Temperature, "%.1f °C"), cooling(r))
	row("Power", "under-voltage: "+r.Power.UnderVoltage.String(), known(r.Power.UnderVoltages, "%.0f times since the agent started"), "throttled: "+r.Power.Throttled.String(), known(r.Power.SupplyAmperes, "supply of %.1f A"))
	for _, d := range r.Disks {
		row("Disk", d.Path+": "+free(d.Free, d.Total)+" free", "read-only: "+d.ReadOnly.String(), with("on ", d.Device))
	}
	for _, e := range r.Ext4 {
		row("ext4", e.Device+": "+number(e.Errors, "%.0f errors"))
	}
	for _, d := range r.Drives {
		row("Drive", d.Name, known(d.WriteSeconds, "%.3f s per write"), known(d.FlushSeconds, "%.3f s per flush"), known(d.Errors, "%.0f errors"), known(d.WornPercent, "%.0f %% of its life used"))
	}
	row("Own writes", number(r.Writes.Count, "%.0f"), known(r.Writes.Slowest, "slowest lately %.3f s"), known(r.Writes.Failed, "%.0f failed"))
	for _, l := range r.Links {
		row("Link", l.Name, map[health.Truth]string{health.Yes: "up", health.No: "down"}[l.Up], speed(l.Speed), known(l.Signal, "%.0f dBm"), known(l.CarrierChanges, "%.0f changes"), known(l.Errors, "%.0f errors"))
	}
	row("Clock", "synchronized: "+r.Clock.Synchronized.String(), "keeps time without power: "+r.Clock.RTC.String())
	row("Kubernetes", "memory cgroup: "+r.MemoryCgroup.String())
	if r.Units.Known {
		row("Failed units", Dash(strings.Join(r.Units.Failed, " ")))
	}
	row("Agent", known(health.Of(mega(r.Agent.Memory)), "%.0f MB of memory"), number(r.Agent.Files, "%.0f files open"))
	for _, u := range r.Unknown {
		row("Unknown", u.What+": "+u.Why)
	}
	return rows
}

// with puts words before a text, and returns "" if the text is empty.
func with(words, text string) string {
	if text == "" {
		return ""
	}
	return words + text
}

// known formats a value, and returns "" if it is unknown. number returns "?" then.
func known(v health.Value, format string) string {
	if n, ok := v.Get(); ok {
		return fmt.Sprintf(format, n)
	}
	return ""
}

// mega returns a value in millions, or NaN if it is unknown: health.Of makes that unknown again.
func mega(v health.Value) float64 {
	n, ok := v.Get()
	if !ok {
		return math.NaN()
	}
	return n / 1e6
}

func frequency(r *health.Report) string {
	now, ok := r.CPUHertz.Get()
	if !ok {
		return ""
	}
	return fmt.Sprintf("%.0f MHz", now/1e6) + with(" of ", known(health.Of(mega(r.CPUMaxHertz)), "%.0f"))
}

func swap(r *health.Report) string {
	total, ok := r.SwapTotal.Get()
	if !ok {
		return "?"
	}
	if total == 0 {
		return "none"
	}
	used, _ := r.SwapUsed.Get()
	return Size(used) + " used of " + Size(total)
}

func zram(r *health.Report) string {
	data, ok := r.ZramData.Get()
	if !ok {
		return ""
	}
	memory, _ := r.ZramMemory.Get()
	return Size(data) + " compressed into " + Size(memory) + " of memory"
}

func cooling(r *health.Report) string {
	var parts []string
	for _, c := range r.Cooling {
		if state, ok := c.State.Get(); ok && state > 0 {
			parts = append(parts, fmt.Sprintf("%s at %.0f of %s", c.Type, state, number(c.Max, "%.0f")))
		}
	}
	return strings.Join(parts, ", ")
}

func speed(v health.Value) string {
	n, ok := v.Get()
	if !ok {
		return ""
	}
	return fmt.Sprintf("%.0f Mbit/s", n/1e6)
}

// conditionNames joins the names of conditions for one cell of a table.
func conditionNames(types []health.Type) string {
	var out []string
	for _, t := range types {
		out = append(out, string(t))
	}
	return strings.Join(out, " ")
}

func number(v health.Value, format string) string {
	n, ok := v.Get()
	if !ok {
		return "?"
	}
	return fmt.Sprintf(format, n)
}

func free(part, whole health.Value) string {
	a, ok1 := part.Get()
	b, ok2 := whole.Get()
	if !ok1 || !ok2 {
		return "?"
	}
	return Size(a) + " of " + Size(b)
}

func uptime(v health.Value) string {
	n, ok := v.Get()
	if !ok {
		return "?"
	}
	return seconds(n)
}
