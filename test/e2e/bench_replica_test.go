//go:build bench

package e2e

import (
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"time"
)

// losses has the results of power cuts of the master, while eight clients write to kine 400 times a
// second and both standbys follow.
type losses struct {
	acked, lost int
	age         sample // ms between a round's oldest lost write and the cut; 0 = none lost
	writes      sample // a second
}

func (b *bench) powerCuts(p func(string, ...any)) {
	var l losses
	for i := range lossRuns {
		b.cutPower(&l, i)
	}
	p("On hosts, %d rounds at %.0f writes/s lost %d of %d acknowledged writes, at most %.1f ms old.", len(l.age), l.writes.at(0.5), l.lost, l.acked, l.age.at(1))
	m := b.replicaBenchmarks("Cut")
	p("Without hosts, %.0f rounds at %.0f writes/s lost %.0f of %.0f: %.1f ms old at the median, and **%.1f** at the 99th percentile.",
		m["Cut rounds"], m["Cut writes/s"], m["Cut lost"], m["Cut acked"], m["Cut ms-median"], m["Cut ms-p99"])
}

func (b *bench) cutPower(l *losses, i int) {
	t, c := b.t, b.cluster()
	c.waitSteady(2 * time.Minute)
	n4 := c.nodes[3]
	s, err := n4.status(stepContext(t))
	ok(t, err)
	m := c.node(s.Master.Node)
	begin := time.Now()
	k := c.startKineWriters(n4, fmt.Sprintf("loss%d", i))
	k.writers[0].waitFor(t, 100, time.Minute)
	rate := float64(k.count()) / time.Since(begin).Seconds()
	cut := c.powerOff(m)
	k.writers[0].waitFor(t, 20, 2*time.Minute)
	missing := k.check(c)
	age := 0.0
	for _, l := range missing {
		age = max(age, ms(cut.Sub(l.at)))
	}
	t.Logf("round %d: %.0f writes/s, %d lost, the oldest acknowledged %.1f ms before the cut", i, rate, len(missing), age)
	l.acked, l.lost, l.age, l.writes = l.acked+k.count(), l.lost+len(missing), append(l.age, age), append(l.writes, rate)
	next := c.waitMasterSeenBy(2*time.Minute, n4, s.Term+1)
	ok(t, m.Boot(stepContext(t)))
	c.waitReady(2*time.Minute, next, s.Term+1)
	c.acknowledge(t)
}

func (b *bench) replicationCost(p func(string, ...any)) {
	m := b.replicaBenchmarks("FirstCopy|Idle|Tailing")
	p("| processors | share | control |\n|---|---|---|")
	for _, x := range []struct{ name, what string }{
		{"shared", "everything on all, which the clients keep busy"},
		{"board", "the standby on its own, all else on one, which the clients keep busy"},
		{"apart", "kine on one, all else on the others"},
		{"api", "the standby on its own, all else on one, with the API server, whose clients keep it busy"},
		{"etcd4", "etcd in the place of kine, everything on all, which the clients keep busy"},
		{"etcd1", "the same with one client"},
	} {
		v := func(unit string) float64 { return m["Tailing/"+x.name+" "+unit] }
		p("| %s | **%.3f** (%.3f to %.3f) | %.3f (%.3f to %.3f) |", x.what, v("ratio"), v("ratio-p25"), v("ratio-p75"), v("control"), v("control-p25"), v("control-p75"))
	}
	one := func(unit string) float64 { return 1000 / m["Tailing/etcd1 writes/s-"+unit] }
	p("\nWith etcd a write of one client takes %.2f ms with a standby and %.2f without.\n", one("tailed"), one("alone"))
	p("Initial sync of 100 000 rows of 1 KiB over loopback: %.1f s, %.1f MB of the agent's memory at most, %.0f MB written; aims: 20 s, 32 MB.\n", m["FirstCopy s"], m["FirstCopy MB-peak"], m["FirstCopy MB-written"])
	p("A standby's idle writes with a `sync_interval` of 1 s are %.1f times those with the default of 30 s, and with 60 s %.1f times.",
		m["Idle/1s kB/min"]/m["Idle/30s kB/min"], m["Idle/60s kB/min"]/m["Idle/30s kB/min"])
}

// replicaBenchmarks runs benchmarks of agent/replica. It returns the results by benchmark and unit.
func (b *bench) replicaBenchmarks(which string) map[string]float64 {
	out, err := exec.CommandContext(b.t.Context(), "go", "test", "-tags", "bench", "../../agent/replica", "-run", "^$", "-bench", which, "-benchtime", "1x", "-timeout", "30m").CombinedOutput()
	b.t.Logf("%s", out)
	ok(b.t, err)
	m := map[string]float64{}
	for l := range strings.Lines(string(out)) {
		f := strings.Fields(l)
		if len(f) < 4 || !strings.HasPrefix(f[0], "Benchmark") {
			continue
		}
		name, _, _ := strings.Cut(strings.TrimPrefix(f[0], "Benchmark"), "-")
		for i := 2; i+1 < len(f); i += 2 {
			m[name+" "+f[i+1]], _ = strconv.ParseFloat(f[i], 64)
		}
	}
	return m
}
