package agent

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/services"
)

// onOneLAN runs a test with two clusters, n1 with v3 and n2 with v4. They see each other's announcements, and
// have each other's addresses in their configuration.
func onOneLAN(t *testing.T, first, second string, f func(t *testing.T, w *world)) {
	whole(t, "n1 n2 v3 v4", func(t *testing.T, w *world) {
		w.lan, w.mayOverlap = &testLAN{w: w}, true // there are two clusters
		n1, n2, v3, v4 := w.host("n1"), w.host("n2"), w.host("v3"), w.host("v4")
		for _, h := range w.hosts {
			h.wipe()
			h.cfg.MDNS.Backend = config.BackendAuto
			if got := services.OtherClusters(w.lan.seen(h.ip), "", func(netip.Addr) bool { return false }); len(got) > 0 {
				t.Fatalf("a cluster is announced already: %+v", got)
			}
		}
		// Both have looked, and seen no other.
		n1.initCluster(first)
		n2.initCluster(second)
		v3.acceptInvitation(n1)
		v4.acceptInvitation(n2)
		for _, h := range []*testHost{n1, n2} {
			h.cfg.Candidate.VIP = &config.VIP{Address: netip.MustParsePrefix("10.0.0.250/24"), Port: 6443}
			h.adopt(7)
		}
		w.start()
		masters := func() bool {
			return n1.phase() == lease.Master && n2.phase() == lease.Master
		}
		w.until(time.Minute, "each cluster has its master", masters)
		w.until(time.Minute, "each cluster has two members", func() bool {
			return len(n1.roster().Members) == 2 && len(n2.roster().Members) == 2
		})
		f(t, w)
	})
}

// bothServe fails the test unless each cluster still has its first master.
func (w *world) bothServe() {
	w.t.Helper()
	for _, name := range []string{"n1", "n2"} {
		if h := w.host(name); h.phase() != lease.Master || h.term() != 1 {
			w.t.Errorf("%s is %s in term %d", name, h.phase(), h.term())
		}
	}
}

// neighbourProblems waits until the status of h has one other cluster, and returns the problems with it.
func (h *testHost) neighbourProblems(of *testHost) (critical, warning string) {
	h.w.t.Helper()
	var s api.Status
	h.w.until(time.Minute, h.name+" tells of the other cluster", func() bool {
		var err error
		s, err = h.ask().Status(h.w.t.Context())
		return err == nil && len(s.Neighbours) == 1 && s.Neighbours[0].ClusterID == of.identity().ClusterID() && len(s.Neighbours[0].Nodes) == 2
	})
	for _, p := range s.Problems {
		if !strings.HasPrefix(p.What, "the cluster ") {
			continue
		}
		if p.Severity == api.Critical {
			critical = p.What + "; " + p.Do
		} else {
			warning = p.What + "; " + p.Do
		}
	}
	return critical, warning
}

// poolNames returns the names of the members in the gossip pool of h.
func (h *testHost) poolNames() string {
	var names []string
	for _, m := range h.members() {
		names = append(names, m.Node)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// TestWholeTwoInits: `relevo init` runs on two hosts within the same second, and neither sees the other. This
// makes two clusters with one name and one virtual IP. All four hosts say so, and nothing is merged, though
// they know each other's addresses. Then one cluster is given up as docs/install.md tells.
func TestWholeTwoInits(t *testing.T) {
	onOneLAN(t, "home", "home", func(t *testing.T, w *world) {
		n1, n2, v3, v4 := w.host("n1"), w.host("n2"), w.host("v3"), w.host("v4")
		for _, x := range []struct{ h, other *testHost }{{n1, n2}, {v3, n2}, {n2, n1}, {v4, n1}} {
			critical, warning := x.h.neighbourProblems(x.other)
			if x.h.cfg.Candidate != nil && (!strings.Contains(critical, "has the same virtual IP, 10.0.0.250") || !strings.Contains(critical, "give one of them another")) {
				t.Errorf("%s: %s", x.h.name, critical)
			}
			if x.h.cfg.Candidate == nil && (!strings.Contains(warning, "has the same name, but is another cluster") || !strings.Contains(warning, "Two clusters")) {
				t.Errorf("%s: %s", x.h.name, warning)
			}
			d, err := x.h.ask().Doctor(t.Context())
			if err != nil || !slices.ContainsFunc(d.Findings, func(f api.Finding) bool {
				return f.Check == "other clusters" && f.Result != api.FindingOK && strings.Contains(f.What, x.other.identity().ClusterID()[:8])
			}) {
				t.Errorf("%s: %+v, %v", x.h.name, d, err)
			}
		}
		time.Sleep(10 * time.Minute)
		for h, want := range map[*testHost]string{n1: "n1 v3", v3: "n1 v3", n2: "n2 v4", v4: "n2 v4"} {
			if got := h.poolNames(); got != want {
				t.Errorf("the pool of %s: %s, want %s", h.name, got, want)
			}
			if n := len(h.roster().Members); n != 2 {
				t.Errorf("%s knows %d members", h.name, n)
			}
		}
		w.bothServe()
		if err := n2.tryPort(n1); err == nil {
			t.Error("n1 lets a host of the other cluster in")
		}

		// The second cluster is given up: its hosts join the first.
		back := v4
		for _, h := range []*testHost{v4, n2} {
			h.shutdown()
			h.wipe()
		}
		back.cfg.Cluster = "home"
		back.joinAndBoot(w.token("n1", api.TokenSpec{}), "n1")
		w.until(2*time.Minute, "it is a member of the other, which is alone now", func() bool {
			return n1.hears("v4") && len(n1.ask().Neighbours()) == 0 && back.poolNames() == "n1 v3 v4"
		})
		n2.cfg.Cluster = "home"
		n2.joinAndBoot(w.token("n1", api.TokenSpec{}), "n1")
		w.until(2*time.Minute, "all four are one", func() bool { return n1.poolNames() == "n1 n2 v3 v4" && n2.poolNames() == "n1 n2 v3 v4" })
	})
}

// TestWholeSameVirtualIP: two clusters on one LAN have the same virtual IP by mistake. Both masters say so
// and go on, until one cluster gets another address.
func TestWholeSameVirtualIP(t *testing.T) {
	onOneLAN(t, "home", "shed", func(t *testing.T, w *world) {
		n1, n2, v3 := w.host("n1"), w.host("n2"), w.host("v3")
		for _, x := range [][2]*testHost{{n1, n2}, {n2, n1}} {
			critical, warning := x[0].neighbourProblems(x[1])
			if want := fmt.Sprintf("the cluster %s (%.8s…) on this network has the same virtual IP, 10.0.0.250", x[1].cfg.Cluster, x[1].identity().ClusterID()); !strings.Contains(critical, want) || warning != "" {
				t.Errorf("%s: %q, %q", x[0].name, critical, warning)
			}
		}
		if critical, warning := v3.neighbourProblems(n2); critical+warning != "" {
			t.Errorf("the status of v3, which has no virtual IP, has a problem: %s%s", critical, warning)
		}
		time.Sleep(10 * time.Minute)
		w.bothServe()
		w.isolate(n2, true) // a host that is not seen any more is no neighbour
		w.cut(n2, w.host("v4"), false)
		w.until(time.Minute, "v4 alone is a neighbour, and announces no virtual IP", func() bool {
			near := n1.ask().Neighbours()
			return len(near) == 1 && slices.Equal(near[0].Nodes, []string{"v4"}) && near[0].VIP == ""
		})
		w.isolate(n2, false)
		n1.neighbourProblems(n2)

		n2.shutdown()
		n2.cfg.Candidate.VIP = &config.VIP{Address: netip.MustParsePrefix("10.0.0.251/24"), Port: 6443}
		n2.boot()
		w.until(2*time.Minute, "n2 is a master again", func() bool { return n2.phase() == lease.Master })
		w.until(time.Minute, "nothing is wrong any more", func() bool {
			near := n1.ask().Neighbours()
			return len(near) == 1 && near[0].VIP == "10.0.0.251" && len(services.NeighbourProblems(near, "home", n1.agent.cluster.VIP())) == 0
		})
	})
}
