package agent

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/failover/readiness"
)

// why returns why a standby is not ready, as the status of v4 tells it; "" = it is ready.
func (w *world) why(name string) string {
	st, err := w.host("v4").ask().Status(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	for _, s := range st.Standbys {
		if s.Node == name && !s.Ready {
			return s.Why
		}
	}
	return ""
}

// TestWholeVersionSkew: a standby with an older kube-apiserver than the master is never promoted, even if its
// agent starts anew after the master is lost. A newer one is promoted, and the status warns before that it
// would be an upgrade.
func TestWholeVersionSkew(t *testing.T) {
	whole(t, "n1 n2 n3 v4", func(t *testing.T, w *world) {
		n1, n2, n3 := w.host("n1"), w.host("n2"), w.host("n3")
		n1.installVersion("v1.34.1")
		n2.installVersion("v1.33.9")
		n3.installVersion("v1.35.0")
		n1.adopt(100)
		w.start()
		w.steady("n1", 1)
		w.until(3*time.Minute, "the status says why n2 is not ready", func() bool {
			return w.why("n2") == "kube-apiserver v1.33.9 here, v1.34.1 on the master: an older one must not take over a newer one's data: put kube-apiserver v1.34.1 in place here"
		})
		w.until(3*time.Minute, "the status warns about n3", func() bool {
			st, err := w.host("v4").ask().Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			for _, p := range st.Problems {
				if strings.HasPrefix(p.What, "n3: kube-apiserver v1.35.0 here, v1.34.1 on the master: a failover to this host is an upgrade") {
					return w.why("n3") == ""
				}
			}
			return false
		})
		// A dry run names both versions.
		for to, want := range map[string]string{
			"n2": "wrong kube-apiserver v1.33.9 here, v1.34.1 on the master: an older one must not take over",
			"n3": "warning kube-apiserver v1.35.0 here, v1.34.1 on the master: a failover to this host is an upgrade",
		} {
			d, err := w.host("v4").order(api.Order{Verb: api.VerbSwitchover, To: to, DryRun: true})
			if err != nil || d.Plan == nil || !slices.ContainsFunc(d.Plan.Checks, func(c api.Finding) bool {
				return c.Check == "programs" && strings.HasPrefix(string(c.Result)+" "+c.What, want)
			}) {
				t.Errorf("to %s: %+v, %v", to, d.Plan, err)
			}
		}
		// The master is lost, and only the older standby is left: it is not promoted.
		n3.crash()
		n1.crash()
		n2.kill()
		n2.boot()
		time.Sleep(3 * time.Minute)
		if m := w.master(); m != "" {
			t.Fatalf("%s is the master", m)
		}
		n3.boot()
		if m := w.follows("n1", 2); m != n3 {
			t.Errorf("%s is the master", m.name)
		}
	})
}

// TestWholeMasterChangedMeanwhile: the master's programs are upgraded while a standby is off. The standby asks
// again soon after its start, when nobody answers it at first.
func TestWholeMasterChangedMeanwhile(t *testing.T) {
	whole(t, "n1 n2 v3 v4", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		n1.installVersion("v1.34.1")
		n2.installVersion("v1.34.1")
		n1.adopt(100)
		w.start()
		w.steady("n1", 1)
		w.until(3*time.Minute, "n2 knows what the master runs", func() bool {
			_, master, theirs := n2.agent.readiness.Programs()
			return master == "n1" && len(theirs.Programs) > 0
		})
		n2.kill()
		n1.installVersion("v1.35.0")
		time.Sleep(2 * time.Minute)
		n2.boot()
		w.until(45*time.Second, "n2 is older than the master", func() bool { return strings.Contains(w.why("n2"), "v1.35.0 on the master") })
	})
}

// TestWholeBrokenStandby: a standby whose control plane is broken is not promoted until it is repaired.
func TestWholeBrokenStandby(t *testing.T) {
	whole(t, "n1 n2 n3 v4", func(t *testing.T, w *world) {
		n2, n3 := w.host("n2"), w.host("n3")
		for _, h := range w.hosts[:3] {
			h.installVersion("v1.34.1")
		}
		w.host("n1").adopt(100)
		w.start()
		w.steady("n1", 1)
		gone := controlplane.Obstacle{Blocks: true, What: "the unit kine.service is not-found", Do: "install it"}
		n2.installVersion("v1.34.1", gone)
		n3.installVersion("v1.34.1", gone)
		w.until(time.Minute, "neither is ready", func() bool {
			return w.why("n2") == readiness.Sentence(gone) && w.why("n3") == readiness.Sentence(gone)
		})
		n3.installVersion("v1.34.1")
		w.until(time.Minute, "n3 is ready", func() bool { return w.why("n3") == "" })
		w.host("n1").crash()
		if m := w.follows("n1", 2); m != n3 {
			t.Errorf("%s is the master", m.name)
		}
	})
}

// TestWholeStandbyUnits: a host starts its standby units when it boots and another host is the master.
func TestWholeStandbyUnits(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		stands := func(h *testHost) int {
			h.mu.Lock()
			defer h.mu.Unlock()
			return h.standing
		}
		if stands(w.host("n1")) != 0 || stands(w.host("n2")) != 1 {
			t.Errorf("n1 started them %d times, n2 %d times", stands(w.host("n1")), stands(w.host("n2")))
		}
		w.host("n1").crash()
		m := w.follows("n1", 2)
		w.host("n1").boot()
		w.until(time.Minute, "n1 starts its standby units", func() bool { return stands(w.host("n1")) == 1 })
		if stands(m) != 1 {
			t.Errorf("%s, the master, started them again: %d", m.name, stands(m))
		}
	})
}

// verifyAndRehearse has a standby verify its copy and rehearse a takeover, as a person orders it on another
// host.
func verifyAndRehearse(t *testing.T, from *testHost, node string) {
	t.Helper()
	d, err := from.ask().Do(t.Context(), api.Order{Verb: api.VerbVerify, To: node, By: "root"})
	if err != nil || len(d.Verified) != 1 || !d.Verified[0].Equal || !strings.Contains(d.Text, "equal to the master") {
		t.Errorf("verify: %+v, %v", d, err)
	}
	d, err = from.ask().Do(t.Context(), api.Order{Verb: api.VerbRehearse, To: node, By: "root"})
	if err != nil || len(d.Rehearsed) != 1 || !d.Rehearsed[0].OK || d.Rehearsed[0].ReadySeconds != 2 {
		t.Errorf("rehearse: %+v, %v", d, err)
	}
}

// TestWholeVerifyAndRehearse: a person on any host can have a standby checked, and the status shows the
// results. Other hosts refuse.
func TestWholeVerifyAndRehearse(t *testing.T) {
	founded(t, "n1 n2 n3 v4", func(t *testing.T, w *world) {
		v4 := w.host("v4")
		verifyAndRehearse(t, v4, "n2")
		for node, want := range map[string]string{"n1": "is the master", "v4": "keeps no replica", "n9": "no member"} {
			if _, err := v4.ask().Do(t.Context(), api.Order{Verb: api.VerbVerify, To: node, By: "root"}); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("verify %s: %v", node, err)
			}
		}
		s, err := v4.ask().Status(t.Context())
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
