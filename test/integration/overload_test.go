package integration

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/test/memnet"
	"relevo.dev/relevo/test/testcluster"
)

// handshakesWithin returns how many TLS handshakes a host makes in the time that follows.
func handshakesWithin(h *testcluster.Host, d time.Duration) int {
	before := h.World.Net.Handshakes(h.IP)
	time.Sleep(d)
	return h.World.Net.Handshakes(h.IP) - before
}

// bootSlowly boots a host with a quarter of a B+'s processor, and checks that it soon has all connections that it needs.
func bootSlowly(t *testing.T, h *testcluster.Host) {
	t.Helper()
	h.World.Net.SetSpeed(h.IP, memnet.ModelBPlus/4)
	h.Boot()
	atFirst := handshakesWithin(h, 30*time.Second)
	later := handshakesWithin(h, 30*time.Second)
	t.Logf("%s makes %d handshakes in half a minute, and %d in the next", h.Name, atFirst, later)
	if atFirst > 40 || later > 5 {
		t.Error("these are too many")
	}
}

func TestSlowVoter(t *testing.T) {
	for _, ttl := range []time.Duration{3 * time.Second, 6 * time.Second} {
		t.Run(ttl.String(), func(t *testing.T) {
			testcluster.Run(t, "n1 n2 v3 m4 m5", func(t *testing.T, w *testcluster.World) {
				for _, h := range w.Hosts {
					h.Config.LeaseTTL = ttl
				}
				w.Found()
				w.Host("v3").Crash()
				time.Sleep(20 * time.Second)
				bootSlowly(t, w.Host("v3"))
				w.Host("n1").Crash()
				w.Until(3*ttl, "n2 is the master", func() bool { return w.Master() == "n2" })
			})
		})
	}
}

// TestFormerVoter: a voter returns after it was replaced, and asks for votes until it learns of that.
func TestFormerVoter(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 v4", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(4)
		n1, former := w.Host("n1"), w.Host("v3")
		if !n1.IsVoter(former.Name) {
			former = w.Host("v4")
		}
		former.Crash()
		w.Until(quorum.ReplaceAfter+3*time.Minute, former.Name+" has lost its vote", func() bool { return !n1.IsVoter(former.Name) })

		setFirewall(former, true) // no arbiter can tell it
		former.Boot()
		time.Sleep(30 * time.Second)
		n := handshakesWithin(former, time.Minute)
		t.Logf("behind a firewall it makes %d handshakes a minute", n)
		if n > 10 || !former.IsVoter(former.Name) {
			t.Errorf("these are too many, or it knows the voters: %v", former.Voters())
		}

		former.Crash()
		setFirewall(former, false)
		bootSlowly(t, former)
		if former.IsVoter(former.Name) {
			t.Error("it has not learnt that it has no vote")
		}
		n1.Crash()
		w.Follows("n1", 2)
	})
}
