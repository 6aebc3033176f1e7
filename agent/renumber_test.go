package agent

import (
	"io"
	"net/netip"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/renumber"
	"relevo.dev/relevo/agent/addons/maintenance/renumber/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

var nextVIP = netip.MustParseAddr("10.1.0.250")

// renumbered runs a test with a cluster whose root units find themselves in the network of nextVIP.
func renumbered(t *testing.T, f func(t *testing.T, w *world)) {
	whole(t, "n1 n2 v3 m4", func(t *testing.T, w *world) {
		for _, h := range w.hosts[:2] {
			h.cfg.Candidate.VIP = &config.VIP{Address: netip.MustParsePrefix("10.0.0.1/24"), Port: 6443} // where probes find n1
		}
		w.hosts[0].adopt(100)
		w.start()
		w.steady("n1", 1)
		w.enrolled(4)
		f(t, w)
	})
}

func (h *testHost) markMove(m plan.Marker) {
	if err := renumber.SaveMarker(h.dir, m); err != nil {
		h.w.t.Fatal(err)
	}
}

// TestWholeVIPSet: the master parks and restarts in its term, a host that is off is left out, and its return is reported once.
func TestWholeVIPSet(t *testing.T) {
	renumbered(t, func(t *testing.T, w *world) {
		n1, n2, m4 := w.host("n1"), w.host("n2"), w.host("m4")
		m4.crash()
		w.missed("m4")
		n1.refusesOrder(api.Order{Verb: api.VerbVIPSet, To: "router"}, "cannot be a virtual IP")
		n1.mustOrder(api.Order{Verb: api.VerbVIPSet, To: nextVIP.String()})
		w.until(time.Minute, "n1 restarts", func() bool { return n1.steps.count(plan.Restart) > 0 })
		park := func(from *testHost) error {
			response, err := from.agent.cluster.Stream(t.Context(), "n1", api.PathVIPPark, nil, nil)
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
		n1.kill()
		n1.boot()
		n1.jobEnds(api.JobDone, "")
		w.ready("n1", 1)

		for _, h := range w.hosts[:3] {
			h.markMove(plan.Marker{Address: nextVIP, Skipped: []string{"m4"}})
		}
		m4.boot()
		w.until(time.Minute, "one problem", func() bool {
			s, err := n2.ask().Status(t.Context())
			return err == nil && len(s.Problems) == 1 && s.Problems[0].Code == api.CodeVIPHalf
		})
	})
}

// TestWholeVIPDeferred: a stored move starts only when the host has another address.
func TestWholeVIPDeferred(t *testing.T) {
	renumbered(t, func(t *testing.T, w *world) {
		m4 := w.host("m4")
		for jobs, own := range []string{m4.ip, "10.9.0.4"} {
			m4.shutdown()
			m4.markMove(plan.Marker{Next: plan.Deferred{Address: nextVIP, By: "ann", Own: own}})
			m4.boot()
			time.Sleep(2 * time.Minute)
			if got := w.host("n1").steps.count(plan.Restart); got != jobs {
				t.Errorf("stored at %s: %d moves, want %d", own, got, jobs)
			}
		}
	})
}
