package integration

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// TestNetworkGap: the host of the master or of the arbiter has no network for two seconds, as with DHCP,
// and its connections survive that or not. The control plane goes on.
func TestNetworkGap(t *testing.T) {
	for _, of := range []string{"master", "arbiter"} {
		for _, dead := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s-%v", of, dead), func(t *testing.T) {
				testcluster.Founded(t, "n1 n2 n3 n4", func(t *testing.T, w *testcluster.World) {
					n1 := w.Host("n1")
					least := time.Hour
					look := func(d time.Duration) {
						for end := w.Now() + d; w.Now() < end; time.Sleep(20 * time.Millisecond) {
							least = min(least, n1.LeaseEnd()-w.Now())
						}
					}
					for i := range 12 {
						w.Steady("n1", 1)
						// Time for a new arbiter to hear of the lease. The pause grows, so that the gaps fall
						// on different moments between two heartbeats.
						time.Sleep(5*time.Second + time.Duration(i)*137*time.Millisecond)
						h := n1
						if of == "arbiter" {
							h = w.Host(n1.Arbiter())
						}
						w.Isolate(h, true)
						look(2 * time.Second)
						if dead {
							w.Net.Drop(h.IP)
						}
						w.Isolate(h, false)
						look(6 * time.Second)
						if n1.Phase() != lease.Master || planeStops(w) > 0 {
							t.Fatalf("in gap %d of %s: n1 is %s, and its control plane was stopped %d times; %v of its lease were left", i, h.Name, n1.Phase(), planeStops(w), least)
						}
					}
					t.Logf("%v of the lease were always left", least)
				})
			})
		}
	}
}

// planeStops counts how often a control plane has stopped.
func planeStops(w *testcluster.World) (n int) {
	for _, l := range w.Story() {
		if strings.HasSuffix(l, "has stopped its control plane") {
			n++
		}
	}
	return n
}

// TestReportInRenewal: the arbiter takes the report that comes with a renewal, but only from the master.
func TestReportInRenewal(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		w.Steady("n1", 1)
		arbiter := w.Host("n1").Arbiter()
		for name, taken := range map[string]bool{"n1": true, "n2": false} {
			h := w.Host(name)
			machine := h.Agent.Cluster.Machine
			request := mastership.RenewRequest{Term: 1, Machine: machine, Report: &lease.CandidateReport{Machine: machine}}
			var reply mastership.RenewReply
			err := h.Port().PostJSON(t.Context(), arbiter, mastership.PathRenew, request, &reply)
			if err != nil || reply.Reported != taken {
				t.Errorf("the renewal of %s: %+v, %v", name, reply, err)
			}
		}
	})
}

// TestLateRelease: the master's agent is killed while its message that gives the term back is still on
// its way. The next agent of that host renews and serves. When the message arrives, no other host may be
// promoted.
func TestLateRelease(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		w.Steady("n1", 1)
		n1 := w.Host("n1")
		arbiter := n1.Arbiter()
		var last mastership.RenewReply
		if err := n1.Port().PostJSON(t.Context(), arbiter, mastership.PathRenew, mastership.RenewRequest{Term: 1, Machine: n1.Agent.Cluster.Machine}, &last); err != nil || !last.OK {
			t.Fatal(last, err)
		}
		n1.Kill()
		n1.Boot()
		w.Until(time.Minute, "n1 serves again", func() bool { return n1.Phase() == lease.Master })
		late := mastership.ReleaseRequest{Term: 1, Machine: n1.Agent.Cluster.Machine, Receipt: last.Receipt, Why: "switchover"}
		if err := n1.Port().PostJSON(t.Context(), arbiter, mastership.PathRelease, late, nil); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if m := w.Master(); m != "n1" || n1.Term() != 1 {
			t.Errorf("%q is the master in term %d", m, n1.Term())
		}
	})
}

// TestLongerLease: a person changes lease_ttl host by host, and the master's is longer than the others'.
// Every arbiter waits for the master's, also one that the master has not reached yet.
func TestLongerLease(t *testing.T) {
	for name, lost := range map[string]bool{"the same arbiter": false, "a new one": true} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, "n1 n2 n3 v4 v5", func(t *testing.T, w *testcluster.World) {
				w.Hosts[0].Adopt(100)
				w.Start()
				w.Steady("n1", 1)
				n1 := w.Host("n1")
				n1.Kill()
				n1.Config.LeaseTTL = 20 * time.Second
				n1.Boot()
				w.Steady("n1", 1)
				n1.IgnoreStops() // its control plane runs until the lease ends
				arbiter := w.Host(n1.Arbiter())
				w.Isolate(n1, true)
				if lost {
					w.Isolate(arbiter, true)
				}
				w.Follows("n1", 2)
			})
		})
	}
}

// TestLinkRenegotiates: the default lease outlasts a link that is away for 3.07 s, at any moment between two renewals.
func TestLinkRenegotiates(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		leveled(w)
		n1 := w.Host("n1")
		for range 5 {
			w.Isolate(n1, true)
			time.Sleep(3070 * time.Millisecond)
			w.Isolate(n1, false)
			time.Sleep(10*time.Second + 130*time.Millisecond)
			w.Ready("n1", 1)
		}
		w.Undisturbed()
	})
}

// TestShortLease: the shortest lease outlasts the same switch and the same restart as the default one.
func TestShortLease(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		for _, h := range w.Hosts {
			h.Config.LeaseTTL = lease.MinTTL
		}
		w.Found()
		leveled(w)
		n1 := w.Host("n1")
		confirmedBy(n1, "n2")
		for _, h := range w.Hosts {
			w.Isolate(h, true)
		}
		n1.RequestFor(50 * time.Second)
		for _, h := range w.Hosts {
			w.Isolate(h, false)
		}
		w.Ready("n1", 1)
		w.Undisturbed()

		confirmedBy(n1, "n2")
		n1.Set(func() { n1.Restarting, n1.Upgraded = true, true })
		n1.Ends()
		n1.RequestFor(25 * time.Second)
		n1.Boot()
		w.Ready("n1", 1)
		w.Undisturbed()
	})
}
