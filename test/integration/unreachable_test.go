package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// setFirewall has a host drop new connections, as ufw does by default.
func setFirewall(h *testcluster.Host, on bool) {
	h.World.Tell("%s drops new connections: %v", h.Name, on)
	h.World.Net.SetFirewall(h.IP, on)
}

// restartAnnounced does what `systemctl restart relevo` does.
func restartAnnounced(h *testcluster.Host) {
	h.Set(func() {
		h.Restarting = true
		h.Upgraded = true
	})
	h.Ends()
	h.Boot()
}

// advisesOnly waits until the status on h has a forecast, and problems whose advice all contains some text.
func advisesOnly(h *testcluster.Host, advice string, failover bool) {
	h.World.T.Helper()
	var s api.Status
	defer func() {
		if h.World.T.Failed() {
			h.World.T.Logf("%s has %+v, %+v", h.Name, s.Failover, s.Problems)
		}
	}()
	h.World.Until(time.Minute, h.Name+" advises "+advice, func() bool {
		time.Sleep(time.Second)
		s = h.MustStatus()
		other := slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return !strings.Contains(p.Do, advice) })
		return len(s.Problems) > 0 && !other && s.Failover.Possible == failover
	})
}

// wallIn gives the arbiter's role to one host, and a firewall to some, long before anything else happens.
func wallIn(w *testcluster.World, arbiter string, names ...string) {
	w.Host(arbiter).BecomeArbiter()
	w.Ready("n1", 1)
	confirmedBy(w.Host("n1"), "n2")
	time.Sleep(10 * time.Second) // each voter has called the arbiter
	for _, name := range names {
		setFirewall(w.Host(name), true)
	}
	time.Sleep(20 * time.Second)
}

func TestUnreachableArbiter(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"n2", "v3"} {
		t.Run(name, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				n1 := w.Host("n1")
				wallIn(w, name, name)
				for range 2 { // the second time, it keeps asking for votes while the others elect
					restartAnnounced(n1)
					w.Until(n1.Config.LeaseTTL, "n1 answers", func() bool { return n1.Phase() == lease.Master && answersClients(n1, 300*time.Millisecond) > 0 })
					for _, h := range w.Hosts {
						advisesOnly(h, "firewall of "+name, false)
					}
				}
				setFirewall(w.Host(name), false)
				n1.ListsOnly()
				w.Ready("n1", 1)
				w.Undisturbed()
			})
		})
	}
}

// TestUnreachableArbiterFailsOver: it keeps its role while the old connections last. Another arbiter could not
// call it, and would have no majority without the master.
func TestUnreachableArbiterFailsOver(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		wallIn(w, "v3", "v3")
		advisesOnly(w.Host("n2"), "firewall of v3", true)
		w.Host("n1").Crash()
		w.Follows("n1", 2)
	})
}

func TestUnreachableStandby(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		w.Host("n3").BecomeArbiter()
		confirmedBy(w.Host("n1"), "n2", "n3")
		setFirewall(w.Host("n2"), true)
		time.Sleep(20 * time.Second)
		w.Host("n1").Crash()
		if next := w.Follows("n1", 2); next.Name != "n3" {
			t.Errorf("%s has taken over", next.Name)
		}
	})
}

// TestBlockedAPIPort: relevo's own ports are open on n2, which would be chosen by its name.
func TestBlockedAPIPort(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n1, apiPort := w.Host("n1"), w.Host("n2").IP+":6443"
		confirmedBy(n1, "n2", "n3")
		w.Net.SetFirewall(apiPort, true)
		advisesOnly(n1, "ufw allow 6443/tcp", true)
		if _, err := n1.Order(api.Order{Verb: api.VerbSwitchover, To: "n2"}); err == nil {
			t.Error("a switchover to n2 begins")
		}
		n1.Crash()
		if next := w.Follows("n1", 2); next.Name != "n3" {
			t.Errorf("%s has taken over", next.Name)
		}
		n1.Boot()
		w.Net.SetFirewall(apiPort, false)
		switchTo(w, "n2")
	})
}

// TestUnreachableMaster: it serves on although neither a new arbiter nor its standby can call it. Its next agent
// learns nothing from raft, so the standby takes over if it can.
func TestUnreachableMaster(t *testing.T) {
	t.Run("the others restart", func(t *testing.T) {
		testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
			n1 := w.Host("n1")
			wallIn(w, "v3", "n1")
			for _, name := range []string{"v3", "n2"} {
				restartAnnounced(w.Host(name))
				time.Sleep(20 * time.Second)
				w.Until(10*time.Second, "n1 answers", func() bool { return answersClients(n1, 300*time.Millisecond) > 0 })
			}
			warns(w.Host("v3"), "n1 is on, but a firewall", "")
			w.Undisturbed()
		})
	})
	t.Run("it restarts", func(t *testing.T) {
		testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
			wallIn(w, "v3", "n1")
			restartAnnounced(w.Host("n1"))
			warns(w.Follows("n1", 2), "n1 is on, but a firewall", "")
		})
	})
}

// TestAllUnreachable: nobody gives up a role that no other host could take.
func TestAllUnreachable(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		wallIn(w, "v3", "n1", "n2", "v3")
		restartAnnounced(w.Host("n2"))
		time.Sleep(20 * time.Second)
		if n1 := w.Host("n1"); answersClients(n1, 5*time.Second) == 0 || n1.Arbiter() != "v3" {
			t.Errorf("n1 is %v, with the arbiter %q", n1.Phase(), n1.Arbiter())
		}
		w.Undisturbed()
	})
}
