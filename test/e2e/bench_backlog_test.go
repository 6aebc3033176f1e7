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
)

const (
	backlogRows  = 100_000
	backlogBytes = 500 // about those of a Lease, which most writes are
)

// backlog measures what uncompacted rows add to a failover, REPEATS times.
func (b *bench) backlog(p func(string, ...any)) {
	repeats, err := strconv.Atoi(cmp.Or(os.Getenv("REPEATS"), "3"))
	ok(b.t, err)
	firstWrite := map[int]sample{}
	jumps := map[int]sample{}
	passed := b.t.Run("backlog", func(t *testing.T) {
		c := newCluster(t, onSlowHosts(options{kine: true}))
		c.timeFailoverWith(0) // from here on, each standby has booted since it was the master
		for range repeats {
			for _, rows := range []int{0, backlogRows} {
				total, jump := c.timeFailoverWith(rows)
				firstWrite[rows] = append(firstWrite[rows], total)
				jumps[rows] = append(jumps[rows], jump)
			}
		}
	})
	if !passed || len(firstWrite) == 0 {
		return
	}
	p("| backlog | first write | of that, the step `bump` |\n|---|---|---|")
	for _, rows := range []int{0, backlogRows} {
		p("| %d | %s | %s |", rows, listSeconds(firstWrite[rows]), listSeconds(jumps[rows]))
	}
	p("\nThe ratio of the medians is %.2f (aim: at most 1.1).", firstWrite[backlogRows].at(0.5)/firstWrite[0].at(0.5))
}

func (c *cluster) timeFailoverWith(rows int) (firstWrite, jump float64) {
	t := c.t
	ok(t, c.lab.Unthrottle())
	c.waitHealed()
	last := c.writeBacklog(rows, backlogBytes)
	ok(t, c.lab.Throttle(stepContext(t)))
	c.waitSteady(5 * time.Minute)
	w := c.startWriterWith(fmt.Sprint("backlog", time.Now().Unix()), everydayPace, c.reconnectingCreator())
	w.waitFor(t, 20, 2*time.Minute)
	master := c.waitHealed()
	if rows > 0 { // kine refuses this if the API server has had the backlog compacted meanwhile
		ok(t, c.kineClient().Compact(stepContext(t), last-int64(rows)))
	}
	cut := c.powerOff(master)
	at, err := c.firstWriteWithout(within(t, 10*time.Minute), master, w)
	ok(t, err)
	ok(t, c.lab.Unthrottle())
	ok(t, master.Boot(within(t, 2*time.Minute)))
	var history api.History
	ok(t, c.waitHealed().ask(stepContext(t), &history, "history"))
	if missing := (writers{w}).check(c, c.outsider()); len(missing) > 0 {
		t.Errorf("the failover lost %s", describeWrites(missing))
	}
	for _, step := range history.Changes[0].Steps {
		if step.Name == "bump" {
			jump = step.Seconds
		}
	}
	t.Logf("backlog of %d rows: first write after %.1f s; %+v", rows, at.Sub(cut).Seconds(), history.Changes[0].Steps)
	return at.Sub(cut).Seconds(), jump
}
