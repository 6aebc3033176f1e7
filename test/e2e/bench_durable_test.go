//go:build e2e && bench

package e2e

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/lost"
	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/test/hosts"
)

// restPeriod is two of the periods in which a kubelet reports its Node's status.
const restPeriod = 10 * time.Minute

// durable measures what it costs that writes wait for disks. PARTS= is a regular expression for writes, rest and events.
func (b *bench) durable(p func(string, ...any)) {
	wanted, err := regexp.Compile(os.Getenv("PARTS"))
	ok(b.t, err)
	if os.Getenv("PARTS") != "" {
		p = func(format string, args ...any) { fmt.Printf(format+"\n", args...) }
	}
	for _, part := range []part{{"writes", b.durableWrites}, {"rest", b.durableAtRest}, {"events", b.durableEvents}} {
		if wanted.MatchString(part.title) {
			part.make(p)
		}
	}
}

func (b *bench) durableWrites(p func(string, ...any)) {
	measure := func(name string, v rival) (cost writeCost) {
		b.t.Run(name, func(t *testing.T) {
			r := newRace(t, v)
			time.Sleep(racePeriod) // not a synchronisation: what the start left behind is on the disk by then
			cost = r.writeCost()
			p("| %s | %.0f | %.0f, %.0f, %.0f | %.1f |", name, cost.sum(), cost.flushes[0], cost.flushes[1], cost.flushes[2], cost.median)
		})
		return cost
	}
	p("| | flushes for 100 writes | on the master, the standby, the third host | median write, ms |\n|---|---|---|---|")
	relevo := measure("relevo", rival{raceRelevo(options{}), steadyRelevo})
	etcd := measure("3 × etcd", rival{raceEtcd, steadyEtcd})
	if !b.t.Failed() {
		p("\nrelevo needs %.2f of etcd's flushes (aim: 0.33), and %.2f of its time (aim: 1).\n", relevo.sum()/etcd.sum(), relevo.median/etcd.median)
	}
}

func (b *bench) durableAtRest(p func(string, ...any)) {
	counts := []int{1, 20}
	perDay := make([]float64, len(counts))
	var labs sync.WaitGroup
	for i, count := range counts {
		labs.Go(func() {
			b.t.Run(fmt.Sprint("rest with ", count), func(t *testing.T) {
				l := newManyLab(t, count)
				l.protect(t, &manyFigures{})
				for _, n := range l.nodes[1:3] {
					n.must(t, "systemd-run sh -c 'while sleep 5; do for d in /var/lib/relevo-apps/*/data/*/; do date >>$d/log; done; done'")
				}
				time.Sleep(2 * time.Minute) // not a synchronisation: the first copies are no rest
				perDay[i] = float64(l.nodes[0].countLastingWrites(t)) * float64(24*time.Hour/restPeriod)
			})
		})
	}
	labs.Wait()
	p("At rest three Nodes make %.0f writes a day that wait for a flush with one busy volume, and %.0f with 20; counted for %v.\n", perDay[0], perDay[1], restPeriod)
}

// countLastingWrites reads the new rows of a k3s master's datastore for restPeriod, more often than kine compacts them.
func (n *node) countLastingWrites(t *testing.T) (count int) {
	n.copySQLite(t, "/root/sqlite")
	query := func(text string) string {
		return n.must(t, "cd /root/sqlite; ./ld-* --library-path . ./sqlite3 -readonly -separator ' ' "+hosts.K3sDir+"/server/db/state.db '"+text+"'")
	}
	var row revlog.Row
	_, err := fmt.Sscan(query("SELECT MAX(id) FROM kine"), &row.ID)
	ok(t, err)
	for range restPeriod / time.Minute {
		time.Sleep(time.Minute)
		for line := range strings.Lines(query(fmt.Sprintf("SELECT id, name FROM kine WHERE id > %d ORDER BY id", row.ID))) {
			_, err := fmt.Sscan(line, &row.ID, &row.Name)
			ok(t, err)
			if !lost.IsRoutineKey(row.Name) && !kine.IsGap(row) && !strings.HasPrefix(row.Name, revlog.CompactKey) {
				t.Log(line)
				count++
			}
		}
	}
	return count
}

// durableEvents plays the everyday events in which the power stays on.
func (b *bench) durableEvents(p func(string, ...any)) {
	plan := planEveryday(b.t)
	r := newEverydayRun(slowRivals[0])
	b.t.Run(r.key, func(t *testing.T) {
		r.start(t)
		for i, e := range plan.sequence {
			if !e.cutsPower() {
				r.play(i, e)
			}
		}
	})
	var longest sample
	for _, waits := range r.longest {
		longest = append(longest, waits...)
	}
	p("In the everyday events a patient client waits up to %.1f s, and for %.1f %% of the time the standby's `status` rules a failover out.",
		longest.at(1), 100*float64(r.unready)/float64(r.probes))
}

// probeFailover counts how often a standby says that it could not take over, until stop is called.
func (r *everydayRun) probeFailover(standby *node) (stop func()) {
	ctx, cancel := context.WithCancel(r.c.t.Context())
	var probes sync.WaitGroup
	probes.Go(func() {
		for tick := time.Tick(time.Second); ctx.Err() == nil; <-tick {
			s, err := standby.status(ctx)
			if ctx.Err() != nil {
				return
			}
			r.probes++
			if err != nil || !s.Failover.Possible {
				r.unready++
			}
		}
	})
	return func() {
		cancel()
		probes.Wait()
	}
}
