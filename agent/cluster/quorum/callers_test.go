package quorum

import (
	"testing"
	"testing/synctest"
)

// A node that has missed a change of the voters votes for a host that it does not know as a voter, if that host's log
// is longer. Otherwise nobody could bring it the change.
func TestVoterMissesChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		first := c.form(1, 2)
		defer c.stopAll()
		c.net.cut(true, []string{"n3"}, []string{"n1", "n2"})
		for _, name := range []string{"n2", "n3"} {
			if err := first.AddVoter(t.Context(), name); err != nil {
				t.Fatal(err)
			}
		}
		c.kill("n1")
		c.net.cut(false, []string{"n3"}, []string{"n2"})
		c.apply(c.arbiter(), grant(1, "n2"))
		c.agreed(1)
	})
}
