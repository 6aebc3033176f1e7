package quorum

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestRestore: the cluster goes on after a backup, and loses its voters. A member that has seen all of that follows
// the new host.
func TestRestore(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.dir = dir
		first := c.form(3, 1)
		c.enrol(first, "n1", "n2", "n3", "n4")
		c.apply(first, grant(1, "n2"))
		saved, err := first.Save()
		if err != nil {
			t.Fatal(err)
		}
		for term := uint64(2); term < 40; term++ {
			c.apply(first, grant(term, "n3"))
		}
		c.await("n4 has it", func() bool { return c.nodes["n4"].State().Term == 39 })
		lost := []string{"n1", "n2", "n3"}
		for _, n := range lost {
			c.kill(n)
		}
		s, err := Restore(c.config("n5", false), saved, Restoration{Key: key(5), Lost: lost, Machine: 7, By: "ann@n5", Why: "a fire", At: time.Unix(1, 0).UTC()})
		if err != nil {
			t.Fatal(err)
		}
		if _, member := s.Trust.Member("n5"); !member || s.Term <= 39 || s.Holder != "n5" || s.Trust.Gossip.Known || len(s.Trust.Members) != 2 || len(s.Trust.Removed) != len(lost) {
			t.Errorf("restored: %+v", s)
		}
		n5 := c.start("n5", false)
		c.await("n5 leads alone", n5.IsLeader)
		if err := n5.AddNonvoter(t.Context(), "n4"); err != nil {
			t.Fatal(err)
		}
		c.await("n4 follows", func() bool { s := c.nodes["n4"].State(); return s.Holder == "n5" && len(s.History) == 2 })
		c.stopAll()
	})
}

// TestRestoreAgain: a later restoration wins over an earlier one, whichever of two backups each is of.
func TestRestoreAgain(t *testing.T) {
	night := ticksBegin.Add(1000 * time.Hour)
	backups := map[time.Time]uint64{night: 5, night.Add(-30 * 24 * time.Hour): 2}
	for first, termThen := range backups {
		for second, term := range backups {
			one := Restoration{Saved: first, At: night.Add(time.Hour)}
			other := Restoration{Saved: second, At: night.Add(time.Hour + time.Minute)}
			if a, b := one.raisedCounter(termThen, recoveryTermJump, 1), other.raisedCounter(term, recoveryTermJump, 1); b <= a {
				t.Errorf("term %d of the backup of %v follows term %d of that of %v", b, second, a, first)
			}
		}
	}
}
