package addons_test

import (
	"io"
	"net/netip"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/renumber"
	"relevo.dev/relevo/agent/addons/maintenance/renumber/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/test/testcluster"
)

var nextVIP = netip.MustParseAddr("10.1.0.250")

// renumbered runs a test with a cluster whose root units find themselves in the network of nextVIP.
func renumbered(t *testing.T, f func(t *testing.T, w *testcluster.World)) {
	run(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		for _, h := range w.Hosts[:2] {
			h.Config.Candidate.VIP = &config.VIP{Address: netip.MustParsePrefix("10.0.0.1/24"), Port: 6443} // where probes find n1
		}
		w.Hosts[0].Adopt(100)
		w.Start()
		w.Steady("n1", 1)
		w.Enrolled(4)
		f(t, w)
	})
}

func markMove(h *testcluster.Host, m plan.Marker) {
	if err := renumber.SaveMarker(h.Dir, m); err != nil {
		h.World.T.Fatal(err)
	}
}

// TestVIPSet: the master parks and restarts in its term, a host that is off is left out, and its return is reported once.
func TestVIPSet(t *testing.T) {
	renumbered(t, func(t *testing.T, w *testcluster.World) {
		n1, n2, m4 := w.Host("n1"), w.Host("n2"), w.Host("m4")
		m4.Crash()
		w.Missed("m4")
		n1.RefusesOrder(api.Order{Verb: api.VerbVIPSet, To: "router"}, "cannot be a virtual IP")
		n1.MustOrder(api.Order{Verb: api.VerbVIPSet, To: nextVIP.String()})
		w.Until(time.Minute, "n1 restarts", func() bool { return addonsOf(n1).steps.count(plan.Restart) > 0 })
		park := func(from *testcluster.Host) error {
			response, err := from.Agent.Cluster.Stream(t.Context(), "n1", api.PathVIPPark, nil, nil)
			if err != nil {
				return err
			}
			defer response.Close()
			_, err = io.ReadAll(response)
			return err
		}
		if park(n2) == nil {
			t.Error("another host has parked the master")
		}
		if err := park(n1); err != nil {
			t.Fatal(err)
		}
		n1.Kill()
		n1.Boot()
		jobEnds(n1, api.JobDone, "")
		w.Ready("n1", 1)

		for _, h := range w.Hosts[:3] {
			markMove(h, plan.Marker{Address: nextVIP, Skipped: []string{"m4"}})
		}
		m4.Boot()
		w.Until(time.Minute, "one problem", func() bool {
			s, err := n2.Ask().Status(t.Context())
			return err == nil && len(s.Problems) == 1 && s.Problems[0].Code == api.CodeVIPHalf
		})
	})
}

// TestVIPDeferred: a stored move starts only when the host has another address.
func TestVIPDeferred(t *testing.T) {
	renumbered(t, func(t *testing.T, w *testcluster.World) {
		n2 := w.Host("n2")
		for jobs, own := range []string{n2.IP, "10.9.0.4"} {
			n2.Shutdown()
			markMove(n2, plan.Marker{Next: plan.Deferred{Address: nextVIP, By: "ann", Own: own}})
			n2.Boot()
			time.Sleep(2 * time.Minute)
			if got := addonsOf(w.Host("n1")).steps.count(plan.Restart); got != jobs {
				t.Errorf("stored at %s: %d moves, want %d", own, got, jobs)
			}
		}
	})
}
