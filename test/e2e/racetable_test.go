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

// begin writes the head, and what is measured on all disks.
func (t raceTable) begin() {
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
}

func writeRace(p func(string, ...any), of []*race) {
	p(raceMethod, raceRounds, raceWriters)
	t := raceTable{p, of}
	t.begin()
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
	t.row("flushes an idle minute, all cards", func(r *race) string { return fmt.Sprintf("%.0f", float64(flushes(r.idle))/raceIdle.Minutes()) })
	t.row("a leader without its peers acknowledges writes for", func(r *race) string {
		if r.cutOff > cutOffFor*9/10 {
			return "ever"
		}
		return fmt.Sprintf("%.1f s", r.cutOff.Seconds())
	})
	t.row("of these writes, lost later", func(r *race) string { return fmt.Sprint(r.cutOffLost) })
}

func writeRaceOnCards(p func(string, ...any), of []*race) {
	p("%s\n", raceOnCardsMethod)
	t := raceTable{p, of}
	t.begin()
	t.row("written an idle hour, all cards, MB", func(r *race) string { return fmt.Sprintf("%.0f", r.idleBytes/1e6) })
	t.row("written a write, all cards, kB", func(r *race) string { return fmt.Sprintf("%.0f", r.writeBytes/1e3) })
}

const raceMethod = `The same four hosts, API server, clients and faults for each, one after the other; n4 has the clients. relevo has two
candidates and a voter, as ` + "`init`" + ` sets it up, with a hot standby, or with that and the shortest lease. etcd has three members with an API server each, and keepalived as kubeadm's guide sets it
up. kine on S3 has two servers, its ` + "`t4`" + ` store, and the S3 server on n3. The last one is started on n2 on a backup made just before the
writes; the time in which a person notices and types is not in it. n1 leads and has the virtual IP; its power is cut %d times while a client
writes. The first write is that of a new client, of which one starts every 0.1 s; the watch was open before, with client-go's defaults. %d clients write for writes/s; one
client with 10 writes/s for what a write costs: what has reached the cards after 10 s, since kine and the standbys write the rest later,
all at once. A flush is the command that a card gets for an fsync.
`

const raceOnCardsMethod = `The same with cards that do what the class A1 asks for (500 writes and 1500 reads a second, 10 MB/s written) on the bus of a Raspberry Pi 3
(25 MB/s), and at a power cut or switchover nothing in the page cache but what the running programs use. Bytes are counted for 30 s without a
client and 30 s with 10 writes/s, each up to a sync; they include the journals of ext4 and systemd.`

// flushes adds up those of all cards.
func flushes(ws []hosts.Wear) (n int) {
	for _, w := range ws {
		n += w.Flushes
	}
	return n
}
