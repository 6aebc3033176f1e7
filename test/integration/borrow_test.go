package integration

import (
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// believes returns the host to which h sends what is for the virtual IP.
func believes(h *testcluster.Host) (name string) {
	h.Set(func() { name = h.Neighbour })
	return name
}

// atAddress returns the hosts that answer at the virtual IP at any moment of d.
func atAddress(d time.Duration, hosts ...*testcluster.Host) (names []string) {
	const pace = 50 * time.Millisecond
	for range d / pace {
		time.Sleep(pace)
		for _, h := range hosts {
			if h.AnswersAtAddress() && !slices.Contains(names, h.Name) {
				names = append(names, h.Name)
			}
		}
	}
	return names
}

func isClean(h *testcluster.Host) bool {
	return !h.AnswersAtAddress() && h.KernelAddress().GuardedUntil <= h.World.Now()
}

// TestBorrowAndReturn: one of two standbys serves the address while the master's link is away, and leaves nothing behind.
func TestBorrowAndReturn(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n1, n2, n3 := w.Host("n1"), w.Host("n2"), w.Host("n3")
		probes := func() int { return n2.KernelAddress().Probes + n3.KernelAddress().Probes }
		n3.Set(func() { n3.Stale = true }) // its replica gets no heartbeats
		time.Sleep(time.Minute)
		before := probes()
		if time.Sleep(time.Minute); probes() != before {
			t.Errorf("the standbys have sent %d probes beside a sound master", probes()-before)
		}
		n3.Set(func() { n3.Stale = false })
		w.Steady("n1", 1)

		w.Isolate(n1, true)
		if got := atAddress(3*time.Second, n2, n3); !slices.Equal(got, []string{"n2"}) || believes(n3) != "n2" {
			t.Errorf("%v have borrowed the address, and clients go to %s", got, believes(n3))
		}
		if n2.KernelAddress().HoldsUntil <= w.Now() {
			t.Error("the standby resets the master's connections")
		}
		w.Isolate(n1, false)
		w.Until(time.Second, "the address is back", func() bool { return isClean(n2) && believes(n3) == "n1" })
		w.Steady("n1", 1)
	})
}

// TestCorrectionsFollowAddress: whoever has the address last corrects the neighbours that ignore announcements.
func TestCorrectionsFollowAddress(t *testing.T) {
	for name, endBorrowing := range map[string]func(w *testcluster.World){
		"the master returns": func(w *testcluster.World) { w.Isolate(w.Host("n1"), false) },
		"the borrower is lost": func(w *testcluster.World) {
			w.Host("n2").Unplug()
			w.Isolate(w.Host("n1"), false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				n1, n2 := w.Host("n1"), w.Host("n2")
				time.Sleep(time.Minute)
				before := n1.KernelAddress().Corrections
				if time.Sleep(time.Minute); n1.KernelAddress().Corrections != before {
					t.Error("the master corrects its neighbours at rest")
				}
				w.Isolate(n1, true)
				w.Until(3*time.Second, "the borrower corrects them", func() bool { return n2.KernelAddress().Corrections > 0 })
				before = n1.KernelAddress().Corrections
				endBorrowing(w)
				w.Until(time.Minute, "the master corrects them", func() bool { return n1.KernelAddress().Corrections > before })
			})
		})
	}
}

// TestBorrowUntilPromoted: the address answers without a gap while its borrower becomes the master.
func TestBorrowUntilPromoted(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n2 := w.Host("n2")
		w.Host("n1").Unplug()
		w.Until(3*time.Second, "n2 has borrowed the address", n2.AnswersAtAddress)
		if silent := silenceAtAddress(20*time.Second, n2); silent > 0 {
			t.Errorf("the virtual IP was silent for %v", silent)
		}
		if a := n2.KernelAddress(); w.Master() != "n2" || a.Until != lease.Forever || a.GuardedUntil != 0 {
			t.Errorf("the master is %q, and the address of n2 is %+v", w.Master(), a)
		}
	})
}

// TestStandbyWithIngress: the address and the term go to a standby that serves the ingress, if it can take over.
func TestStandbyWithIngress(t *testing.T) {
	for name, c := range map[string]struct {
		before           func(w *testcluster.World, n3 *testcluster.Host)
		borrower, master string
	}{
		"both are sound": {func(*testcluster.World, *testcluster.Host) {}, "n3", "n3"},
		"it has booted since": {func(w *testcluster.World, n3 *testcluster.Host) {
			n3.Crash()
			n3.Boot()
			w.Steady("n1", 1)
		}, "n2", "n2"},
		"it lacks a write": {func(w *testcluster.World, n3 *testcluster.Host) {
			n3.FreezeCopy()
			w.Host("n1").Request()
		}, "", "n2"},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
				n2, n3 := w.Host("n2"), w.Host("n3")
				n3.Agent.Cluster.SetTag(cluster.TagIngress, "1")
				c.before(w, n3)
				time.Sleep(3 * time.Second)
				w.Host("n1").Unplug()
				if got := atAddress(3*time.Second, n2, n3); c.borrower != "" && !slices.Equal(got, []string{c.borrower}) {
					t.Errorf("%v have borrowed the address", got)
				}
				if next := w.Follows("n1", 2); next.Name != c.master {
					t.Errorf("%s is the master", next.Name)
				}
			})
		})
	}
}

// borrowsUnguarded cuts the power of master and voter. It reports whether the standby has the address at any moment
// without the kernel's rules, which close the API's ports.
func borrowsUnguarded(w *testcluster.World) bool {
	n2 := w.Host("n2")
	w.Host("n1").Crash()
	w.Host("v3").Crash()
	w.Until(5*time.Second, "n2 has borrowed the address", n2.AnswersAtAddress)
	for range 600 {
		time.Sleep(100 * time.Millisecond)
		a := n2.KernelAddress()
		if a.Until <= w.Now() {
			w.T.Fatal("n2 has dropped the address")
		}
		if a.GuardedUntil < a.Until {
			return true
		}
	}
	return false
}

// TestBorrowWithoutQuorum: the standby serves the address for as long as it takes, and through its own faults.
func TestBorrowWithoutQuorum(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		if borrowsUnguarded(w) {
			t.Error("the borrowed address may lead to an API")
		}
		if a := n2.KernelAddress(); a.HoldsUntil > w.Now() || a.Announcements == 0 {
			t.Errorf("after a minute the address is %+v, want it announced and resets to pass", a)
		}
		n2.Kill()
		w.Until(15*time.Second, "the kernel has ended all", func() bool { return isClean(n2) })
		n2.Boot()
		w.Until(15*time.Second, "the next agent has borrowed the address", n2.AnswersAtAddress)

		w.Net.SetFirewall(n1.IP, true)
		w.Net.SetFirewall(n2.IP, true)
		n1.Boot()
		if got := atAddress(20*time.Second, n1, n2); !slices.Equal(got, []string{"n2"}) {
			t.Errorf("%v serve the address, although n1 has booted without a quorum", got)
		}
		if n2.Shutdown(); !isClean(n2) {
			t.Errorf("a stopped agent has left %+v", n2.KernelAddress())
		}
		w.Until(5*time.Second, "n1 retains the address", n1.AnswersAtAddress)
	})
}

// TestTwoBorrowers: of two standbys that were cut off from each other, one keeps the address.
func TestTwoBorrowers(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n2, n3 := w.Host("n2"), w.Host("n3")
		w.Cut(n2, n3, true)
		w.Host("n1").Unplug()
		w.Until(10*time.Second, "both have borrowed the address", func() bool { return n2.AnswersAtAddress() && n3.AnswersAtAddress() })
		for _, h := range []*testcluster.Host{n2, n3} {
			h.Set(func() { h.Address.HearsARP = true })
		}
		time.Sleep(time.Second)
		if got := atAddress(20*time.Second, n2, n3); len(got) != 1 {
			t.Errorf("%v serve the address", got)
		}
	})
}

// takesClientsFromMaster cuts the standby off from a sound master. It reports whether the standby ever has the address.
func takesClientsFromMaster(w *testcluster.World) bool {
	w.Cut(w.Host("n1"), w.Host("n2"), true)
	return len(atAddress(time.Minute, w.Host("n2"))) > 0
}

// TestNoBorrowing: in these states the standby leaves the address alone, or at least calls no clients.
func TestNoBorrowing(t *testing.T) {
	staysAway := func(w *testcluster.World) bool {
		time.Sleep(5 * time.Second) // for gossip
		w.Host("n1").Unplug()
		return len(atAddress(4*time.Second, w.Host("n2"))) == 0
	}
	for name, holds := range map[string]func(*testcluster.World) bool{
		"a witness hears the master": func(w *testcluster.World) bool { return !takesClientsFromMaster(w) },
		"it is cut off itself": func(w *testcluster.World) bool {
			w.Isolate(w.Host("n2"), true)
			time.Sleep(time.Minute)
			return w.Host("n2").KernelAddress().Announcements == 0
		},
		"paused": func(w *testcluster.World) bool {
			w.Host("n2").MustOrder(api.Order{Verb: api.VerbPause})
			return staysAway(w)
		},
		"no nftables": func(w *testcluster.World) bool {
			n2 := w.Host("n2")
			n2.Set(func() { n2.NoFence = testcluster.ErrDropped })
			return staysAway(w)
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				if !holds(w) {
					t.Errorf("the standby has the address: %+v", w.Host("n2").KernelAddress())
				}
			})
		})
	}
}
