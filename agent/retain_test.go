package agent

import (
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
)

// silenceAtAddress returns for how much of d a host has not answered at the virtual IP.
func silenceAtAddress(d time.Duration, h *testHost) (silent time.Duration) {
	const pace = 50 * time.Millisecond
	for range d / pace {
		time.Sleep(pace)
		if !h.answersAtAddress() {
			silent += pace
		}
	}
	return silent
}

func (h *testHost) kernelAddress() (a kernelAddress) {
	h.set(func() { a = h.address })
	return a
}

// TestWholeAddressWithoutQuorum: the API falls silent and is stopped, and the virtual IP answers throughout, also
// while the agent restarts. With the next lease the kernel fence covers the address again.
func TestWholeAddressWithoutQuorum(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, n2, v3 := w.host("n1"), w.host("n2"), w.host("v3")
		stays := func(when string, d time.Duration) {
			t.Helper()
			if silent := silenceAtAddress(d, n1); silent > 0 {
				t.Errorf("%s: the virtual IP was silent for %v", when, silent)
			}
		}
		n2.crash()
		v3.crash()
		stays("while the lease ends", 10*time.Second)
		announced := n1.kernelAddress().announcements
		n1.kill()
		n1.boot()
		stays("after a restart of the agent", 10*time.Second)
		if n := n1.answers(time.Second); n > 0 {
			t.Errorf("the API has answered %d requests without a lease", n)
		}
		stays("while the control plane is stopped", time.Minute)
		if n1.serving() || n1.kernelAddress().announcements != announced {
			t.Errorf("the control plane runs: %v; the address: %+v", n1.serving(), n1.kernelAddress())
		}
		n2.boot()
		v3.boot()
		stays("while the quorum returns", 20*time.Second)
		w.ready("n1", 1)
		if a := n1.kernelAddress(); a.until != lease.Forever || a.spared {
			t.Errorf("the address of a master is %+v", a)
		}
	})
}

// TestWholeAddressAfterBoot: the last master takes the address although it is alone, and a standby does not.
func TestWholeAddressAfterBoot(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		w.cutAllPower()
		w.isolate(n2, true)
		n1.boot()
		n2.boot()
		w.until(10*time.Second, "n1 has the virtual IP", n1.answersAtAddress)
		if silent := silenceAtAddress(10*time.Second, n2); silent != 10*time.Second {
			t.Error("the standby has taken the virtual IP")
		}
	})
}

// TestWholeAddressOfEndedAgent: only a running agent retains the address.
func TestWholeAddressOfEndedAgent(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		w.isolate(n1, true)
		if silenceAtAddress(10*time.Second, n1) > 0 {
			t.Fatal("the address is not retained: this proves nothing")
		}
		n1.kill()
		w.until(3100*time.Millisecond, "the virtual IP is silent", func() bool { return !n1.answersAtAddress() })
	})
}

// TestWholeAddressOfUnfencedAPI: an API that neither stops nor is silenced loses at least the address.
func TestWholeAddressOfUnfencedAPI(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		n1.uncover()
		n1.set(func() { n1.unkillable = true })
		w.host("n2").crash()
		w.host("v3").crash()
		w.until(time.Minute, "the lease has ended", func() bool { return w.now() >= n1.leaseEnd() })
		if silent := silenceAtAddress(5*time.Second, n1); silent != 5*time.Second {
			t.Error("the API can be reached at the virtual IP without a lease")
		}
		n1.set(func() { n1.unkillable = false })
		w.until(10*time.Second, "the virtual IP is back", n1.answersAtAddress)
	})
}

// answersAfterReturn lets a replaced master hear its successor by ARP, but not learn of the new term. It reports
// whether that host answers at the virtual IP after the first second.
func answersAfterReturn(w *world) bool {
	n1 := w.host("n1")
	w.isolate(n1, true)
	w.follows("n1", 2)
	if !n1.answersAtAddress() {
		w.t.Fatal("the address is not retained: this proves nothing")
	}
	n1.set(func() { n1.address.hearsARP = true })
	time.Sleep(time.Second)
	return silenceAtAddress(15*time.Second, n1) < 15*time.Second
}

func TestWholeAddressYielded(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		if answersAfterReturn(w) {
			t.Error("two hosts answer at the virtual IP")
		}
	})
}

// TestWholeAddressInSwitchover: the old master has the address until the term is another's, and not afterwards.
func TestWholeAddressInSwitchover(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		var ordering sync.WaitGroup
		defer ordering.Wait()
		ordering.Go(func() { n1.mustOrder(api.Order{Verb: api.VerbSwitchover}) })
		w.until(time.Minute, "the control plane has stopped", func() bool { return !n1.serving() })
		if !n1.answersAtAddress() {
			t.Error("the virtual IP has gone with the control plane")
		}
		w.ready("n2", 2)
		if n1.answersAtAddress() {
			t.Error("the former master still has the virtual IP")
		}
	})
}
