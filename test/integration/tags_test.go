package integration

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/test/testcluster"
)

// knowsCondition reports whether h has heard of a condition of another host.
func knowsCondition(h *testcluster.Host, node string, c health.Type) bool {
	m, _ := h.Ask().Members(context.Background())
	return slices.ContainsFunc(m.Members, func(m api.Member) bool { return m.Node == node && slices.Contains(m.Conditions, c) })
}

// TestConditions: every host knows of a condition of another one within two rounds of health checks, and
// still does when that host is lost.
func TestConditions(t *testing.T) {
	const rounds = 2 * 10 * time.Second
	testcluster.Founded(t, "n1 n2 n3 v4", func(t *testing.T, w *testcluster.World) {
		everywhere := func(want bool) func() bool {
			return func() bool {
				return !slices.ContainsFunc(w.Hosts, func(h *testcluster.Host) bool {
					return h.Agent != nil && knowsCondition(h, "n3", health.UnitFailed) != want
				})
			}
		}
		n3 := w.Host("n3")
		n3.FailUnits("lamp.service")
		w.Until(rounds, "everybody knows that a unit of n3 failed", everywhere(true))
		s, err := w.Host("v4").Ask().Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if !slices.ContainsFunc(s.Problems, func(p api.Problem) bool {
			return p.What == "n3: systemd could not keep running: lamp.service" && p.Do != ""
		}) {
			t.Errorf("the status does not tell: %+v", s.Problems)
		}
		e, err := w.Host("n1").Ask().Explain(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		if !slices.ContainsFunc(e.Timeline, func(s api.Sight) bool { return s.Node == "n3" && strings.Contains(s.Text, "lamp.service") }) {
			t.Errorf("explain does not tell: %+v", e.Timeline)
		}

		n3.Crash()
		w.Until(time.Minute, "n3 is lost", func() bool {
			m, _ := w.Host("n1").Ask().Members(t.Context())
			return slices.ContainsFunc(m.Members, func(m api.Member) bool { return m.Node == "n3" && m.Status == "failed" })
		})
		h, err := w.Host("n1").Ask().Health(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		i := slices.IndexFunc(h.Nodes, func(n api.NodeHealth) bool { return n.Node == "n3" })
		if i < 0 || h.Nodes[i].Report != nil || h.Nodes[i].Why != "gossip says that it is failed" || !slices.Contains(h.Nodes[i].Gossiped, health.UnitFailed) {
			t.Fatalf("of a lost host, health tells %+v", h.Nodes)
		}
		s, err = w.Host("n1").Ask().Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if !slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return p.What == "n3: a systemd unit has failed" }) {
			t.Errorf("the status does not tell what a lost host said: %+v", s.Problems)
		}

		n3.FailUnits()
		n3.Boot()
		w.Until(2*time.Minute, "everybody knows that n3 is well again", everywhere(false))
	})
}

// TestKilledUnitIsNoFailure: the control plane of a master whose lease has ended was killed, and systemd
// calls its unit failed. That is no condition of the host. On the master it is one.
func TestKilledUnitIsNoFailure(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		failed := func() bool {
			return slices.ContainsFunc(n1.Agent.Monitor.Conditions(), func(c health.Condition) bool { return c.Type == health.UnitFailed && c.Status == health.Yes })
		}
		n1.IgnoreStops()
		w.Isolate(n1, true)
		w.Until(time.Minute, "n1 has lost its lease", func() bool { return n1.Phase() != lease.Master })
		n1.FailUnits("x.service")
		for range 60 {
			time.Sleep(time.Second)
			if failed() {
				t.Fatal("n1 warns of what it has killed itself")
			}
		}
		w.Isolate(n1, false)
		w.Follows("n1", 2).FailUnits("x.service")
		w.Until(20*time.Second, "the master tells that its unit failed", func() bool { return knowsCondition(w.Host("v3"), "n2", health.UnitFailed) })
	})
}
