//go:build bench

package e2e

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// serfVersion is the version of Serf that relevo uses.
const serfVersion = "v0.11.0"

// usage has the resources that a process has used since its start.
type usage struct {
	own      float64 // MB of the RSS that are not pages of a file
	cpu      float64 // s
	switches float64
	written  float64 // kB, given to the block layer
}

// settle is the time after which the work of a start is over. Voters write down what the others have promised a minute
// after the arbiter has changed.
const settle = 90 * time.Second

// idleWindow covers two of the collections that Go forces every two minutes.
const idleWindow = 4 * time.Minute

// idle measures the agents of two candidates and a voter, with a serf agent on each host for comparison. A second
// cluster rests meanwhile, whose arbiter runs the ARMv6 program.
func (b *bench) idle(p func(string, ...any)) {
	t := b.t
	program := armv6Program(t)
	c := newRestingCluster(t)
	emulated := newRestingCluster(t)
	zero := emulated.nodes[2]
	emulated.emulate(zero, program)
	c.startSerf()
	clusters := []*cluster{c, emulated}
	for _, each := range clusters {
		each.makeArbiter(each.nodes[2])
	}
	time.Sleep(settle) // not a synchronisation, like the next
	before := c.usages("relevo", "serf")
	counted := zero.instructions(t)
	time.Sleep(idleWindow)
	after := c.usages("relevo", "serf")
	counted = zero.instructions(t) - counted
	minutes := idleWindow.Minutes()
	for _, each := range clusters {
		each.wantRolesKept(each.nodes[2])
	}
	p("| process | own memory, MB | processor, s/min | times serf's | aim | voluntary switches/s | written, kB/min |\n|---|---|---|---|---|---|---|")
	var serf usage
	for _, n := range c.nodes {
		used, share := after[n.Name+"serf"].since(before[n.Name+"serf"]), 1/float64(len(c.nodes))
		serf.own += used.own * share
		serf.cpu += used.cpu * share
		serf.switches += used.switches * share
		serf.written += used.written * share
	}
	row := func(name, aim string, u usage) {
		p("| %s | %.1f | %.2f | %.1f | %s | %.0f | %.0f |", name, u.own, u.cpu/minutes, u.cpu/serf.cpu, aim, u.switches/minutes/60, u.written/minutes)
	}
	for i, role := range []struct{ name, aim string }{{"master", "2.5"}, {"standby", "1.5"}, {"arbiter", "1.5"}} {
		key := c.nodes[i].Name + "relevo"
		row(role.name, role.aim, after[key].since(before[key]))
	}
	row("`serf agent`", "", serf)
	p("\nThe arbiter on ARMv6 runs **%.2f million instructions a second** (aim: 3).", float64(counted)/1e6/idleWindow.Seconds())
}

// newRestingCluster has two candidates and a voter, and a synchronous copy.
func newRestingCluster(t *testing.T) *cluster {
	c := newCluster(t, options{small: true})
	c.waitProtected(1)
	return c
}

// startSerf starts a pool of bare serf agents, one on each host.
func (c *cluster) startSerf() {
	t := c.t
	serf, err := hosts.Serf(t.Context(), os.Stderr, serfVersion)
	ok(t, err)
	for i, n := range c.nodes {
		ok(t, n.CopyIn(stepContext(t), serf, "/usr/local/bin/serf", 0o755))
		args := []string{"systemd-run", "--unit=serf", "/usr/local/bin/serf", "agent", "-bind=" + n.IP.String() + ":7960", "-rpc-addr=127.0.0.1:7373"}
		if i > 0 {
			args = append(args, "-retry-join="+c.nodes[0].IP.String()+":7960", "-retry-interval=1s")
		}
		_, err := n.Run(stepContext(t), args...)
		ok(t, err)
	}
}

// makeArbiter restarts the standby's agent while that is the arbiter. The master passes the role on by itself.
func (c *cluster) makeArbiter(want *node) {
	t, standby := c.t, c.nodes[1]
	ok(t, hosts.Until(within(t, 5*time.Minute), want.Name+" is the arbiter", func(ctx context.Context) error {
		s, err := standby.status(ctx)
		if err != nil || s.Quorum.Leader == want.Name {
			return err
		}
		if s.Quorum.Leader == standby.Name {
			standby.must(t, "systemctl restart relevo")
		}
		return fmt.Errorf("the arbiter is %q", s.Quorum.Leader)
	}))
	c.waitProtected(1)
}

// wantRolesKept fails if the figures are not those of the roles that they name.
func (c *cluster) wantRolesKept(arbiter *node) {
	s, err := c.nodes[0].status(stepContext(c.t))
	ok(c.t, err)
	if s.Master.Node != c.nodes[0].Name || s.Quorum.Leader != arbiter.Name {
		c.t.Fatalf("the roles have changed: %s is the master, and %s the arbiter", s.Master.Node, s.Quorum.Leader)
	}
}

// since returns what was used after an earlier reading, and the present memory.
func (u usage) since(earlier usage) usage {
	return usage{own: u.own, cpu: u.cpu - earlier.cpu, switches: u.switches - earlier.switches, written: u.written - earlier.written}
}

func (c *cluster) usages(units ...string) map[string]usage {
	out := map[string]usage{}
	for _, n := range c.nodes {
		for _, unit := range units {
			pid, err := n.Run(stepContext(c.t), "systemctl", "show", "--property=MainPID", "--value", unit+".service")
			ok(c.t, err)
			text, err := n.Script(stepContext(c.t), fmt.Sprintf("cd /proc/%s; cat status io; cat task/*/status | grep ^voluntary; sed 's/^/running: /' task/*/schedstat", strings.TrimSpace(pid)))
			ok(c.t, err)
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
