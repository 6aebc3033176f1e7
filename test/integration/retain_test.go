package integration

import (
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// silenceAtAddress returns for how much of d a host has not answered at the virtual IP.
func silenceAtAddress(d time.Duration, h *testcluster.Host) (silent time.Duration) {
	const pace = 50 * time.Millisecond
	for range d / pace {
		time.Sleep(pace)
		if !h.AnswersAtAddress() {
			silent += pace
		}
	}
	return silent
}

// TestAddressWithoutQuorum: the API falls silent and is stopped, and the virtual IP answers throughout, also
// while the agent restarts. With the next lease the kernel fence covers the address again.
func TestAddressWithoutQuorum(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2, v3 := w.Host("n1"), w.Host("n2"), w.Host("v3")
		stays := func(when string, d time.Duration) {
			t.Helper()
			if silent := silenceAtAddress(d, n1); silent > 0 {
				t.Errorf("%s: the virtual IP was silent for %v", when, silent)
			}
		}
		n2.Crash()
		v3.Crash()
		stays("while the lease ends", 10*time.Second)
		announced := n1.KernelAddress().Announcements
		n1.Kill()
		n1.Boot()
		stays("after a restart of the agent", 10*time.Second)
		if n := answersClients(n1, time.Second); n > 0 {
			t.Errorf("the API has answered %d requests without a lease", n)
		}
		stays("while the control plane is stopped", time.Minute)
		if n1.Serving() || n1.KernelAddress().Announcements != announced {
			t.Errorf("the control plane runs: %v; the address: %+v", n1.Serving(), n1.KernelAddress())
		}
		n2.Boot()
		v3.Boot()
		stays("while the quorum returns", 20*time.Second)
		w.Ready("n1", 1)
		if a := n1.KernelAddress(); a.Until != lease.Forever || a.Spared {
			t.Errorf("the address of a master is %+v", a)
		}
	})
}

// TestAddressAfterBoot: the last master takes the address although it is alone, and comes before a standby.
func TestAddressAfterBoot(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		w.CutAllPower()
		w.Net.SetFirewall(n1.IP, true) // so there is no quorum, and ARP passes
		w.Net.SetFirewall(n2.IP, true)
		n1.Boot()
		n2.Boot()
		w.Until(10*time.Second, "n1 has the virtual IP", n1.AnswersAtAddress)
		if silent := silenceAtAddress(10*time.Second, n2); silent != 10*time.Second {
			t.Error("the standby has taken the virtual IP")
		}
	})
}

// TestAddressOfEndedAgent: only a running agent retains the address.
func TestAddressOfEndedAgent(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		w.Isolate(n1, true)
		if silenceAtAddress(10*time.Second, n1) > 0 {
			t.Fatal("the address is not retained: this proves nothing")
		}
		n1.Kill()
		w.Until(3100*time.Millisecond, "the virtual IP is silent", func() bool { return !n1.AnswersAtAddress() })
	})
}

// TestAddressOfUnfencedAPI: an API that neither stops nor is silenced loses at least the address.
func TestAddressOfUnfencedAPI(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		uncover(n1)
		n1.Set(func() { n1.Unkillable = true })
		w.Host("n2").Crash()
		w.Host("v3").Crash()
		w.Until(time.Minute, "the lease has ended", func() bool { return w.Now() >= n1.LeaseEnd() })
		if silent := silenceAtAddress(5*time.Second, n1); silent != 5*time.Second {
			t.Error("the API can be reached at the virtual IP without a lease")
		}
		n1.Set(func() { n1.Unkillable = false })
		w.Until(10*time.Second, "the virtual IP is back", n1.AnswersAtAddress)
	})
}

// answersAfterReturn lets a replaced master hear its successor by ARP, but not learn of the new term. It reports
// whether that host answers at the virtual IP after the first second.
func answersAfterReturn(w *testcluster.World) bool {
	n1 := w.Host("n1")
	w.Isolate(n1, true)
	w.Follows("n1", 2)
	if !n1.AnswersAtAddress() {
		w.T.Fatal("the address is not retained: this proves nothing")
	}
	n1.Set(func() { n1.Address.HearsARP = true })
	time.Sleep(time.Second)
	return silenceAtAddress(15*time.Second, n1) < 15*time.Second
}

func TestAddressYielded(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		if answersAfterReturn(w) {
			t.Error("two hosts answer at the virtual IP")
		}
	})
}

// TestAddressInSwitchover: the old master has the address until the term is another's, and not afterwards.
func TestAddressInSwitchover(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		var ordering sync.WaitGroup
		defer ordering.Wait()
		ordering.Go(func() { n1.MustOrder(api.Order{Verb: api.VerbSwitchover}) })
		w.Until(time.Minute, "the control plane has stopped", func() bool { return !n1.Serving() })
		if !n1.AnswersAtAddress() {
			t.Error("the virtual IP has gone with the control plane")
		}
		w.Ready("n2", 2)
		if n1.AnswersAtAddress() {
			t.Error("the former master still has the virtual IP")
		}
	})
}
