package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/health"
)

func newHealthCommand(a *App) *cobra.Command {
	return QueryCommand[api.Health]{
		Use:      "health [NODE]",
		Short:    "Show the health of the hosts",
		Long:     "Show the health of all hosts, or the details of one.\n\nExit code 3 if one of these hosts has a problem, or is unreachable.",
		Args:     cobra.MaximumNArgs(1),
		Ask:      fetchHealth,
		Show:     showHealth,
		Degraded: func(h api.Health) bool { return len(healthProblems(h)) > 0 },
	}.Command(a)
}

// fetchHealth returns the health of all hosts, or only of the host that args names.
func fetchHealth(ctx context.Context, c *api.Client, args []string) (api.Health, error) {
	all, err := c.Health(ctx)
	if err != nil || len(args) == 0 {
		return all, err
	}
	var names []string
	for _, node := range all.Nodes {
		if node.Node == args[0] {
			return api.Health{Nodes: []api.NodeHealth{node}}, nil
		}
		names = append(names, node.Node)
	}
	if len(names) == 0 {
		return all, errors.New("no host has reported its health yet: try again in a few seconds")
	}
	return all, fmt.Errorf("no host is called %q: choose one of %s", args[0], strings.Join(names, ", "))
}

// statusFailed is the status of a member that gossip has lost. A member that has left is not listed.
const statusFailed = "failed"

// lastGossiped is appended to a health condition that is known only from gossip, since its host sends no report.
const lastGossiped = "last reported by gossip"

// healthProblems returns a problem for each health condition that holds, and for each host that gossip has lost.
func healthProblems(h api.Health) []api.Problem {
	var problems []api.Problem
	for _, n := range h.Nodes {
		for _, c := range n.Conditions {
			if c.Status == health.Yes {
				problems = append(problems, api.Problem{Severity: api.Warning, What: fmt.Sprintf("%s: %s", n.Node, Dash(c.Message)),
					Do: c.Advice})
			}
		}
		if n.Report != nil {
			continue
		}
		if n.Status == statusFailed {
			problems = append(problems, api.Problem{Severity: api.Warning, What: n.Node + ": it is off, or cut off from the others",
				Do: "check its power and its network; if it is gone for good: `sudo relevo remove " + n.Node + "`"})
		}
		for _, c := range n.Gossiped {
			problems = append(problems, api.Problem{Severity: api.Warning, What: n.Node + ": " + health.Words(c),
				Why: string(c) + ", " + lastGossiped, Do: health.Advice(c)})
		}
	}
	return problems
}

// showHealth writes the hosts' problems, and then a table of all hosts or, if args names one, its details.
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
			showHostHealth(p, n)
		}
		return
	}
	var rows [][]Span
	for _, n := range h.Nodes {
		r := n.Report
		if r == nil {
			none := Span{Text: "-"}
			rows = append(rows, []Span{{Text: n.Node}, none, none, none, none, none, none, {Text: whyNoReport(p, n)}})
			continue
		}
		disk := "?"
		if len(r.Disks) > 0 {
			disk = formatFree(r.Disks[0].Free, r.Disks[0].Total)
		}
		rows = append(rows, []Span{{Text: n.Node}, {Text: formatValue(r.CPUPercent, "%.0f %%")}, {Text: formatValue(r.Load1, "%.2f")},
			{Text: formatFree(r.MemoryAvailable, r.MemoryTotal)}, {Text: disk}, {Text: formatValue(r.Temperature, "%.0f °C")},
			{Text: formatUptime(r.Uptime)}, {Text: Dash(r.Board.Model)}})
	}
	p.Table([]string{"NODE", "CPU", "LOAD", "MEMORY FREE", "DISK FREE", "TEMP", "UP", "BOARD"}, rows)
}

// whyNoReport tells since when a host has sent no report, and why.
func whyNoReport(p *Printer, n api.NodeHealth) string {
	if n.Since.IsZero() {
		return "no report: " + Dash(n.Why)
	}
	return "no report for " + p.Since(n.Since) + ": " + Dash(n.Why)
}

// showHostHealth writes all measurements and conditions of one host, or why it has sent no report.
func showHostHealth(p *Printer, n api.NodeHealth) {
	r := n.Report
	if r == nil {
		p.Text("%s: %s", n.Node, whyNoReport(p, n))
		return
	}
	p.Table(nil, hostDetails(p, n.Node, r))
	p.Line()
	var rows [][]Span
	for _, c := range n.Conditions {
		status := Span{Text: c.Status.String()}
		message := ""
		switch c.Status {
		case health.Yes:
			status.Colour = Yellow
			message = c.Message
		case health.Maybe:
			status.Colour = Faint
			message = c.Message
		}
		rows = append(rows, []Span{{Text: string(c.Type)}, status, {Text: formatSeconds(c.For)},
			{Text: leaseEffect(c.Type)}, {Text: message}})
	}
	if len(rows) > 0 {
		p.Table([]string{"CONDITION", "HOLDS", "FOR", "LEASE", ""}, rows)
	}
}

// leaseEffect returns the table cell that shows whether a condition counts against a host when a master is chosen.
func leaseEffect(t health.Type) string {
	if health.WeightOf(t).StandbyAfter < 0 {
		return "-"
	}
	return "weighs"
}

// hostDetails returns a table of a host's measurements. It leaves out those that the hardware does not provide.
func hostDetails(p *Printer, node string, r *health.Report) detailTable {
	rows := detailTable{{{Faint, "Node"}, {Bold, node}}}
	rows.add("Board", Dash(r.Board.Model), withPrefix("serial ", r.Board.Serial), withPrefix("in a container of ", r.Board.Container))
	rows.add("Measured", p.Since(r.At)+" ago")
	rows.add("Up", formatUptime(r.Uptime), withPrefix("after ", r.Boot.Cause))
	rows.add("CPU", formatValue(r.CPUPercent, "%.0f %%")+" of "+formatValue(r.CPUs, "%.0f cores"),
		formatIfKnown(r.IOWaitPercent, "%.0f %% waiting for I/O"), formatFrequency(r))
	rows.add("Load", formatValue(r.Load1, "%.2f")+" "+formatValue(r.Load5, "%.2f")+" "+formatValue(r.Load15, "%.2f"))
	if _, ok := r.Pressure.CPU.Some60.Get(); ok {
		rows.add("Waiting", "for the CPU "+formatValue(r.Pressure.CPU.Some60, "%.0f %%"),
			"for memory "+formatValue(r.Pressure.Memory.Some60, "%.0f %%"),
			"for I/O "+formatValue(r.Pressure.IO.Some60, "%.0f %%")+" of the last minute")
	}
	rows.add("Memory", formatFree(r.MemoryAvailable, r.MemoryTotal)+" free",
		formatIfKnown(r.OOMKills, "%.0f processes killed for lack of it, or at their limit"))
	rows.add("Swap", formatSwap(r), formatZram(r))
	rows.add("Temperature", formatValue(r.Temperature, "%.1f °C"), formatCooling(r))
	rows.add("Power", "under-voltage: "+r.Power.UnderVoltage.String(),
		formatIfKnown(r.Power.UnderVoltages, "%.0f times since the agent started"),
		"throttled: "+r.Power.Throttled.String(), formatIfKnown(r.Power.SupplyAmperes, "supply of %.1f A"))
	addStorageDetails(&rows, r)
	for _, link := range r.Links {
		state := map[health.Truth]string{health.Yes: "up", health.No: "down"}[link.Up]
		rows.add("Link", link.Name, state, formatMillions(link.Speed, "%.0f Mbit/s"), formatIfKnown(link.Signal, "%.0f dBm"),
			formatIfKnown(link.CarrierChanges, "%.0f changes"), formatIfKnown(link.Errors, "%.0f errors"))
	}
	rows.add("Clock", "synchronized: "+r.Clock.Synchronized.String(), "keeps time without power: "+r.Clock.RTC.String())
	rows.add("Kubernetes", "memory cgroup: "+r.MemoryCgroup.String())
	if r.Units.Known {
		rows.add("Failed units", Dash(strings.Join(r.Units.Failed, " ")))
	}
	rows.add("Agent", formatMillions(r.Agent.Memory, "%.0f MB of memory"), formatValue(r.Agent.Files, "%.0f files open"))
	for _, unknown := range r.Unknown {
		rows.add("Unknown", unknown.What+": "+unknown.Why)
	}
	return rows
}

// addStorageDetails adds the rows about a host's file systems, its drives and the agent's own writes.
func addStorageDetails(rows *detailTable, r *health.Report) {
	for _, disk := range r.Disks {
		rows.add("Disk", disk.Path+": "+formatFree(disk.Free, disk.Total)+" free", "read-only: "+disk.ReadOnly.String(),
			withPrefix("on ", disk.Device))
	}
	for _, ext4 := range r.Ext4 {
		rows.add("ext4", ext4.Device+": "+formatValue(ext4.Errors, "%.0f errors"))
	}
	for _, drive := range r.Drives {
		rows.add("Drive", drive.Name,
			formatIfKnown(drive.WriteSeconds, "%.3f s per write"), formatIfKnown(drive.FlushSeconds, "%.3f s per flush"),
			formatIfKnown(drive.Errors, "%.0f errors"), formatIfKnown(drive.WornPercent, "%.0f %% of its life used"))
	}
	rows.add("Own writes", formatValue(r.Writes.Count, "%.0f"), formatIfKnown(r.Writes.Slowest, "slowest lately %.3f s"),
		formatIfKnown(r.Writes.Failed, "%.0f failed"))
}

// withPrefix returns prefix followed by text, or "" if text is empty.
func withPrefix(prefix, text string) string {
	if text == "" {
		return ""
	}
	return prefix + text
}

// formatIfKnown formats a measurement, and returns "" if it is unknown.
func formatIfKnown(v health.Value, format string) string {
	if n, ok := v.Get(); ok {
		return fmt.Sprintf(format, n)
	}
	return ""
}

// formatMillions formats a measurement in millions of its unit, and returns "" if it is unknown.
func formatMillions(v health.Value, format string) string {
	if n, ok := v.Get(); ok {
		return fmt.Sprintf(format, n/1e6)
	}
	return ""
}

// formatFrequency returns the CPU's current and highest frequency, as in "600 MHz of 1500", or "" if it is unknown.
func formatFrequency(r *health.Report) string {
	now, ok := r.CPUHertz.Get()
	if !ok {
		return ""
	}
	return fmt.Sprintf("%.0f MHz", now/1e6) + withPrefix(" of ", formatMillions(r.CPUMaxHertz, "%.0f"))
}

func formatSwap(r *health.Report) string {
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

// formatZram returns how much data compressed swap holds in how much memory, or "" if the host has none.
func formatZram(r *health.Report) string {
	data, ok := r.ZramData.Get()
	if !ok {
		return ""
	}
	memory, _ := r.ZramMemory.Get()
	return Size(data) + " compressed into " + Size(memory) + " of memory"
}

// formatCooling lists the cooling devices, such as fans, that are active, with their levels.
func formatCooling(r *health.Report) string {
	var parts []string
	for _, c := range r.Cooling {
		if state, ok := c.State.Get(); ok && state > 0 {
			parts = append(parts, fmt.Sprintf("%s at %.0f of %s", c.Type, state, formatValue(c.Max, "%.0f")))
		}
	}
	return strings.Join(parts, ", ")
}

// conditionNames joins the names of conditions for one cell of a table.
func conditionNames(types []health.Type) string {
	var names []string
	for _, t := range types {
		names = append(names, string(t))
	}
	return strings.Join(names, " ")
}

// formatValue formats a measurement, and returns "?" if it is unknown.
func formatValue(v health.Value, format string) string { return cmp.Or(formatIfKnown(v, format), "?") }

// formatFree formats two numbers of bytes as in "1.5 GB of 8.0 GB", and returns "?" if either is unknown.
func formatFree(free, total health.Value) string {
	freeBytes, freeKnown := free.Get()
	totalBytes, totalKnown := total.Get()
	if !freeKnown || !totalKnown {
		return "?"
	}
	return Size(freeBytes) + " of " + Size(totalBytes)
}

func formatUptime(v health.Value) string {
	n, ok := v.Get()
	if !ok {
		return "?"
	}
	return formatSeconds(n)
}
