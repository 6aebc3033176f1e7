//go:build bench

package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

const (
	servicesEach = 10
	scaleCuts    = 3
	// afterBoot is when the idle cost is measured: the connections of the boot are closed by then.
	afterBoot = 90 * time.Second
)

// yieldingAvahi gives avahi-daemon a fifth of the agent's weight. On a real host CPUWeight=500 in relevo.service does
// that, but test hosts have no CPU controller. Without one, Linux shares the processors by session first.
const yieldingAvahi = `[Service]
Nice=7
ExecStartPost=-/bin/sh -c 'echo 7 >/proc/${MAINPID}/autogroup'
`

// scale has the figures of one size of cluster. Times are in seconds.
type scale struct {
	bootAPI, bootSettled float64
	bootAnnounced        float64
	restarts, searches   int // of agents and of their searches, after that boot
	failover, status     sample
	idle                 []idleUse // by host; the first five vote
	justOff, longOff     shownStatus
}

// idleUse is what an agent uses in a minute without a change.
type idleUse struct{ cpu, own, received float64 }

// shownStatus describes one run of `relevo status`.
type shownStatus struct {
	seconds float64
	lines   int // on a terminal of 80 columns
}

// fifty compares a cluster of 5 hosts with one of 50.
func (b *bench) fifty(p func(string, ...any)) {
	var small, large scale
	b.t.Run("50 hosts", func(t *testing.T) { large = measureScale(t, 50) })
	b.t.Run("5 hosts", func(t *testing.T) { small = measureScale(t, 5) })
	if b.t.Failed() {
		b.t.FailNow()
	}
	p("| | 5 hosts | 50 hosts | ratio | aim |\n|---|---|---|---|---|")
	row := func(name string, aim float64, of func(scale) float64) {
		ratio := of(large) / of(small)
		p("| %s | %.2f | %.2f | %.2f | %s |", name, of(small), of(large), ratio, againstAim(ratio, aim, ""))
	}
	for _, m := range []struct {
		name string
		aim  float64
		of   func(idleUse) float64
	}{
		{"idle CPU, s/min", 2, func(u idleUse) float64 { return u.cpu }},
		{"own memory, MB", 1.3, func(u idleUse) float64 { return u.own }},
		{"received by the idle host, kB/min", 0, func(u idleUse) float64 { return u.received }},
	} {
		row(m.name+": mean of the voters", m.aim, func(s scale) float64 { return meanUse(s.idle[:5], m.of) })
		row("… the highest of all", m.aim, func(s scale) float64 {
			return m.of(slices.MaxFunc(s.idle, func(x, y idleUse) int { return cmp.Compare(m.of(x), m.of(y)) }))
		})
		p("| … mean of the other 45 | | %.2f | | |", meanUse(large.idle[5:], m.of))
	}
	row(fmt.Sprintf("power cut of the master to the first write, s: median of %d", scaleCuts), 1.2, func(s scale) float64 { return s.failover.at(0.5) })
	row("boot of all at once to the first write, s", 0, func(s scale) float64 { return s.bootAPI })
	row("… until each agent lists all services, s", 0, func(s scale) float64 { return s.bootSettled })
	row("… until `avahi-browse` finds them all and `status` is OK, s", 0, func(s scale) float64 { return s.bootAnnounced })
	p("| … restarts of agents, and of Avahi searches | %d, %d | %d, %d | | |", small.restarts, small.searches, large.restarts, large.searches)
	p("| `relevo status`, s: slowest of %d | %.2f | %.2f | | %s |", len(large.status), small.status.at(1), large.status.at(1), againstAim(large.status.at(1), 1, " s"))
	off := func(when string, s shownStatus) {
		p("| … %s | | %.2f s, %d lines | | %s; %s |", when, s.seconds, s.lines, againstAim(s.seconds, 1, " s"), againstAim(float64(s.lines), 24, " lines"))
	}
	off("45 hosts off, before gossip has noticed", large.justOff)
	off("45 hosts off, and known as lost", large.longOff)
}

// againstAim returns the cell for an upper limit; 0 = there is none.
func againstAim(value, aim float64, unit string) string {
	switch {
	case aim == 0:
		return ""
	case value > aim:
		return fmt.Sprintf("%g%s: **missed**", aim, unit)
	}
	return fmt.Sprintf("%g%s: met", aim, unit)
}

func meanUse(all []idleUse, of func(idleUse) float64) float64 {
	sum := 0.0
	for _, u := range all {
		sum += of(u)
	}
	return sum / float64(len(all))
}

func measureScale(t *testing.T, size int) (s scale) {
	defer func() { t.Logf("%+v", s) }()
	c := newClusterOf(t, size)
	client := c.nodes[4]

	begin := c.powerOnAtOnce(c.nodes)
	ok(t, hosts.Until(within(t, 5*time.Minute), "a write through the virtual IP", func(ctx context.Context) error {
		_, err := c.client(client, 2*time.Second).Create(ctx, configMap(fmt.Sprint("boot", time.Now().UnixNano())), metav1.CreateOptions{})
		return err
	}))
	s.bootAPI = time.Since(begin).Seconds()
	t.Logf("first write after %.0f s", s.bootAPI)
	c.waitSettled()
	s.bootSettled = time.Since(begin).Seconds()
	c.waitAnnounced()
	settled := time.Now()
	s.bootAnnounced = settled.Sub(begin).Seconds()
	for _, n := range c.nodes {
		journal, err := n.Run(stepContext(t), "journalctl", "--boot", "--unit=relevo.service", "--output=cat")
		ok(t, err)
		s.restarts += strings.Count(journal, "Scheduled restart job")
		s.searches += strings.Count(journal, "the search for services was interrupted")
	}
	t.Logf("after the boot: %+v", s)

	time.Sleep(time.Until(settled.Add(afterBoot))) // not a synchronisation
	s.idle = c.idleMinute()
	for range 5 { // the first has to connect to all members
		s.status = append(s.status, c.runStatus(client).seconds)
	}
	t.Logf("after the idle minute: %+v", s)

	for i := range scaleCuts {
		master := c.node(c.waitFailoverPossible().Master.Node)
		cut := c.powerOff(master)
		written := (&race{c: c, client: client}).firstWrite(fmt.Sprint("first", i))
		s.failover = append(s.failover, written.at.Sub(cut).Seconds())
		ok(t, master.Boot(stepContext(t)))
	}
	t.Logf("failovers: %v", s.failover)
	if size == 5 {
		return s
	}

	c.waitFailoverPossible()
	for _, n := range c.nodes[5:] {
		ok(t, n.LinkDown(t.Context()))
	}
	s.justOff = c.runStatus(client)
	// After a boot the five know at once who is missing. Gossip would have to probe each.
	ok(t, c.lab.PowerCut(within(t, 5*time.Minute)))
	c.powerOnAtOnce(c.nodes[:5])
	c.waitFailoverPossible()
	s.longOff = c.runStatus(client)
	return s
}

// newClusterOf returns a cluster in which n1 to n5 vote, with all hosts off.
func newClusterOf(t *testing.T, size int) *cluster {
	o := options{extra: "max_failovers: 100\n"}
	c := newCluster(t, o)
	c.growTo(5)
	c.waitStatusOf("five voters", func(s api.Status) bool { return s.Quorum.Voters == 5 })
	c.growTo(size)
	ctx := within(t, 5*time.Minute)
	for _, n := range c.nodes {
		ok(t, hosts.Until(ctx, n.Name+" to store the whole roster", func(context.Context) error {
			path, err := n.Path("/var/lib/relevo/trust.json")
			if err != nil {
				return err
			}
			var stored struct{ Roll struct{ Members []any } }
			err = json.Unmarshal([]byte(first(os.ReadFile(path))), &stored)
			if err == nil && len(stored.Roll.Members) < size {
				return fmt.Errorf("it has %d members", len(stored.Roll.Members))
			}
			return err
		}))
	}
	ok(t, c.lab.PowerCut(ctx))
	for i, n := range c.nodes {
		ok(t, n.WriteFile(ctx, "/etc/relevo/relevo.yaml", []byte(config(n.Name, i < o.candidates(), o)), 0o640))
		ok(t, writeServices(ctx, n))
		ok(t, n.WriteFile(ctx, "/etc/systemd/system/avahi-daemon.service.d/bench.conf", []byte(yieldingAvahi), 0o644))
	}
	return c
}

func writeServices(ctx context.Context, n *node) error {
	var list strings.Builder
	for i := range servicesEach {
		fmt.Fprintf(&list, "- {name: Service %d on %s, type: _http._tcp, port: %d}\n", i, n.Name, 8000+i)
	}
	return n.WriteFile(ctx, "/etc/relevo/services.d/bench.yaml", []byte(list.String()), 0o644)
}

// growTo adds members that are no candidates. They join without mDNS, which saves minutes.
func (c *cluster) growTo(size int) {
	t, founder := c.t, c.nodes[0]
	o := options{extra: fmt.Sprintf("max_failovers: 100\nmdns: {backend: off}\njoin: [%s]\n", founder.IP)}
	deb := debFile(t, version)
	g, ctx := errgroup.WithContext(within(t, 10*time.Minute))
	g.SetLimit(4)
	first := len(c.nodes)
	for len(c.nodes) < size {
		added, err := c.lab.AddHosts(ctx, fmt.Sprint("n", len(c.nodes)+1))
		ok(t, err)
		c.nodes = append(c.nodes, &node{added[0]})
	}
	for _, n := range c.nodes[first:] {
		g.Go(func() error {
			if err := n.Boot(ctx); err != nil {
				return err
			}
			if err := n.CopyIn(ctx, deb, "/run/relevo.deb", 0o644); err != nil {
				return err
			}
			if _, err := n.Script(ctx, "systemctl stop avahi-daemon.socket avahi-daemon && dpkg --force-unsafe-io -i /run/relevo.deb"); err != nil {
				return err
			}
			if err := n.WriteFile(ctx, "/etc/relevo/relevo.yaml", []byte(config(n.Name, false, o)), 0o640); err != nil {
				return err
			}
			invitation, err := founder.inviteServer(ctx, n)
			if err != nil {
				return err
			}
			return n.pipe(ctx, strings.NewReader(invitation), "relevo", "join", "-")
		})
	}
	ok(t, g.Wait())
	for _, n := range c.nodes[first:] {
		_, err := n.Run(stepContext(t), "systemctl", "start", "--no-block", "relevo.service")
		ok(t, err)
	}
}

// powerOnAtOnce switches hosts on, and returns that moment.
func (c *cluster) powerOnAtOnce(nodes []*node) time.Time {
	ctx := within(c.t, 5*time.Minute)
	begin := time.Now()
	var g errgroup.Group
	for _, n := range nodes {
		g.Go(func() error { return n.PowerOn(ctx) })
	}
	ok(c.t, g.Wait())
	return begin
}

// waitSettled waits until each agent lists the services of all.
func (c *cluster) waitSettled() {
	ctx := within(c.t, 5*time.Minute)
	for _, n := range c.nodes {
		ok(c.t, hosts.Until(ctx, n.Name+" to list all services", func(ctx context.Context) error {
			client, err := n.agent()
			if err != nil {
				return err
			}
			defer client.Close()
			list, err := client.Services(ctx)
			if want := len(c.nodes) * (servicesEach + 1); err == nil && len(list.Services) < want {
				return fmt.Errorf("it lists %d of %d", len(list.Services), want)
			}
			return err
		}))
	}
}

// waitAnnounced waits until mDNS has the services of all, and the status has no problem.
func (c *cluster) waitAnnounced() {
	want := len(c.nodes) * servicesEach
	// One browser stays open, because each new one would ask all hosts again.
	_, err := c.nodes[4].Script(within(c.t, 10*time.Minute), fmt.Sprintf(`avahi-browse -p _http._tcp >/run/browsed 2>&1 &
until [ $(grep '^+;eth0;IPv4;Service' /run/browsed | sort -u | wc -l) -ge %d ]; do kill -0 $! || exit 1; sleep 1; done
kill $!`, want))
	ok(c.t, err)
	c.waitStatusOf("no problem", func(s api.Status) bool { return !s.Degraded() })
}

// waitFailoverPossible waits for two confirming standbys, and an arbiter that is not the master.
func (c *cluster) waitFailoverPossible() api.Status {
	return c.waitStatusOf("a possible failover", func(s api.Status) bool {
		return s.Master != nil && s.Failover.Possible && s.Quorum.Leader != s.Master.Node && s.Writes != nil && len(s.Writes.By) == 2
	})
}

// waitStatusOf asks only n5, since each status calls all members.
func (c *cluster) waitStatusOf(what string, done func(api.Status) bool) (s api.Status) {
	ok(c.t, hosts.Until(within(c.t, 3*time.Minute), what, func(ctx context.Context) (err error) {
		s, err = c.nodes[4].status(ctx)
		if err == nil && !done(s) {
			return fmt.Errorf("the problems are %+v", s.Problems)
		}
		return err
	}))
	return s
}

func (c *cluster) runStatus(n *node) shownStatus {
	begin := time.Now()
	text, err := n.Script(stepContext(c.t), "cd /; script -qec 'stty cols 80; NO_COLOR=1 relevo status' /dev/null || [ $? = 3 ]")
	ok(c.t, err)
	if strings.Contains(text, "DEGRADED") {
		c.t.Log(text)
	}
	return shownStatus{time.Since(begin).Seconds(), strings.Count(text, "\n")}
}

// idleMinute measures all agents. It starts no process meanwhile.
func (c *cluster) idleMinute() []idleUse {
	var dirs []string
	for _, n := range c.nodes {
		pid, err := n.Run(stepContext(c.t), "systemctl", "show", "--property=MainPID", "--value", "relevo.service")
		ok(c.t, err)
		dir, err := n.Path("/proc/" + strings.TrimSpace(pid))
		ok(c.t, err)
		dirs = append(dirs, dir)
	}
	var out []idleUse
	for _, dir := range dirs {
		out = append(out, useSoFar(c.t, dir))
	}
	time.Sleep(time.Minute)
	for i, dir := range dirs {
		now := useSoFar(c.t, dir)
		out[i] = idleUse{now.cpu - out[i].cpu, now.own, now.received - out[i].received}
	}
	return out
}

// useSoFar reads a process's directory in /proc.
func useSoFar(t *testing.T, dir string) idleUse {
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(dir, name))
		ok(t, err)
		return string(text)
	}
	threads, err := os.ReadDir(filepath.Join(dir, "task"))
	ok(t, err)
	text := read("status")
	for _, thread := range threads {
		text += "running: " + read("task/"+thread.Name()+"/schedstat")
	}
	u := parseUsage(text)
	_, counters, _ := strings.Cut(read("net/dev"), "eth0:")
	received, err := strconv.ParseFloat(strings.Fields(counters)[0], 64)
	ok(t, err)
	return idleUse{u.cpu, u.own, received / 1000}
}
