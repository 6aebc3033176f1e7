package integration

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// TestVirtualIP: a host that was cut off while the master changed learns where the virtual IP is soon
// after it is back, and stops asking the old master.
func TestVirtualIP(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 n4", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		away := w.Voteless() // without it and n1 the others are a quorum
		knows := func(h *testcluster.Host) string {
			h.Mu.Lock()
			defer h.Mu.Unlock()
			return h.Neighbour
		}
		w.Until(time.Minute, away.Name+" knows the master", func() bool { return knows(away) == "n1" })
		w.Isolate(away, true)
		w.Isolate(n1, true)
		m := w.Follows("n1", 2)
		w.Tell("%s is the master", m.Name)
		if knows(away) != "n1" {
			t.Fatal(away.Name, " heard of the change while it was cut off: this proves nothing")
		}
		w.Isolate(n1, false)
		w.Isolate(away, false)
		w.Until(20*time.Second, away.Name+" knows the new master", func() bool { return knows(away) == m.Name })
		w.Until(time.Minute, "n1 is a standby", func() bool { return n1.Phase() == lease.Standby })
	})
}

// TestAddressNotAnnounced: if a host cannot announce the virtual IP, every status says so. The host may
// become the master all the same.
func TestAddressNotAnnounced(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		told := func() bool {
			st, err := n1.Ask().Status(t.Context())
			return err == nil && slices.ContainsFunc(st.Problems, func(p api.Problem) bool {
				return strings.HasPrefix(p.What, "n2: it cannot tell the network where the virtual IP is") && strings.Contains(p.What, "nobody listens") &&
					strings.Contains(p.Do, "systemctl status relevo-packet.socket") && p.Severity == api.Warning
			})
		}
		if told() {
			t.Error("the status warns before anything is wrong")
		}
		mute := func(err error) {
			n2.Mu.Lock()
			defer n2.Mu.Unlock()
			n2.Mute = err
		}
		mute(errors.New("nobody listens"))
		if !told() {
			t.Error("the status does not warn")
		}
		if why := n2.Agent.Readiness.Report(w.Now(), lease.Standby, false); !why.Ready {
			t.Errorf("it is not ready to take over: %+v", why)
		}
		mute(nil)
		if told() {
			t.Error("the status still warns")
		}
	})
}

// TestAddressNotReached: a master that the LAN does not reach any more gives its term to a standby that is
// reached, without a person.
func TestAddressNotReached(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 n4", func(t *testing.T, w *testcluster.World) {
		for _, h := range []*testcluster.Host{w.Host("n2"), w.Host("n1")} {
			h.Set(func() { h.Unreached = "eth0 is not connected" })
		}
		w.Until(10*time.Second, "n2 is not ready", func() bool {
			r := w.Host("n2").Agent.Readiness.Report(w.Now(), lease.Standby, false)
			return !r.Ready && strings.Contains(r.Why, "eth0 is not connected")
		})
		if m := w.Follows("n1", 2); m.Name == "n2" {
			t.Error("the next master is not reached either")
		}
	})
}
