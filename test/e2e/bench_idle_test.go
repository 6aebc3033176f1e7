//go:build bench

package e2e

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// serfVersion is the version of Serf that relevo uses.
const serfVersion = "v0.11.0"

// usage has the resources that a process has used since its start.
type usage struct {
	rss      float64 // MB
	own      float64 // MB of rss that are not pages of a file
	cpu      float64 // s
	switches float64
	written  float64 // kB, given to the block layer
}

// idle measures every agent for a minute, and a serf agent on each host for comparison.
func (b *bench) idle(p func(string, ...any)) {
	t, c := b.t, b.cluster()
	for _, n := range c.nodes[:3] {
		n.setSynchronous(t, true)
	}
	c.waitSteady(time.Minute)
	c.waitProtected(2)
	serf, err := hosts.Serf(t.Context(), os.Stderr, serfVersion)
	ok(t, err)
	for i, n := range c.nodes {
		ok(t, n.CopyIn(stepContext(t), serf, "/usr/local/bin/serf", 0o755))
		args := []string{"systemd-run", "--unit=serf", "/usr/local/bin/serf", "agent", "-bind=" + n.IP.String() + ":7960", "-rpc-addr=127.0.0.1:7373"}
		if i > 0 {
			args = append(args, "-join="+c.nodes[0].IP.String()+":7960")
		}
		_, err := n.Run(stepContext(t), args...)
		ok(t, err)
	}
	s, err := c.nodes[0].status(stepContext(t))
	ok(t, err)
	// Not a synchronisation: the measurement begins after the work of the start. Voters write down what the
	// others have promised a minute after the arbiter has changed.
	time.Sleep(90 * time.Second)
	before := b.usages()
	begin := time.Now()
	time.Sleep(time.Minute)
	minutes := time.Since(begin).Minutes()
	after := b.usages()
	p("Over a minute without a change, with a synchronous copy; `serf agent` on the same hosts is the baseline. Own memory is the unreclaimable part of RSS; the rest is mapped from the")
	p("binary, generously while memory is plentiful.\n")
	p("| process | RSS MB | own memory MB | CPU s/min | times serf's | voluntary switches/s | written to disk kB/min |\n|---|---|---|---|---|---|---|")
	var serfCPU float64 // the mean of all hosts
	for _, n := range c.nodes {
		serfCPU += (after[n.Name+"serf"].cpu - before[n.Name+"serf"].cpu) / float64(len(c.nodes))
	}
	for _, n := range c.nodes {
		role := "voter or member only"
		switch {
		case s.Master.Node == n.Name:
			role = "master"
		case n.Name != "n4":
			role = "standby"
		}
		if s.Quorum.Leader == n.Name {
			role += ", arbiter"
		}
		for _, unit := range []string{"relevo", "serf"} {
			x, y := before[n.Name+unit], after[n.Name+unit]
			name := "serf agent on " + n.Name
			if unit == "relevo" {
				name = "relevo on " + n.Name + " (" + role + ")"
			}
			p("| %s | %.1f | %.1f | %.2f | %.1f | %.0f | %.0f |", name, y.rss, y.own,
				(y.cpu-x.cpu)/minutes, (y.cpu-x.cpu)/serfCPU, (y.switches-x.switches)/minutes/60, (y.written-x.written)/minutes)
		}
	}
	for _, n := range c.nodes {
		_, err := n.Run(stepContext(t), "systemctl", "stop", "serf.service")
		ok(t, err)
	}
}

func (b *bench) usages() map[string]usage {
	out := map[string]usage{}
	for _, n := range b.c.nodes {
		for _, unit := range []string{"relevo", "serf"} {
			pid, err := n.Run(stepContext(b.t), "systemctl", "show", "--property=MainPID", "--value", unit+".service")
			ok(b.t, err)
			text, err := n.Script(stepContext(b.t), fmt.Sprintf("cd /proc/%s; cat status io; cat task/*/status | grep ^voluntary; sed 's/^/running: /' task/*/schedstat", strings.TrimSpace(pid)))
			ok(b.t, err)
			out[n.Name+unit] = parseUsage(text)
		}
	}
	return out
}

func parseUsage(text string) (u usage) {
	for l := range strings.Lines(text) {
		f := strings.Fields(l)
		if len(f) < 2 {
			continue
		}
		v, _ := strconv.ParseFloat(f[1], 64)
		switch f[0] {
		case "VmRSS:":
			u.rss = v / 1000
		case "RssAnon:":
			u.own = v / 1000
		case "write_bytes:":
			u.written = v / 1000
		case "voluntary_ctxt_switches:":
			u.switches += v // a sum over threads; the process's own line counts only the first one
		case "running:":
			u.cpu += v / 1e9 // The ticks in /proc/PID/stat are too coarse for an idle process.
		}
	}
	return u
}
