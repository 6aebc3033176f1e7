package gossip

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// TestTagsReachAll: a member that gossip misses learns a tag only from the next push/pull, up to a minute later.
// memberlist draws the receivers at random, so the test counts. With its default fan-out about 25 updates are late.
func TestTagsReachAll(t *testing.T) {
	const updates, mostLate = 5000, 12
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t, dir)
		var hosts []*host
		for n := 1; n <= 5; n++ {
			hosts = append(hosts, l.start(fmt.Sprint("h", n), n, addr(1)))
		}
		defer stopAll(hosts...)
		l.eventually("five joined", 5*time.Minute, allSee(hosts...))
		late := 0
		for i := range updates {
			value := fmt.Sprint(i)
			if err := hosts[0].SetTags(map[string]string{"x": value}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(3100 * time.Millisecond) // It is no multiple of the intervals of gossip and probes.
			lacksTag := func(h *host) bool {
				return !slices.ContainsFunc(h.Members(), func(m Member) bool { return m.Tags["x"] == value })
			}
			if slices.ContainsFunc(hosts, lacksTag) {
				late++
			}
		}
		t.Logf("%d of %d updates were late", late, updates)
		if late > mostLate {
			t.Errorf("want at most %d late updates", mostLate)
		}
	})
}
