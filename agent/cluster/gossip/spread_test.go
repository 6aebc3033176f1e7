package gossip

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/test/short"
)

// joined starts a pool of hosts, and waits until all know each other.
func (l *lab) joined(size int) (hosts []*host) {
	for n := 1; n <= size; n++ {
		hosts = append(hosts, l.start(fmt.Sprint("h", n), n, addr(1)))
	}
	l.eventually("all joined", 5*time.Minute, allSee(hosts...))
	return hosts
}

// setTag gives h the tag x, and returns a function that reports whether another host lacks it.
func (l *lab) setTag(h *host, value string) (lacksIt func(*host) bool) {
	if err := h.SetTags(map[string]string{"x": value}); err != nil {
		l.t.Fatal(err)
	}
	return func(other *host) bool {
		m, _ := other.Member(h.cfg.Node)
		return m.Tags["x"] != value
	}
}

// TestTagsReachAll: a member that gossip misses learns a tag only from the next push/pull, up to a minute later.
// memberlist draws the receivers at random, so the test counts. Nine hosts are the worst case among small pools,
// since memberlist sends twice as often from ten on. With its defaults about 70 of their 2000 changes are late.
// ALL_SIZES=1 measures for docs/dev/benchmarks.md, which takes minutes.
func TestTagsReachAll(t *testing.T) {
	short.LeaveOut(t) // It takes a minute under the race detector.
	sizes, changes, mostLate := []int{9}, 2000, 6
	if os.Getenv("ALL_SIZES") != "" {
		sizes, changes, mostLate = []int{2, 5, 7, 9, 10, 20, 50}, 10000, 9
	}
	for _, size := range sizes {
		t.Run(fmt.Sprint(size, " hosts"), func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				l := newLab(t, dir)
				hosts := l.joined(size)
				defer stopAll(hosts...)
				late := 0
				for i := range changes {
					lacksIt := l.setTag(hosts[i%size], fmt.Sprint(i))
					time.Sleep(3100 * time.Millisecond) // It is no multiple of the intervals of gossip and probes.
					if slices.ContainsFunc(hosts, lacksIt) {
						late++
					}
				}
				t.Logf("%d of %d changes were late", late, changes)
				if late > mostLate {
					t.Errorf("want at most %d late changes", mostLate)
				}
			})
		})
	}
}

// TestChangeOvertakesTheLast: with one receiver, the repetitions of a change take seconds.
func TestChangeOvertakesTheLast(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t, dir)
		hosts := l.joined(2)
		defer stopAll(hosts...)
		l.setTag(hosts[0], "first")
		synctest.Wait()
		lacksIt := l.setTag(hosts[0], "second")
		time.Sleep(501 * time.Millisecond) // one round of gossip
		if lacksIt(hosts[1]) {
			t.Error("the second change has waited for the first")
		}
	})
}
