package integration

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/test/testcluster"
)

// whyOf returns why a standby is not ready, as the status of v4 tells it; "" = it is ready.
func whyOf(w *testcluster.World, name string) string {
	st, err := w.Host("v4").Ask().Status(w.T.Context())
	if err != nil {
		w.T.Fatal(err)
	}
	for _, s := range st.Standbys {
		if s.Node == name && !s.Ready {
			return s.Why
		}
	}
	return ""
}

// TestVersionSkew: a standby with an older kube-apiserver than the master is never promoted, even if its
// agent starts anew after the master is lost. A newer one is promoted, and the status warns before that it
// would be an upgrade.
func TestVersionSkew(t *testing.T) {
	testcluster.Run(t, "n1 n2 n3 v4+", func(t *testing.T, w *testcluster.World) {
		n1, n2, n3 := w.Host("n1"), w.Host("n2"), w.Host("n3")
		n1.InstallVersion("v1.34.1")
		n2.InstallVersion("v1.33.9")
		n3.InstallVersion("v1.35.0")
		n1.Adopt(100)
		w.Start()
		w.Steady("n1", 1)
		w.Until(3*time.Minute, "the status says why n2 is not ready", func() bool {
			return whyOf(w, "n2") == "kube-apiserver v1.33.9 here, v1.34.1 on the master: an older one must not take over a newer one's data: put kube-apiserver v1.34.1 in place here"
		})
		w.Until(3*time.Minute, "the status warns about n3", func() bool {
			st, err := w.Host("v4").Ask().Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			for _, p := range st.Problems {
				if strings.HasPrefix(p.What, "n3: kube-apiserver v1.35.0 here, v1.34.1 on the master: a failover to this host is an upgrade") {
					return whyOf(w, "n3") == ""
				}
			}
			return false
		})
		// A dry run names both versions.
		for to, want := range map[string]string{
			"n2": "wrong kube-apiserver v1.33.9 here, v1.34.1 on the master: an older one must not take over",
			"n3": "warning kube-apiserver v1.35.0 here, v1.34.1 on the master: a failover to this host is an upgrade",
		} {
			d, err := w.Host("v4").Order(api.Order{Verb: api.VerbSwitchover, To: to, DryRun: true})
			if err != nil || d.Plan == nil || !slices.ContainsFunc(d.Plan.Checks, func(c api.Finding) bool {
				return c.Check == "programs" && strings.HasPrefix(string(c.Result)+" "+c.What, want)
			}) {
				t.Errorf("to %s: %+v, %v", to, d.Plan, err)
			}
		}
		// The master is lost, and only the older standby is left: it is not promoted.
		n1.Unplug() // first, or it might notice the loss of n3, which then is rightly no longer in sync
		n3.Crash()
		n1.Crash()
		n2.Kill()
		n2.Boot()
		time.Sleep(3 * time.Minute)
		if m := w.Master(); m != "" {
			t.Fatalf("%s is the master", m)
		}
		n3.Boot()
		if m := w.Follows("n1", 2); m != n3 {
			t.Errorf("%s is the master", m.Name)
		}
	})
}

// TestMasterChangedMeanwhile: the master's programs are upgraded while a standby is off. The standby asks
// again soon after its start, when nobody answers it at first.
func TestMasterChangedMeanwhile(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3 v4", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		n1.InstallVersion("v1.34.1")
		n2.InstallVersion("v1.34.1")
		n1.Adopt(100)
		w.Start()
		w.Steady("n1", 1)
		w.Until(3*time.Minute, "n2 knows what the master runs", func() bool {
			_, master, theirs := n2.Agent.Readiness.Programs()
			return master == "n1" && len(theirs.Programs) > 0
		})
		n2.Kill()
		n1.InstallVersion("v1.35.0")
		time.Sleep(2 * time.Minute)
		n2.Boot()
		w.Until(45*time.Second, "n2 is older than the master", func() bool { return strings.Contains(whyOf(w, "n2"), "v1.35.0 on the master") })
	})
}

// TestBrokenStandby: a standby whose control plane is broken is not promoted until it is repaired.
func TestBrokenStandby(t *testing.T) {
	testcluster.Run(t, "n1 n2 n3 v4", func(t *testing.T, w *testcluster.World) {
		n2, n3 := w.Host("n2"), w.Host("n3")
		for _, h := range w.Hosts[:3] {
			h.InstallVersion("v1.34.1")
		}
		w.Host("n1").Adopt(100)
		w.Start()
		w.Steady("n1", 1)
		gone := controlplane.Obstacle{Blocks: true, What: "the unit kine.service is not-found", Do: "install it"}
		n2.InstallVersion("v1.34.1", gone)
		n3.InstallVersion("v1.34.1", gone)
		w.Until(time.Minute, "neither is ready", func() bool {
			return whyOf(w, "n2") == readiness.DescribeObstacle(gone) && whyOf(w, "n3") == readiness.DescribeObstacle(gone)
		})
		rehearsed := n3.MustOrder(api.Order{Verb: api.VerbRehearse, To: "n2", By: "root"})
		if !strings.Contains(rehearsed.Text, "n2 cannot take over: "+gone.What) || strings.Contains(rehearsed.Text, "would be ready") {
			t.Errorf("the rehearsal of a blocked standby: %s", rehearsed.Text)
		}
		n3.InstallVersion("v1.34.1")
		w.Until(time.Minute, "n3 is ready", func() bool { return whyOf(w, "n3") == "" })
		w.Host("n1").Crash()
		if m := w.Follows("n1", 2); m != n3 {
			t.Errorf("%s is the master", m.Name)
		}
	})
}

// TestStandbyUnits: a host starts its standby units when it boots and another host is the master.
func TestStandbyUnits(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		stands := func(h *testcluster.Host) int {
			h.Mu.Lock()
			defer h.Mu.Unlock()
			return h.Standing
		}
		if stands(w.Host("n1")) != 0 || stands(w.Host("n2")) != 1 {
			t.Errorf("n1 started them %d times, n2 %d times", stands(w.Host("n1")), stands(w.Host("n2")))
		}
		w.Host("n1").Crash()
		m := w.Follows("n1", 2)
		w.Host("n1").Boot()
		w.Until(time.Minute, "n1 starts its standby units", func() bool { return stands(w.Host("n1")) == 1 })
		if stands(m) != 1 {
			t.Errorf("%s, the master, started them again: %d", m.Name, stands(m))
		}
	})
}

// TestVerifyAndRehearse: a person on any host can have a standby checked, and the status shows the
// results. Other hosts refuse.
func TestVerifyAndRehearse(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 v4+", func(t *testing.T, w *testcluster.World) {
		v4 := w.Host("v4")
		testcluster.VerifyAndRehearse(t, v4, "n2")
		for node, want := range map[string]string{"n1": "is the master", "v4": "keeps no replica", "n9": "no member"} {
			if _, err := v4.Ask().Do(t.Context(), api.Order{Verb: api.VerbVerify, To: node, By: "root"}); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("verify %s: %v", node, err)
			}
		}
		s, err := v4.Ask().Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, st := range s.Standbys {
			if st.Node == "n2" && (st.Verified == nil || !st.Verified.Equal || st.Rehearsed == nil || !st.Rehearsed.OK) {
				t.Errorf("status: %+v", st)
			}
		}
	})
}

// TestInterruptedVerification: a comparison that a promotion cuts off says nothing of the replica, so it is not recorded.
func TestInterruptedVerification(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.WriteReplicated()
		n2 := w.Host("n2")
		n2.Set(func() { n2.PerRow = time.Minute })
		ended := make(chan error, 1)
		go func() {
			_, err := n2.Order(api.Order{Verb: api.VerbVerify, To: "n2"})
			ended <- err
		}()
		synctest.Wait()
		w.Host("n1").Crash()
		w.Follows("n1", 2)
		if err := <-ended; err == nil || !strings.Contains(err.Error(), "cut off") {
			t.Errorf("the command ends with %v", err)
		}
		if results, _ := os.ReadFile(n2.Config.ChecksPath()); strings.Contains(string(results), "verified") {
			t.Errorf("recorded: %s", results)
		}
	})
}
