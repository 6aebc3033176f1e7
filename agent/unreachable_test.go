package agent

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
)

// setFirewall has a host drop new connections, as ufw does by default.
func (h *testHost) setFirewall(on bool) {
	h.w.tell("%s drops new connections: %v", h.name, on)
	h.w.net.SetFirewall(h.ip, on)
}

// restartAnnounced does what `systemctl restart relevo` does.
func (h *testHost) restartAnnounced() {
	h.set(func() {
		h.restarting = true
		h.upgraded = true
	})
	h.ends()
	h.boot()
}

// advisesOnly waits until the status on h has a forecast, and problems whose advice all contains some text.
func (h *testHost) advisesOnly(advice string, failover bool) {
	h.w.t.Helper()
	var s api.Status
	defer func() {
		if h.w.t.Failed() {
			h.w.t.Logf("%s has %+v, %+v", h.name, s.Failover, s.Problems)
		}
	}()
	h.w.until(time.Minute, h.name+" advises "+advice, func() bool {
		time.Sleep(time.Second)
		s = h.mustStatus()
		other := slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return !strings.Contains(p.Do, advice) })
		return len(s.Problems) > 0 && !other && s.Failover.Possible == failover
	})
}

// wallIn gives the arbiter's role to one host, and a firewall to some, long before anything else happens.
func (w *world) wallIn(arbiter string, names ...string) {
	w.host(arbiter).becomeArbiter()
	w.ready("n1", 1)
	w.host("n1").confirmedBy("n2")
	time.Sleep(10 * time.Second) // each voter has called the arbiter
	for _, name := range names {
		w.host(name).setFirewall(true)
	}
	time.Sleep(20 * time.Second)
}

func TestWholeUnreachableArbiter(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"n2", "v3"} {
		t.Run(name, func(t *testing.T) {
			founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
				n1 := w.host("n1")
				w.wallIn(name, name)
				for range 2 { // the second time, it keeps asking for votes while the others elect
					n1.restartAnnounced()
					w.until(n1.cfg.LeaseTTL, "n1 answers", func() bool { return n1.phase() == lease.Master && n1.answers(300*time.Millisecond) > 0 })
					for _, h := range w.hosts {
						h.advisesOnly("firewall of "+name, false)
					}
				}
				w.host(name).setFirewall(false)
				n1.listsOnly()
				w.ready("n1", 1)
				w.undisturbed()
			})
		})
	}
}

// TestWholeUnreachableArbiterFailsOver: it keeps its role while the old connections last. Another arbiter could not
// call it, and would have no majority without the master.
func TestWholeUnreachableArbiterFailsOver(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		w.wallIn("v3", "v3")
		w.host("n2").advisesOnly("firewall of v3", true)
		w.host("n1").crash()
		w.follows("n1", 2)
	})
}

func TestWholeUnreachableStandby(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		w.host("n3").becomeArbiter()
		w.host("n1").confirmedBy("n2", "n3")
		w.host("n2").setFirewall(true)
		time.Sleep(20 * time.Second)
		w.host("n1").crash()
		if next := w.follows("n1", 2); next.name != "n3" {
			t.Errorf("%s has taken over", next.name)
		}
	})
}

// TestWholeBlockedAPIPort: relevo's own ports are open on n2, which would be chosen by its name.
func TestWholeBlockedAPIPort(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		n1, apiPort := w.host("n1"), w.host("n2").ip+":6443"
		n1.confirmedBy("n2", "n3")
		w.net.SetFirewall(apiPort, true)
		n1.advisesOnly("ufw allow 6443/tcp", true)
		if _, err := n1.order(api.Order{Verb: api.VerbSwitchover, To: "n2"}); err == nil {
			t.Error("a switchover to n2 begins")
		}
		n1.crash()
		if next := w.follows("n1", 2); next.name != "n3" {
			t.Errorf("%s has taken over", next.name)
		}
		n1.boot()
		w.net.SetFirewall(apiPort, false)
		w.switchTo("n2")
	})
}

// TestWholeUnreachableMaster: it serves on although neither a new arbiter nor its standby can call it. Its next agent
// learns nothing from raft, so the standby takes over if it can.
func TestWholeUnreachableMaster(t *testing.T) {
	t.Run("the others restart", func(t *testing.T) {
		founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
			n1 := w.host("n1")
			w.wallIn("v3", "n1")
			for _, name := range []string{"v3", "n2"} {
				w.host(name).restartAnnounced()
				time.Sleep(20 * time.Second)
				w.until(10*time.Second, "n1 answers", func() bool { return n1.answers(300*time.Millisecond) > 0 })
			}
			w.host("v3").warns("n1 is on, but a firewall", "")
			w.undisturbed()
		})
	})
	t.Run("it restarts", func(t *testing.T) {
		founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
			w.wallIn("v3", "n1")
			w.host("n1").restartAnnounced()
			w.follows("n1", 2).warns("n1 is on, but a firewall", "")
		})
	})
}

// TestWholeAllUnreachable: nobody gives up a role that no other host could take.
func TestWholeAllUnreachable(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		w.wallIn("v3", "n1", "n2", "v3")
		w.host("n2").restartAnnounced()
		time.Sleep(20 * time.Second)
		if n1 := w.host("n1"); n1.answers(5*time.Second) == 0 || n1.arbiter() != "v3" {
			t.Errorf("n1 is %v, with the arbiter %q", n1.phase(), n1.arbiter())
		}
		w.undisturbed()
	})
}
