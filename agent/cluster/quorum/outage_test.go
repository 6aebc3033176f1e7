package quorum

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestRegainedAfterOutageOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.form(3, 1)
		defer c.stopAll()
		// The last of these hosts has no vote.
		names := c.names()
		old := c.arbiter().cfg.Node
		others := c.names(old)

		c.net.cut(true, []string{old}, others)
		time.Sleep(time.Minute)
		for _, name := range others {
			if at := c.nodes[name].ArbiterRegainedAt(); !at.IsZero() {
				t.Errorf("%s takes an election for an outage that ended at %v", name, at)
			}
		}

		setSwitch := func(off bool, among []string) {
			for i := range among {
				c.net.cut(off, among[:i], among[i:i+1])
			}
		}
		setSwitch(true, names)
		time.Sleep(3 * DefaultTTL)
		setSwitch(false, others)
		back := time.Now()
		time.Sleep(time.Minute)
		for _, name := range others {
			if at := c.nodes[name].ArbiterRegainedAt(); at.Before(back) {
				t.Errorf("%s regained the quorum at %v, but the switch returned at %v", name, at, back)
			}
		}
	})
}
