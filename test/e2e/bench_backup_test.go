//go:build bench

package e2e

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/test/hosts"
)

const backupTurns = 5

// backups measures a backup and a restore at two sizes, and what the master's clients feel of a backup.
func (b *bench) backups(p func(string, ...any)) {
	sizes := []int{30, 300}
	var rows, files, felt []string
	b.t.Run("backups", func(t *testing.T) {
		o := options{kine: true}
		c := newCluster(t, o)
		n4, has := c.nodes[3], 0
		n4.plugStick(t, 2000)
		c.waitEnrolled()
		for _, mb := range sizes {
			c.fill(n4, has, mb)
			has = mb
			c.waitSteady(5 * time.Minute)
			file, cells := c.measureBackup(n4)
			files, rows = append(files, file), append(rows, fmt.Sprintf("| %d | %s", mb, cells))
		}
		for _, synchronous := range []bool{false, true} {
			felt = append(felt, fmt.Sprintf("| %v | %s |", synchronous, c.writesDuringBackup(n4, synchronous)))
		}
		t.Log(rows, felt)
		running := c.nodes[:3:3]
		for i, file := range files {
			board := c.bareBoard(t, o, fmt.Sprint("n", 5+i))
			file = carry(t, n4, file, board)
			ok(t, c.lab.PowerCut(stepContext(t), c.hostsOf(running...)...))
			begin := time.Now()
			board.must(t, "relevo init --yes --restore "+file)
			written := (&race{c: c, client: n4}).firstWrite(fmt.Sprint("restored", i))
			rows[i] += fmt.Sprintf(" | **%.0f** |", written.at.Sub(begin).Seconds())
			running = []*node{board}
		}
	})
	if b.t.Failed() {
		b.t.FailNow()
	}
	p("| objects, MB | file, MB | written and read back, s | memory: the agent that grows most | the command | `backup check`, s | its agents' memory | a new board, s |\n|---|---|---|---|---|---|---|---|")
	p("%s\n", strings.Join(rows, "\n"))
	p("| synchronous | ms a write: without, with | ratio |\n|---|---|---|")
	p("%s", strings.Join(felt, "\n"))
}

// fill has the datastore grow from one size to another.
func (c *cluster) fill(from *node, hasMB, mb int) {
	client := kinetest.NewClient(fmt.Sprintf("%s:%d", hosts.VIP, hosts.KinePort), from.DialContext)
	defer client.Close()
	const each = 8 << 10
	for i := hasMB << 20 / each; i < mb<<20/each; i++ {
		random := make([]byte, each/4)
		rand.Read(random)
		_, err := client.Put(stepContext(c.t), fmt.Sprint(customPrefix, "filling/", i), string(random)+strings.Repeat("a label ", each*3/32), 0)
		ok(c.t, err)
	}
}

// measureBackup writes and checks a backup, and returns its file and the cells about it.
func (c *cluster) measureBackup(on *node) (file, cells string) {
	t := c.t
	var out string
	written, agents, command := c.watchMemory(on, func() { out = on.must(t, "relevo backup --no-start "+stick+" >&2; ls -t "+stick+"/*.gz | head -1") })
	file = strings.TrimSpace(out)
	bytes, err := strconv.ParseFloat(strings.TrimSpace(on.must(t, "stat -c %s "+file)), 64)
	ok(t, err)
	checked, checkers, _ := c.watchMemory(on, func() { on.must(t, "relevo backup check "+file) })
	return file, fmt.Sprintf("%.0f | %.1f | **%.1f** | %.1f | %.1f | %.1f", bytes/1e6, written, agents, command, checked, checkers)
}

// watchMemory runs f, and returns its seconds, the most by which an agent grows, and the most that `relevo backup` has.
func (c *cluster) watchMemory(on *node, f func()) (seconds, agents, command float64) {
	const own = "sed -n s/^RssAnon://p /proc/%s/status 2>/dev/null || true"
	ctx, stop := context.WithCancel(c.t.Context())
	var wg sync.WaitGroup
	var mu sync.Mutex
	watch := func(n *node, pid string, most *float64) {
		look := func() float64 {
			out, _ := n.Script(ctx, fmt.Sprintf(own, pid))
			kB, _ := strconv.ParseFloat(strings.TrimSuffix(strings.TrimSpace(out), " kB"), 64)
			return kB / 1000
		}
		before := look()
		wg.Go(func() {
			for tick := time.Tick(100 * time.Millisecond); ctx.Err() == nil; <-tick {
				now := look()
				mu.Lock()
				*most = max(*most, now-before)
				mu.Unlock()
			}
		})
	}
	for _, n := range c.nodes {
		watch(n, strings.TrimSpace(n.must(c.t, "systemctl show --property=MainPID --value relevo")), &agents)
	}
	watch(on, "$(pgrep -f '^relevo backup')", &command)
	begin := time.Now()
	f()
	seconds = time.Since(begin).Seconds()
	stop()
	wg.Wait()
	return seconds, agents, command
}

// writesDuringBackup returns the cells with the time of a write and its ratio.
func (c *cluster) writesDuringBackup(on *node, synchronous bool) string {
	t, master := c.t, c.currentMaster()
	for _, n := range c.nodes[:3] {
		n.setSynchronous(t, synchronous)
	}
	c.waitProtected(map[bool]int{true: 2}[synchronous])
	pin := func(cores func(*node) string) {
		for _, n := range c.nodes {
			n.must(t, "for p in $(pgrep .); do taskset -acp "+cores(n)+" $p >/dev/null 2>&1 || true; done")
		}
	}
	pin(func(n *node) string { return map[bool]string{true: "0", false: "1"}[n == master] })
	defer pin(func(*node) string { return "0,1" })
	pinSelf := func(cores string) { ok(t, exec.Command("taskset", "-acp", cores, fmt.Sprint(os.Getpid())).Run()) }
	pinSelf("0")
	defer pinSelf("0,1")
	create := c.configMapCreator(hosts.VIP, on)
	median := func(prefix string, during func(*writer)) float64 {
		var times sample
		w := c.startWriterWith(prefix, 20*time.Millisecond, func(ctx context.Context, name string) (uint64, error) {
			defer func(begin time.Time) { times = append(times, ms(time.Since(begin))) }(time.Now())
			return create(ctx, name)
		})
		during(w)
		w.end()
		return times.at(0.5)
	}
	var without, with, ratio sample
	for turn := range backupTurns {
		prefix := fmt.Sprint("felt-", synchronous, "-", turn)
		without = append(without, median(prefix+"-a", func(w *writer) { w.waitFor(t, 200, time.Minute) }))
		with = append(with, median(prefix+"-b", func(*writer) { on.must(t, "taskset -c 1 relevo backup --no-start "+stick+"/turn") }))
		on.must(t, "rm -r "+stick+"/turn")
		ratio = append(ratio, with[turn]/without[turn])
	}
	return fmt.Sprintf("%.2f, %.2f | **%.2f** (%.2f to %.2f)", without.at(0.5), with.at(0.5), ratio.at(0.5), ratio.at(0), ratio.at(1))
}
