//go:build e2e && bench

package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

const (
	failovers = 10
	lossRuns  = 25
	bareRuns  = 5
	leaseTTL  = 6 * time.Second // the default of lease_ttl
)

// sample is a series of measurements, in seconds unless said otherwise.
type sample []float64

func (s sample) at(q float64) float64 {
	if len(s) == 0 {
		return 0
	}
	c := slices.Sorted(slices.Values(s))
	return c[min(len(c)-1, int(q*float64(len(c))))]
}

func (s sample) row() string {
	return fmt.Sprintf("%.3f | %.3f | %.3f", s.at(0), s.at(0.5), s.at(1))
}

// part is a section of docs/dev/benchmarks.md.
type part struct {
	title string
	make  func(p func(format string, args ...any))
}

// TestBench measures on test hosts and writes docs/dev/benchmarks.md. $BENCH limits it to the parts
// whose titles match; the others keep their text. With $BENCH_SHARED it does not wait for other labs to end.
func TestBench(t *testing.T) {
	wanted, err := regexp.Compile("(?i)" + os.Getenv("BENCH"))
	ok(t, err)
	if os.Getenv("BENCH_SHARED") == "" {
		release, err := hosts.Reserve(t.Context())
		ok(t, err)
		defer release()
	}
	const failoverTitle = "Failover: power cut of the master"
	b := &bench{t: t, steps: map[string]sample{}, wantBare: wanted.MatchString(failoverTitle)}
	parts := []part{
		{"Headline figures", b.headlines}, {"Two hosts beside three", b.pair},
		{"The address without a lease", b.address}, {"Host names", b.names}, {"Pods under packet loss", b.packetLoss},
		{"Everyday events on slow hosts", b.everyday}, {"Cost of durable writes", b.durable}, {"Durable writes under load", b.underLoad},
		{"Failing disks", b.disks}, {"Synchronous copy and watches", b.synchronous}, {"Fifty hosts", b.fifty},
		{"Failover with a backlog", b.backlog}, {"Failover with and without kine's VACUUM", b.vacuum},
		{"Cost of replication", b.replicationCost}, // before the next part starts hosts that stay
		{failoverTitle, b.failovers}, {"What is lost without a synchronous copy", b.powerCuts}, {"Replication lag", b.replication},
		{"Backups", b.backups}, {"Copies of changed blocks", b.changedBlocks}, {"Return of a protected namespace", b.volumes},
		{"Automatic failover of volumes", b.autoFailover},
		{"Planned stops", b.plannedStops}, {"Fence of a whole host", b.hostFence}, {"A hundred services", b.hundred},
		{"Idle cost", b.idle}, {"Size", b.size},
	}
	for _, x := range parts {
		if !wanted.MatchString(x.title) {
			continue
		}
		var text strings.Builder
		before := load()
		x.make(func(format string, args ...any) { fmt.Fprintf(&text, format+"\n", args...) })
		if text.Len() == 0 { // a trial, which only logs its results
			continue
		}
		figures := fmt.Sprintf("%s %s; load average %s before, %s after.\n\n%s\n", measuredOn, time.Now().UTC().Format(time.DateOnly), before, load(), strings.TrimSpace(text.String()))
		fmt.Printf("\n## %s\n\n%s", x.title, figures)
		const path = "../../docs/dev/benchmarks.md" // written after each part, because the next may fail
		page, err := os.ReadFile(path)
		ok(t, err)
		ok(t, os.WriteFile(path, []byte(withFigures(string(page), x.title, figures)), 0o644))
	}
}

// measuredOn begins the part of a section that a benchmark writes. The method above it is written by hand.
const measuredOn = "Measured on"

// withFigures replaces the figures of a section of the page, or adds the section.
func withFigures(page, title, figures string) string {
	const heading = "\n## "
	sections := strings.Split(page, heading)
	i := slices.IndexFunc(sections, func(s string) bool { return strings.HasPrefix(s, title+"\n") })
	if i < 0 {
		return page + heading + title + "\n\n" + figures
	}
	method, _, _ := strings.Cut(sections[i], "\n"+measuredOn)
	sections[i] = method + "\n" + figures
	return strings.Join(sections, heading)
}

// TestBenchKeepsMethods measures nothing.
func TestBenchKeepsMethods(t *testing.T) {
	const page = "# B\n\n## One\n\nHow.\n\nMeasured on Monday.\n\n1\n\n## Two\n\nText.\n"
	got := withFigures(withFigures(page, "One", "Measured on Friday.\n\n2\n"), "Three", "Measured on Friday.\n")
	if want := strings.Replace(page, "Monday.\n\n1", "Friday.\n\n2", 1) + "\n## Three\n\nMeasured on Friday.\n"; got != want {
		t.Errorf("the page is\n%s\nwant\n%s", got, want)
	}
}

type bench struct {
	t        *testing.T
	c        *cluster
	wantBare bool
	bare     sample

	total, silence      sample // from the power cut to the first write; longest time without a write
	steps               map[string]sample
	lost, acked         []int
	lostAge             sample // ms that a lost write was acknowledged before the cut
	killAcked, killLost int
	killGap             sample
}

// cluster sets up the cluster at the first call. Its copy is not synchronous.
func (b *bench) cluster() *cluster {
	if b.c == nil {
		o := options{extra: "max_failovers: 100\n", kine: true, async: true}
		if b.wantBare {
			o.bare = func(n *node) { b.bare = bareStarts(b.t, n) }
		}
		b.c = newCluster(b.t, o)
	}
	return b.c
}

// bareStarts measures the start of the control plane without relevo.
func bareStarts(t *testing.T, n *node) (seconds sample) {
	for range bareRuns {
		_, err := n.Run(stepContext(t), append([]string{"systemctl", "stop"}, reversed(hosts.Units)...)...)
		ok(t, err)
		begin := time.Now()
		_, err = n.Run(stepContext(t), append([]string{"systemctl", "start"}, hosts.Units...)...)
		ok(t, err)
		ok(t, hosts.Until(within(t, time.Minute), "/readyz", func(ctx context.Context) error {
			_, err := n.Run(ctx, "curl", "-sf", "--cacert", "/etc/kubernetes/pki/ca.crt", "https://127.0.0.1:6443/readyz")
			return err
		}))
		seconds = append(seconds, time.Since(begin).Seconds())
	}
	t.Logf("bare start of kine and the API server until /readyz: %s s", seconds.row())
	return seconds
}

func reversed(s []string) []string {
	s = slices.Clone(s)
	slices.Reverse(s)
	return s
}

// killControlPlane kills the control plane's processes under writes. systemd restarts them.
func (b *bench) killControlPlane() {
	t, c := b.t, b.cluster()
	n4 := c.nodes[3]
	s := c.waitMaster(time.Minute, "", 0)
	m := c.node(s.Master.Node)
	for i := range 5 {
		w := c.startWriter(n4, fmt.Sprintf("kill%d", i))
		w.waitFor(t, 200, time.Minute)
		_, err := m.Run(stepContext(t), append([]string{"systemctl", "kill", "--signal=KILL"}, hosts.Units...)...)
		ok(t, err)
		w.waitFor(t, 100, time.Minute)
		w.end()
		b.killLost += len(c.check(w, n4))
		b.killAcked += w.count()
		b.killGap = append(b.killGap, w.gap.Seconds())
	}
	c.waitReady(time.Minute, m.Name, s.Master.Term)
}

// failover cuts the power of the master under writes.
func (b *bench) failover() {
	t, c := b.t, b.cluster()
	c.waitSteady(2 * time.Minute)
	n4 := c.nodes[3]
	s, err := n4.status(stepContext(t))
	ok(t, err)
	m := c.node(s.Master.Node)
	w := c.startWriter(n4, fmt.Sprintf("term%d", s.Term))
	w.waitFor(t, 300, time.Minute)

	ok(t, m.LinkDown(stepContext(t)))
	cut := time.Now()
	ok(t, m.PowerCut(stepContext(t)))
	// A client with a new connection, like kubectl.
	ok(t, hosts.Until(within(t, 2*time.Minute), "a write through the virtual IP", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := c.client(n4, time.Second).Create(ctx, configMap(fmt.Sprintf("first-%d", s.Term+1)), metav1.CreateOptions{})
		return err
	}))
	b.total = append(b.total, time.Since(cut).Seconds())
	w.waitFor(t, 20, time.Minute)
	w.end()
	b.silence = append(b.silence, w.gap.Seconds())
	missing := c.check(w, n4)
	b.lost, b.acked = append(b.lost, len(missing)), append(b.acked, w.count())
	for _, l := range missing {
		b.lostAge = append(b.lostAge, float64(cut.Sub(l.at).Microseconds())/1000)
	}
	c.waitMaster(time.Minute, "", s.Term+1)
	now, err := n4.status(stepContext(t))
	ok(t, err)
	var h api.History
	ok(t, c.node(now.Master.Node).ask(stepContext(t), &h, "history"))
	b.step("term committed, after the power cut", h.Changes[0].At.Sub(cut).Seconds())
	for _, st := range h.Changes[0].Steps {
		b.step(st.Name, st.Seconds)
	}
	ok(t, m.Boot(stepContext(t)))
	c.waitReady(2*time.Minute, now.Master.Node, s.Term+1)
}

func (b *bench) step(name string, seconds float64) { b.steps[name] = append(b.steps[name], seconds) }

func (b *bench) failovers(p func(string, ...any)) {
	b.killControlPlane()
	for range failovers {
		b.failover()
	}
	p("%d times, under continuous writes, with asynchronous replication; seconds.\n", failovers)
	p("| step | least | median | most |\n|---|---|---|---|")
	p("| bare start of kine + kube-apiserver until /readyz, without relevo (%d times) | %s |", len(b.bare), b.bare.row())
	for _, name := range []string{"term committed, after the power cut", "verify", "aside", "install", "bump", "vip", "units", "readyz", "canary"} {
		if s := b.steps[name]; len(s) > 0 {
			p("| %s | %s |", name, s.row())
		}
	}
	p("| **power cut to the first write through the virtual IP** | %s |", b.total.row())
	p("| longest time without a write for the client that wrote before | %s |", b.silence.row())
	aim := leaseTTL.Seconds() + 1.5 + b.bare.at(0.5)
	p("\n`vip` runs beside the other steps. Aim at the median: lease TTL (6 s) + 1.5 s + the bare start = %.3f s; measured %.3f s.\n", aim, b.total.at(0.5))
	lost, acked := 0, 0
	for i := range b.lost {
		lost, acked = lost+b.lost[i], acked+b.acked[i]
	}
	p("%d of %d acknowledged writes were lost in these failovers.", lost, acked)
	if lost > 0 {
		p("The oldest of them was acknowledged %.1f ms before the link went down.", b.lostAge.at(1))
	}
	p("Control plane killed with -9 (5 times, systemd restarts it): %d of %d acknowledged writes lost; %.1f s without a write at the median.", b.killLost, b.killAcked, b.killGap.at(0.5))
}

func (b *bench) size(p func(string, ...any)) {
	t := b.t
	p("| architecture | binary MB | .deb MB |\n|---|---|---|")
	dist := filepath.Join(t.TempDir(), "dist")
	out, err := exec.CommandContext(t.Context(), "make", "-C", "../..", "deb", "DIST="+dist).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, arch := range []string{"armhf", "arm64", "amd64"} {
		debs, _ := filepath.Glob(filepath.Join(dist, "*_"+arch+".deb"))
		p("| %s | %.1f | %.1f |", arch, megabytes(t, filepath.Join(dist, "stage", "relevo-"+arch)), megabytes(t, debs[0]))
	}
}

func megabytes(t *testing.T, path string) float64 {
	st, err := os.Stat(path)
	ok(t, err)
	return float64(st.Size()) / 1e6
}

// load returns the load average of the last minute.
func load() string { return strings.Fields(first(os.ReadFile("/proc/loadavg")))[0] }

func first(b []byte, _ error) string { return strings.TrimSpace(string(b)) }
