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

	"relevo.dev/relevo/test/hosts"
)

const (
	lossRuns = 25
	bareRuns = 5
	leaseTTL = 6 * time.Second // the default of lease_ttl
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
	b := &bench{t: t}
	parts := []part{
		{"Headline figures", b.headlines}, {"Two hosts beside three", b.pair},
		{"The address without a lease", b.address}, {"Host names", b.names}, {"Pods under packet loss", b.packetLoss},
		{"Everyday events on slow hosts", b.everyday}, {"Cost of durable writes", b.durable}, {"Durable writes under load", b.underLoad},
		{"Failing disks", b.disks}, {"Synchronous copy and watches", b.synchronous}, {"Fifty hosts", b.fifty},
		{"Failover with a backlog", b.backlog}, {"Failover with and without kine's VACUUM", b.vacuum},
		{"Cost of replication", b.replicationCost}, // before the next part starts hosts that stay
		{"What is lost without a synchronous copy", b.powerCuts},
		{"Backups", b.backups}, {"Copies of changed blocks", b.changedBlocks},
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
	t *testing.T
	c *cluster
}

// cluster sets up the cluster at the first call. Its copy is not synchronous.
func (b *bench) cluster() *cluster {
	if b.c == nil {
		b.c = newCluster(b.t, options{extra: "max_failovers: 100\n", kine: true, async: true})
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
