//go:build bench

package e2e

import (
	"fmt"
	"strings"

	"relevo.dev/relevo/test/hosts"
)

// raceTable has a column for each rival.
type raceTable struct {
	p  func(string, ...any)
	of []*race
}

func (t raceTable) row(what string, cell func(r *race) string) {
	cells := []string{what}
	for _, r := range t.of {
		cells = append(cells, cell(r))
	}
	t.p("| %s |", strings.Join(cells, " | "))
}

func writeRace(p func(string, ...any), of []*race) {
	p(raceMethod, raceRounds, watchAge.Seconds(), raceWriters)
	t := raceTable{p, of}
	t.row("", func(r *race) string { return r.name })
	t.p("|%s", strings.Repeat("---|", len(t.of)+1))
	t.row("power cut to the first write, s: median (most)", func(r *race) string { return fmt.Sprintf("%.1f (%.1f)", r.write.at(0.5), r.write.at(1)) })
	t.row("power cut to the first event of an open watch, s", func(r *race) string {
		if r.watch >= watchLimit.Seconds() {
			return fmt.Sprintf("over %.0f", watchLimit.Seconds())
		}
		return fmt.Sprintf("%.1f", r.watch)
	})
	t.row("no write during a switchover, s: there, back", func(r *race) string {
		if len(r.switchover) == 0 {
			return "–"
		}
		return fmt.Sprintf("%.1f, %.1f", r.switchover[0], r.switchover[1])
	})
	t.row("acknowledged writes lost", func(r *race) string { return fmt.Sprintf("%d of %d", r.lost, r.acked) })
	t.row("writes/s before", func(r *race) string { return fmt.Sprintf("%.0f", r.speed) })
	t.row("resourceVersions go back", func(r *race) string {
		if r.wentBack {
			return "yes"
		}
		return "no"
	})
	t.row("memory on n1, n2, n3, MB", func(r *race) string {
		return fmt.Sprintf("%.0f, %.0f, %.0f", r.memory[0], r.memory[1], r.memory[2])
	})
	t.row("flushes a write, all cards", func(r *race) string { return fmt.Sprintf("%.2f", float64(flushes(r.perWrite))/float64(r.writes)) })
	t.row("flushes an idle minute, all cards", func(r *race) string { return fmt.Sprintf("%.0f", float64(flushes(r.idle))/racePeriod.Minutes()) })
	t.row("a leader without its peers acknowledges writes for", func(r *race) string {
		if r.cutOff > cutOffFor*9/10 {
			return "ever"
		}
		return fmt.Sprintf("%.1f s", r.cutOff.Seconds())
	})
	t.row("of these writes, lost later", func(r *race) string { return fmt.Sprint(r.cutOffLost) })
	t.row("written an idle hour, all cards, MB", func(r *race) string { return fmt.Sprintf("%.0f", r.idleBytes/1e6) })
	t.row("written a write, all cards, kB", func(r *race) string { return fmt.Sprintf("%.0f", r.writeBytes/1e3) })
}

const raceMethod = `relevo against other high-availability setups, with the same hosts, API server, clients (on n4) and faults:

- **relevo:** two candidates and a voter; with the defaults, a hot standby, or a hot standby and the shortest lease.
- **etcd:** three members, each with an API server, and keepalived as in kubeadm's guide.
- **kine on S3:** two servers with kine's t4 store, and the S3 server on n3.
- **1 server:** restored on n2 from a backup taken just before the writes, excluding the operator's reaction time.

Disks are throttled to SD class A1 (500 writes and 1500 reads a second, 10 MB/s written) on the bus of a Raspberry Pi 3 (25 MB/s),
and the page cache is cold at each power cut or switchover.

n1 leads and has the virtual IP. Its power is cut %d times under writes. A new client attempts the first write every 0.1 s.
The watch has client-go's defaults and has been open for %.0f s; relevo cannot wake one that is younger than the last renewal of its lease.
Throughput uses %d clients. Flushes and bytes are counted for 30 s without a client and 30 s with 10 writes/s.
A flush is an fsync as the disk sees it; bytes include the journals of ext4 and systemd.
`

// flushes adds up those of all cards.
func flushes(ws []hosts.Wear) (n int) {
	for _, w := range ws {
		n += w.Flushes
	}
	return n
}
