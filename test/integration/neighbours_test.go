package integration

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
	"relevo.dev/relevo/test/testcluster"
)

// onOneLAN runs a test with two clusters, n1 with v3 and n2 with v4. They see each other's announcements, and
// have each other's addresses in their configuration.
func onOneLAN(t *testing.T, first, second string, f func(t *testing.T, w *testcluster.World)) {
	testcluster.Run(t, "n1 n2 v3 v4", func(t *testing.T, w *testcluster.World) {
		w.LAN, w.MayOverlap = &testcluster.LAN{World: w}, true // there are two clusters
		n1, n2, v3, v4 := w.Host("n1"), w.Host("n2"), w.Host("v3"), w.Host("v4")
		for _, h := range w.Hosts {
			h.Wipe()
			h.Config.MDNS.Backend = config.BackendAuto
			if got := services.OtherClusters(w.LAN.Seen(h.IP), "", func(netip.Addr) bool { return false }); len(got) > 0 {
				t.Fatalf("a cluster is announced already: %+v", got)
			}
		}
		// Both have looked, and seen no other.
		n1.InitCluster(first)
		n2.InitCluster(second)
		v3.AcceptInvitation(n1)
		v4.AcceptInvitation(n2)
		for _, h := range []*testcluster.Host{n1, n2} {
			h.Config.Candidate.VIP = &config.VIP{Address: netip.MustParsePrefix("10.0.0.250/24"), Port: 6443}
			h.Adopt(7)
		}
		w.Start()
		masters := func() bool {
			return n1.Phase() == lease.Master && n2.Phase() == lease.Master
		}
		w.Until(time.Minute, "each cluster has its master", masters)
		w.Until(time.Minute, "each cluster has two members", func() bool {
			return len(n1.Roster().Members) == 2 && len(n2.Roster().Members) == 2
		})
		f(t, w)
	})
}

// bothServe fails the test unless each cluster still has its first master.
func bothServe(w *testcluster.World) {
	w.T.Helper()
	for _, name := range []string{"n1", "n2"} {
		if h := w.Host(name); h.Phase() != lease.Master || h.Term() != 1 {
			w.T.Errorf("%s is %s in term %d", name, h.Phase(), h.Term())
		}
	}
}

// neighbourProblems waits until the status of h has one other cluster, and returns the problems with it.
func neighbourProblems(h *testcluster.Host, of *testcluster.Host) (critical, warning string) {
	h.World.T.Helper()
	var s api.Status
	h.World.Until(time.Minute, h.Name+" tells of the other cluster", func() bool {
		var err error
		s, err = h.Ask().Status(h.World.T.Context())
		return err == nil && len(s.Neighbours) == 1 && s.Neighbours[0].ClusterID == of.Identity().ClusterID() && len(s.Neighbours[0].Nodes) == 2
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
func poolNames(h *testcluster.Host) string {
	var names []string
	for _, m := range h.Members() {
		names = append(names, m.Node)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// TestTwoInits: `relevo init` runs on two hosts within the same second, and neither sees the other. This
// makes two clusters with one name and one virtual IP. All four hosts say so, and nothing is merged, though
// they know each other's addresses. Then one cluster is given up as docs/install.md tells.
func TestTwoInits(t *testing.T) {
	onOneLAN(t, "home", "home", func(t *testing.T, w *testcluster.World) {
		n1, n2, v3, v4 := w.Host("n1"), w.Host("n2"), w.Host("v3"), w.Host("v4")
		for _, x := range []struct{ h, other *testcluster.Host }{{n1, n2}, {v3, n2}, {n2, n1}, {v4, n1}} {
			critical, warning := neighbourProblems(x.h, x.other)
			if x.h.Config.Candidate != nil && (!strings.Contains(critical, "has the same virtual IP, 10.0.0.250") || !strings.Contains(critical, "give one of them another")) {
				t.Errorf("%s: %s", x.h.Name, critical)
			}
			if x.h.Config.Candidate == nil && (!strings.Contains(warning, "has the same name, but is another cluster") || !strings.Contains(warning, "Two clusters")) {
				t.Errorf("%s: %s", x.h.Name, warning)
			}
			if found := x.h.Doctor(); !slices.ContainsFunc(found, func(f api.Finding) bool {
				return f.Check == "other clusters" && f.Result != api.FindingOK && strings.Contains(f.What, x.other.Identity().ClusterID()[:8])
			}) {
				t.Errorf("%s: %+v", x.h.Name, found)
			}
		}
		time.Sleep(10 * time.Minute)
		for h, want := range map[*testcluster.Host]string{n1: "n1 v3", v3: "n1 v3", n2: "n2 v4", v4: "n2 v4"} {
			if got := poolNames(h); got != want {
				t.Errorf("the pool of %s: %s, want %s", h.Name, got, want)
			}
			if n := len(h.Roster().Members); n != 2 {
				t.Errorf("%s knows %d members", h.Name, n)
			}
		}
		bothServe(w)
		if err := n2.TryPort(n1); err == nil {
			t.Error("n1 lets a host of the other cluster in")
		}

		// The second cluster is given up: its hosts join the first.
		back := v4
		for _, h := range []*testcluster.Host{v4, n2} {
			h.Shutdown()
			h.Wipe()
		}
		back.Config.Cluster = "home"
		back.JoinAndBoot(w.Token("n1", api.TokenSpec{}), "n1")
		w.Until(2*time.Minute, "it is a member of the other, which is alone now", func() bool {
			return n1.Hears("v4") && len(n1.Ask().Neighbours()) == 0 && poolNames(back) == "n1 v3 v4"
		})
		n2.Config.Cluster = "home"
		n2.JoinAndBoot(w.Token("n1", api.TokenSpec{}), "n1")
		w.Until(2*time.Minute, "all four are one", func() bool { return poolNames(n1) == "n1 n2 v3 v4" && poolNames(n2) == "n1 n2 v3 v4" })
	})
}

// TestSameVirtualIP: two clusters on one LAN have the same virtual IP by mistake. Both masters say so
// and go on, until one cluster gets another address.
func TestSameVirtualIP(t *testing.T) {
	onOneLAN(t, "home", "shed", func(t *testing.T, w *testcluster.World) {
		n1, n2, v3 := w.Host("n1"), w.Host("n2"), w.Host("v3")
		for _, x := range [][2]*testcluster.Host{{n1, n2}, {n2, n1}} {
			critical, warning := neighbourProblems(x[0], x[1])
			if want := fmt.Sprintf("the cluster %s (%.8s…) on this network has the same virtual IP, 10.0.0.250", x[1].Config.Cluster, x[1].Identity().ClusterID()); !strings.Contains(critical, want) || warning != "" {
				t.Errorf("%s: %q, %q", x[0].Name, critical, warning)
			}
		}
		if critical, warning := neighbourProblems(v3, n2); critical+warning != "" {
			t.Errorf("the status of v3, which has no virtual IP, has a problem: %s%s", critical, warning)
		}
		time.Sleep(10 * time.Minute)
		bothServe(w)
		w.Isolate(n2, true) // a host that is not seen any more is no neighbour
		w.Cut(n2, w.Host("v4"), false)
		w.Until(time.Minute, "v4 alone is a neighbour, and announces no virtual IP", func() bool {
			near := n1.Ask().Neighbours()
			return len(near) == 1 && slices.Equal(near[0].Nodes, []string{"v4"}) && near[0].VIP == ""
		})
		w.Isolate(n2, false)
		neighbourProblems(n1, n2)

		n2.Shutdown()
		n2.Config.Candidate.VIP = &config.VIP{Address: netip.MustParsePrefix("10.0.0.251/24"), Port: 6443}
		n2.Boot()
		w.Until(2*time.Minute, "n2 is a master again", func() bool { return n2.Phase() == lease.Master })
		w.Until(time.Minute, "nothing is wrong any more", func() bool {
			near := n1.Ask().Neighbours()
			return len(near) == 1 && near[0].VIP == "10.0.0.251" && len(services.NeighbourProblems(near, "home", n1.Agent.Cluster.VIP())) == 0
		})
	})
}
