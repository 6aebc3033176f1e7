package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/test/testcluster"
)

// allReport waits until the status of every running member has exactly these problems, and contains the text.
func allReport(w *testcluster.World, text string, want ...api.Code) {
	w.T.Helper()
	slices.Sort(want)
	for _, h := range w.Hosts {
		if h.Agent == nil {
			continue
		}
		last := ""
		w.Until(30*time.Second, fmt.Sprintf("%s reports %v with %q", h.Name, want, text), func() bool {
			s, _ := h.Ask().Status(w.T.Context())
			var got []api.Code
			for _, p := range s.Problems {
				got = append(got, p.Code)
			}
			slices.Sort(got)
			if now := fmt.Sprint(s.Problems); now != last {
				last = now
				w.Tell("%s reports %s", h.Name, now)
			}
			return slices.Equal(got, want) && strings.Contains(last, text)
		})
	}
}

func TestKubeletStopped(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		n2, m4 := w.Host("n2"), w.Host("m4")
		stopped := host.Kubelet{Unit: "k3s-agent.service", State: host.KubeletStopped}
		m4.Set(func() { m4.Kubelet = stopped })
		time.Sleep(host.KubeletGrace)
		if n := w.Kubernetes.Listed(); n > 0 {
			t.Errorf("the Nodes were listed %d times while nobody asked", n)
		}
		allReport(w, "") // m4 is no Node

		w.Kubernetes.SetNodes(kube.Node{Name: "raspberrypi", Address: m4.IP})
		allReport(w, "on m4: `sudo systemctl start k3s-agent.service`", api.CodeKubeletDown)

		w.Kubernetes.SetNodes(kube.Node{Name: "n2", NotReady: "silent"})
		n2.Set(func() { n2.Kubelet = stopped })
		n2.FailUnits(stopped.Unit)
		time.Sleep(2 * time.Minute) // for the condition UnitFailed
		allReport(w, "on n2: `sudo systemctl start k3s-agent.service`", api.CodeKubeletDown)
		w.Host("n1").Crash()
		w.Follows("n1", 2)
	})
}

func TestNodeNotReady(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3+ m4+", func(t *testing.T, w *testcluster.World) {
		m4 := w.Host("m4")
		m4.Set(func() { m4.Kubelet = host.Kubelet{Unit: "kubelet.service"} })
		w.Kubernetes.SetNodes(kube.Node{Name: "m4", NotReady: "container runtime is down"})
		time.Sleep(host.KubeletGrace)
		allReport(w, "container runtime is down on m4: `sudo systemctl restart kubelet.service`", api.CodeNodeNotReady)

		m4.MustOrder(api.Order{Verb: api.VerbSwitchover, To: "n2"})
		w.Ready("n2", 2)
		allReport(w, "") // kubelets get time to find the new master
		time.Sleep(host.KubeletGrace)
		allReport(w, "m4", api.CodeNodeNotReady)

		m4.Crash()
		w.Missed("m4")
		allReport(w, "m4", api.CodeBoardLost)
	})
}

var unitGone = controlplane.Obstacle{Blocks: true, Gone: true, What: "the unit k3s.service is not-found", Do: controlplane.RedeployAdvice}

// inspected is founded with candidates that inspect their control planes, and with acknowledged writes.
func inspected(t *testing.T, f func(t *testing.T, w *testcluster.World, n1, n2 *testcluster.Host)) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		n1.InstallVersion("v1.34.1")
		n2.InstallVersion("v1.34.1")
		n1.Adopt(100)
		w.Start()
		w.Steady("n1", 1)
		confirmedBy(n1, "n2")
		n1.RequestFor(time.Second)
		answersAll(n1, time.Second) // a write in flight does not survive the deletion of the datastore
		f(t, w, n1, n2)
	})
}

func stopByHand(h *testcluster.Host) {
	h.Set(func() {
		h.Intervention = controlplane.Intervention{Unit: "k3s.service", Stopped: true}
		h.EndLocked()
	})
}

func deleteDatastore(h *testcluster.Host) {
	h.Set(func() { h.OwnData, h.Deleted = testcluster.DataState{}, true })
}

// takesOverFrom waits for a handover that comes before any grace has ended, and loses nothing.
func takesOverFrom(h *testcluster.Host, old *testcluster.Host) {
	h.World.T.Helper()
	h.World.Until(20*time.Second, h.Name+" takes over", h.Serving)
	if lost := h.LostFrom(old); len(lost) > 0 || len(old.Acknowledged()) == 0 {
		h.World.T.Errorf("of %d acknowledged writes these are lost: %v", len(old.Acknowledged()), lost)
	}
}

func reportsCase(h *testcluster.Host, want api.Case) {
	h.World.T.Helper()
	s, err := h.Ask().Status(h.World.T.Context())
	if !slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return p.Case == want }) {
		h.World.T.Errorf("%s reports %+v (%v), want the case %q", h.Name, s.Problems, err, want)
	}
}

func TestUnitGone(t *testing.T) {
	inspected(t, func(t *testing.T, w *testcluster.World, n1, n2 *testcluster.Host) {
		stopByHand(n1)
		time.Sleep(time.Minute)
		allReport(w, "on n1: `sudo systemctl start k3s.service`; or `sudo relevo switchover`", api.CodeAPIDown)
		reportsCase(n2, api.CaseStopped)

		n2.Set(func() { n2.ReadyAt = time.Now().Add(80 * time.Second) })
		n1.InstallVersion("v1.34.1", unitGone, controlplane.Obstacle{Gone: true, What: "there is no unit k3s-agent.service"})
		takesOverFrom(n2, n1)
		if !keepsRunning(n2, 90*time.Second) {
			t.Fatal("a slow start was given up for the host without a unit")
		}
		allReport(w, "on n1: `sudo relevo deploy k3s`", api.CodeStandbyUnready, api.CodeNoFailoverUnready, api.CodeWritesUnprotected)
	})
}

// TestUnitGoneStays: a master keeps its term while its API serves, and while no standby is ready.
func TestUnitGoneStays(t *testing.T) {
	inspected(t, func(t *testing.T, w *testcluster.World, n1, n2 *testcluster.Host) {
		n1.InstallVersion("v1.34.1", unitGone)
		time.Sleep(time.Minute)
		w.Undisturbed()

		n2.Crash()
		w.Missed("n2")
		stopByHand(n1)
		time.Sleep(time.Minute)
		allReport(w, "on n1: `sudo relevo deploy k3s`", api.CodeAPIDown, api.CodeBoardLost, api.CodeNoFailoverSwitchOn, api.CodeWritesUnprotected)
		reportsCase(n1, api.CaseGone)
		n2.Boot()
		w.Follows("n1", 2)
	})
}

func TestDatastoreGone(t *testing.T) {
	inspected(t, func(t *testing.T, w *testcluster.World, n1, n2 *testcluster.Host) {
		stopByHand(n1)
		deleteDatastore(n1)
		takesOverFrom(n2, n1)
	})
}

// TestDatastoreGoneLongAgo follows the advice for a standby that could not take over within max_lag.
func TestDatastoreGoneLongAgo(t *testing.T) {
	inspected(t, func(t *testing.T, w *testcluster.World, n1, n2 *testcluster.Host) {
		n1.SetSynchronous(false) // a confirmer is never too old
		n1.MustOrder(api.Order{Verb: api.VerbPause})
		stopByHand(n1)
		deleteDatastore(n1)
		time.Sleep(time.Minute)
		n1.MustOrder(api.Order{Verb: api.VerbResume})
		time.Sleep(time.Minute)
		warns(n2, "the control plane of the master n1 is gone", "state.db is missing")
		n1.MustOrder(api.Order{Verb: api.VerbStepDown, Force: true})
		w.Until(time.Minute, "the term is given back", func() bool { return n2.State().Released })
		n1.MustOrder(api.Order{Verb: api.VerbFailover, To: "n2", Force: true})
		takesOverFrom(n2, n1)
	})
}
