//go:build e2e && bench

package e2e

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

const vacuumMB = 300

// vacuum measures what kine's VACUUM at its start adds to a failover of a real k3s, REPEATS times.
func (b *bench) vacuum(p func(string, ...any)) {
	if hosts.RealK3s() == "" {
		b.t.Fatal("the figures of the VACUUM need a real k3s: set RELEVO_K3S, as docs/dev/testing.md describes")
	}
	repeats, err := strconv.Atoi(cmp.Or(os.Getenv("REPEATS"), "3"))
	ok(b.t, err)
	firstWrite := map[bool]sample{}
	var size float64
	passed := b.t.Run("vacuum", func(t *testing.T) {
		c := newCluster(t, onSlowHosts(options{k3s: k3sVersion}))
		ok(t, c.lab.Unthrottle())
		master := c.waitHealed()
		master.writeBallast(t, vacuumMB)
		size = master.k3sDatastoreMB(t)
		// Like the later standbys, the first has then booted since it wrote its replica, and has none of it in memory.
		standby := c.nodes[1]
		c.waitHealed()
		ok(t, standby.Shutdown(within(t, 3*time.Minute)))
		ok(t, standby.Boot(within(t, 2*time.Minute)))
		for range repeats {
			for _, vacuum := range []bool{false, true} {
				firstWrite[vacuum] = append(firstWrite[vacuum], c.timeK3sFailover(vacuum))
			}
		}
	})
	if !passed || len(firstWrite) == 0 {
		return
	}
	p("| VACUUM of %d MB | first write |\n|---|---|", size)
	p("| left out, as in a takeover | %s |", listSeconds(firstWrite[false]))
	p("| done | %s |", listSeconds(firstWrite[true]))
}

func (c *cluster) timeK3sFailover(vacuum bool) (firstWrite float64) {
	t := c.t
	const variables = "/etc/default/k3s"
	script := "rm -f " + variables
	if vacuum {
		script = "echo K3S_DATASTORE_ENDPOINT=sqlite:// >" + variables // kine's defaults
	}
	for _, n := range c.nodes[:2] {
		n.must(t, script)
	}
	c.waitHealed()
	ok(t, c.lab.Throttle(stepContext(t)))
	c.waitSteady(5 * time.Minute)
	w := c.startWriterWith(fmt.Sprint("vacuum", time.Now().Unix()), everydayPace, c.reconnectingCreator())
	w.waitFor(t, 5, 2*time.Minute)
	master := c.waitHealed()
	cut := c.powerOff(master)
	at, err := c.firstWriteWithout(within(t, 15*time.Minute), master, w)
	ok(t, err)
	firstWrite = at.Sub(cut).Seconds()
	t.Logf("VACUUM %v: first write after %.1f s, at a load average of %s", vacuum, firstWrite, load())
	ok(t, c.lab.Unthrottle())
	ok(t, master.Boot(within(t, 2*time.Minute)))
	next := c.waitHealed()
	if next.hasVacuumed(t) != vacuum {
		t.Errorf("on %s the VACUUM should be %v", next.Name, vacuum)
	}
	if missing := (writers{w}).check(c, c.outsider()); len(missing) > 0 {
		t.Errorf("the failover lost %s", describeWrites(missing))
	}
	var history api.History
	ok(t, next.ask(stepContext(t), &history, "history"))
	t.Logf("%+v", history.Changes[0].Steps)
	return firstWrite
}
