package integration

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// divert sends the LAN of a host through a tunnel that masquerades. Its connections die in silence, it can open new
// ones, and nobody can connect to it or to its API.
func divert(h *testcluster.Host) {
	setFirewall(h, true)
	hideAPI(h.World, h, true)
	h.World.Net.Strand(h.IP)
}

func undivert(h *testcluster.Host) {
	setFirewall(h, false)
	hideAPI(h.World, h, false)
}

// foundWithLease starts a cluster in which n2 confirms the writes of n1, and the others have reached its API.
func foundWithLease(w *testcluster.World, ttl time.Duration, arbiter string) {
	for _, h := range w.Hosts {
		h.Config.LeaseTTL = ttl
	}
	w.Found()
	w.Host(arbiter).BecomeArbiter()
	w.Ready("n1", 1)
	confirmedBy(w.Host("n1"), "n2")
	time.Sleep(ttl)
}

// sweep plays a test with both usual leases, and with a fault at several moments of the checks that come once in a lease.
func sweep(t *testing.T, moments int, play func(w *testcluster.World, ttl, delay time.Duration)) {
	t.Parallel()
	for _, ttl := range []time.Duration{3 * time.Second, 6 * time.Second} {
		for i := range moments {
			delay := ttl * time.Duration(i) / time.Duration(moments)
			t.Run(fmt.Sprint(ttl, "+", delay), func(t *testing.T) {
				testcluster.Run(t, "n1 n2 v3", func(_ *testing.T, w *testcluster.World) { play(w, ttl, delay) })
			})
		}
	}
}

// awaitCallback returns just after another host has connected to h. In a calm cluster only callbacks need new connections.
func awaitCallback(h *testcluster.Host) {
	var called atomic.Bool
	for _, other := range h.World.Hosts {
		defer other.DialBy(func(c net.Conn) net.Conn {
			if c.RemoteAddr().String() == h.IP && other != h {
				called.Store(true)
			}
			return c
		})()
	}
	h.World.Until(time.Minute, h.Name+" is called back", called.Load)
}

// lockOutMaster cuts the master off from the arbiter n2, whose own calls go on. So it keeps its role, as it does in
// a tunnel if it wins the next election. delay counts from a callback, which n2 asks for once in a lease.
func lockOutMaster(w *testcluster.World, ttl, delay time.Duration) {
	foundWithLease(w, ttl, "n2")
	n2 := w.Host("n2")
	awaitCallback(n2)
	time.Sleep(delay)
	setFirewall(n2, true)
	hideAPI(w, n2, true)
	w.Net.StrandCallsTo(n2.IP)
	w.Host("n1").RequestFor(4 * ttl)
}

// keepsMaster fails the test unless n1 serves in its first term, and the status names n2.
func keepsMaster(w *testcluster.World) {
	w.T.Helper()
	n1 := w.Host("n1")
	w.Until(20*time.Second, "n1 answers", func() bool { return answersClients(n1, 300*time.Millisecond) > 0 })
	w.Undisturbed()
	warns(n1, "n2 is on, but", "")
}

// TestDivertedArbiter: the standby misses the renewals through its own fault, and must not take the term.
func TestDivertedArbiter(t *testing.T) {
	t.Run("its calls go on", func(t *testing.T) {
		sweep(t, 3, func(w *testcluster.World, ttl, delay time.Duration) {
			lockOutMaster(w, ttl, delay)
			keepsMaster(w)
		})
	})
	t.Run("all connections die", func(t *testing.T) {
		sweep(t, 2, func(w *testcluster.World, ttl, delay time.Duration) {
			foundWithLease(w, ttl, "n2")
			time.Sleep(delay)
			divert(w.Host("n2"))
			time.Sleep(4 * ttl)
			keepsMaster(w)
		})
	})
}

// TestSilentMasterWithOpenPort: the port of a master that cannot call is open, like that of a hung agent. The
// arbiter can be called, so it waits no longer than the lease.
func TestSilentMasterWithOpenPort(t *testing.T) {
	sweep(t, 1, func(w *testcluster.World, ttl, _ time.Duration) {
		foundWithLease(w, ttl, "n2")
		n1, n2 := w.Host("n1"), w.Host("n2")
		n1.DialBy(func(c net.Conn) net.Conn { return mute{c} })
		w.Net.Strand(n1.IP)
		w.Until(lease.Timings{TTL: ttl}.ExpiryWait()+100*time.Millisecond, "the next term is given", func() bool { return n2.Term() == 2 })
	})
}

// comesBack waits until n1 follows the unreachable n2, whose local clients go on writing. Once n2 can be called again,
// it has to report what n1 lacks.
func comesBack(w *testcluster.World, term uint64) {
	w.T.Helper()
	n1, n2 := w.Host("n1"), w.Host("n2")
	w.Until(70*time.Second, "n1 is the master again", func() bool {
		n2.Request()
		time.Sleep(time.Second)
		return w.Master() == "n1" && n1.Phase() == lease.Master
	})
	if n1.Term() != term || n1.Data().Last() <= n2.Data().Last() {
		w.T.Errorf("n1 serves revision %d in term %d, after revision %d", n1.Data().Last(), n1.Term(), n2.Data().Last())
	}
	if lost := n1.LostFrom(n1); len(lost) > 0 {
		w.T.Errorf("n1 has lost its own writes %v", lost)
	}
	mayAcknowledge := n2.State().Served == term-1 // else the fault has kept n2 from learning that the voters know it to serve
	if mayAcknowledge && len(n1.LostFrom(n2)) == 0 || !notedOfLastChange(n1, "may be lost") {
		w.T.Errorf("the writes %v are lost, and the history says %q", n1.LostFrom(n2), n1.LastChange().Notes)
	}
	warns(n1, "n2 is on, but", "")
	undivert(n2)
	awaitProblem(n1, api.CodeWritesLost)
	w.Ready("n1", term)
}

// TestDivertedMasterKeepsItsWrites: by default it stays once a client on it has written more than Leases.
func TestDivertedMasterKeepsItsWrites(t *testing.T) {
	for name, lasting := range map[string]bool{"lasting": true, "only Leases": false} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, "n1 n2 v3", func(_ *testing.T, w *testcluster.World) {
				foundWithLease(w, 6*time.Second, "v3")
				n1 := w.Host("n1")
				divert(n1)
				if lasting {
					staysMaster(n1)
					return
				}
				n1.RenewLease()
				w.Follows("n1", 2)
			})
		})
	}
}

// TestDivertedMaster: its standby falls behind only by writes that no other host has seen.
func TestDivertedMaster(t *testing.T) {
	sweep(t, 1, func(w *testcluster.World, ttl, _ time.Duration) {
		w.AcceptLostWrites()
		foundWithLease(w, ttl, "v3")
		switchTo(w, "n2")
		n2 := w.Host("n2")
		confirmedBy(n2, "n1")
		n2.RequestFor(2 * ttl)
		time.Sleep(time.Second)
		before := n2.Acknowledged()
		divert(n2)
		comesBack(w, 3)
		if rows := w.Host("n1").Data().Rows; slices.ContainsFunc(before, func(rev uint64) bool { return !testcluster.HasRow(rows, rev) }) {
			w.T.Error("a write from before the fault is lost")
		}
	})
}

// divertSuccessor has n2 follow n1 after a power cut, and diverts it some time into its promotion. n1 boots after that, so
// it has no replica.
func divertSuccessor(w *testcluster.World, ttl, delay time.Duration) {
	w.AcceptLostWrites()
	foundWithLease(w, ttl, "n2")
	n1, n2 := w.Host("n1"), w.Host("n2")
	n1.RequestFor(time.Second)
	n1.Crash()
	w.Until(time.Minute, "n2 is promoted", n2.Serving)
	time.Sleep(delay)
	divert(n2)
	n1.Boot()
}

// TestDivertedSuccessor: the last master goes on with its own datastore.
func TestDivertedSuccessor(t *testing.T) {
	sweep(t, 2, func(w *testcluster.World, ttl, delay time.Duration) {
		divertSuccessor(w, ttl, delay)
		comesBack(w, 3)
	})
}

// staysMaster fails the test if a host loses its term within two minutes, or the status gives no advice.
func staysMaster(h *testcluster.Host) {
	w := h.World
	w.T.Helper()
	term := h.Term()
	for range 120 {
		h.Request()
		time.Sleep(time.Second)
	}
	if h.Phase() != lease.Master || w.Master() != h.Name || h.Term() != term {
		w.T.Fatalf("%s is %v in term %d", h.Name, h.Phase(), h.Term())
	}
	s := w.Host("v3").MustStatus()
	if !slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return p.Values.Node == h.Name && strings.Contains(p.Do, "ip route get") }) {
		w.T.Errorf("the status has %+v", s.Problems)
	}
}

// blockPeerPort has clients use the API of n1 for a minute while its standby gets no replica.
func blockPeerPort(w *testcluster.World) {
	w.AcceptLostWrites()
	foundWithLease(w, 6*time.Second, "v3")
	n1 := w.Host("n1")
	setFirewall(n1, true)
	w.Net.StrandCallsTo(n1.IP)
	n1.RequestFor(time.Second)
	time.Sleep(time.Minute)
}

// TestUsedMasterStays: no host takes over that lacks what clients have written, even if they are locked out later.
func TestUsedMasterStays(t *testing.T) {
	t.Parallel()
	t.Run("only relevo's port is blocked at first", func(t *testing.T) {
		testcluster.Run(t, "n1 n2 v3", func(_ *testing.T, w *testcluster.World) {
			blockPeerPort(w)
			hideAPI(w, w.Host("n1"), true)
			staysMaster(w.Host("n1"))
		})
	})
	t.Run("it has served while the last master was off", func(t *testing.T) {
		testcluster.Run(t, "n1 n2 v3", func(_ *testing.T, w *testcluster.World) {
			divertSuccessor(w, 6*time.Second, 30*time.Second)
			time.Sleep(30 * time.Second)
			staysMaster(w.Host("n2"))
		})
	})
}
