package integration

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/test/testcluster"
)

// idleCost is what agents use in a minute without a change, in bytes.
type idleCost struct {
	allocated int // by the mean agent; it stands in for processor time
	arbiter   int // received by the arbiter
}

// TestLargeCluster compares 5 hosts with 24, which is more than any list of members to ask has room for. It runs
// alone, since allocations are counted for the whole process.
func TestLargeCluster(t *testing.T) {
	small, large := idleCostOf(t, 5), idleCostOf(t, 24)
	t.Logf("5 hosts: %+v; 24 hosts: %+v", small, large)
	if large.allocated > 3*small.allocated/2 || large.arbiter > 5*small.arbiter/4 {
		t.Error("the cost of an idle agent grows with the cluster")
	}
}

// idleCostOf grows a cluster whose voters come last by name, with ten services on each host.
func idleCostOf(t *testing.T, size int) (cost idleCost) {
	names := "n1 n2 v3 v4 v5"
	for i := 6; i <= size; i++ {
		names += fmt.Sprint(" a", i)
	}
	testcluster.RunSerial(t, names, func(t *testing.T, w *testcluster.World) {
		n1 := w.Hosts[0]
		n1.Adopt(100)
		for i, h := range w.Hosts {
			h.Boot()
			var services []catalog.Entry
			for port := 80; port < 90; port++ {
				services = append(services, catalog.Entry{ID: fmt.Sprint(port), Name: fmt.Sprint(h.Name, "-", port), Type: "_http._tcp", Port: port})
			}
			h.Catalog().Set(catalog.File, services, nil)
			if i == 4 {
				w.Until(time.Minute, "five hosts vote", func() bool { return len(n1.Voters()) == 5 })
				w.Steady("n1", 1)
			}
		}
		w.Enrolled(size)
		time.Sleep(time.Minute) // the work of the start

		arbiter := w.Host(n1.Arbiter())
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		received := w.Net.Received(arbiter.IP)
		time.Sleep(time.Minute)
		runtime.ReadMemStats(&after)
		cost = idleCost{int(after.TotalAlloc-before.TotalAlloc) / size, w.Net.Received(arbiter.IP) - received}

		last := w.Hosts[size-1]
		if err := last.Agent.Cluster.Arbiter.Await(t.Context()); err != nil {
			t.Errorf("%s finds no arbiter: %v", last.Name, err)
		}
		if s, err := last.Ask().Status(t.Context()); err != nil || s.Degraded() {
			t.Errorf("status on %s: %+v, %v", last.Name, s.Problems, err)
		}
	})
	return cost
}

// TestStatusAfterManyHaveGone asks before gossip has noticed. One of them is on, behind a firewall.
func TestStatusAfterManyHaveGone(t *testing.T) {
	const gone = 10
	names := "n1 n2 v3"
	for i := range gone {
		names += fmt.Sprint(" m", 4+i)
	}
	testcluster.Run(t, names, func(t *testing.T, w *testcluster.World) {
		n1, walled := w.Hosts[0], w.Hosts[3]
		n1.Adopt(100)
		for _, h := range w.Hosts {
			h.Boot()
		}
		w.Enrolled(len(w.Hosts))
		w.Steady("n1", 1)
		n1.ListsOnly()
		for _, h := range w.Hosts[4:] {
			w.Isolate(h, true)
		}
		w.Net.SetFirewall(fmt.Sprint(walled.IP, ":", walled.Config.Peer.Port), true)
		w.Net.Drop(walled.IP)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second) // of fake time
		defer cancel()
		s, err := n1.Ask().Status(ctx)
		silent := slices.DeleteFunc(slices.Clone(s.Problems), func(p api.Problem) bool { return p.Code != api.CodeBoardSilent })
		if err != nil || ctx.Err() != nil || len(silent) != gone || !s.Degraded() {
			t.Fatalf("%v, %v: the silent members are %+v", err, ctx.Err(), silent)
		}
		for _, p := range silent {
			if (p.Case == api.CaseFirewall) != (p.Values.Node == walled.Name) {
				t.Errorf("the status has %+v", p)
			}
		}
	})
}
