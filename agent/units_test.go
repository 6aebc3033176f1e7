package agent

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
)

// allReport waits until the status of every running member has exactly these problems, and contains the text.
func (w *world) allReport(text string, want ...api.Code) {
	w.t.Helper()
	slices.Sort(want)
	for _, h := range w.hosts {
		if h.agent == nil {
			continue
		}
		last := ""
		w.until(30*time.Second, fmt.Sprintf("%s reports %v with %q", h.name, want, text), func() bool {
			s, _ := h.ask().Status(w.t.Context())
			var got []api.Code
			for _, p := range s.Problems {
				got = append(got, p.Code)
			}
			slices.Sort(got)
			if now := fmt.Sprint(s.Problems); now != last {
				last = now
				w.tell("%s reports %s", h.name, now)
			}
			return slices.Equal(got, want) && strings.Contains(last, text)
		})
	}
}

func TestWholeKubeletStopped(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *world) {
		n2, m4 := w.host("n2"), w.host("m4")
		stopped := host.Kubelet{Unit: "k3s-agent.service", State: host.KubeletStopped}
		m4.set(func() { m4.kubelet = stopped })
		time.Sleep(host.KubeletGrace)
		if n := w.kubernetes.listed(); n > 0 {
			t.Errorf("the Nodes were listed %d times while nobody asked", n)
		}
		w.allReport("") // m4 is no Node

		w.kubernetes.setNodes(kube.Node{Name: "raspberrypi", Address: m4.ip})
		w.allReport("on m4: `sudo systemctl start k3s-agent.service`", api.CodeKubeletDown)

		w.kubernetes.setNodes(kube.Node{Name: "n2", NotReady: "silent"})
		n2.set(func() { n2.kubelet = stopped })
		n2.failUnits(stopped.Unit)
		time.Sleep(2 * time.Minute) // for the condition UnitFailed
		w.allReport("on n2: `sudo systemctl start k3s-agent.service`", api.CodeKubeletDown)
		w.host("n1").crash()
		w.follows("n1", 2)
	})
}

func TestWholeNodeNotReady(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *world) {
		m4 := w.host("m4")
		m4.set(func() { m4.kubelet = host.Kubelet{Unit: "kubelet.service"} })
		w.kubernetes.setNodes(kube.Node{Name: "m4", NotReady: "container runtime is down"})
		time.Sleep(host.KubeletGrace)
		w.allReport("container runtime is down on m4: `sudo systemctl restart kubelet.service`", api.CodeNodeNotReady)

		m4.mustOrder(api.Order{Verb: api.VerbSwitchover, To: "n2"})
		w.ready("n2", 2)
		w.allReport("") // kubelets get time to find the new master
		time.Sleep(host.KubeletGrace)
		w.allReport("m4", api.CodeNodeNotReady)

		m4.crash()
		w.missed("m4")
		w.allReport("m4", api.CodeBoardLost)
	})
}

var unitGone = controlplane.Obstacle{Blocks: true, Gone: true, What: "the unit k3s.service is not-found", Do: controlplane.Redeploy}

// inspected is founded with candidates that inspect their control planes, and with acknowledged writes.
func inspected(t *testing.T, f func(t *testing.T, w *world, n1, n2 *testHost)) {
	whole(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		n1.installVersion("v1.34.1")
		n2.installVersion("v1.34.1")
		n1.adopt(100)
		w.start()
		w.steady("n1", 1)
		n1.confirmedBy("n2")
		n1.requestFor(time.Second)
		n1.answersAll(time.Second) // a write in flight does not survive the deletion of the datastore
		f(t, w, n1, n2)
	})
}

func (h *testHost) stopByHand() {
	h.set(func() {
		h.byHand = controlplane.Intervention{Unit: "k3s.service", Stopped: true}
		h.endLocked()
	})
}

func (h *testHost) deleteDatastore() {
	h.set(func() { h.own, h.deleted = dataState{}, true })
}

// takesOverFrom waits for a handover that comes before any grace has ended, and loses nothing.
func (h *testHost) takesOverFrom(old *testHost) {
	h.w.t.Helper()
	h.w.until(20*time.Second, h.name+" takes over", h.serving)
	if lost := h.lostFrom(old); len(lost) > 0 || len(old.acknowledged()) == 0 {
		h.w.t.Errorf("of %d acknowledged writes these are lost: %v", len(old.acknowledged()), lost)
	}
}

func (h *testHost) reportsCase(want api.Case) {
	h.w.t.Helper()
	s, err := h.ask().Status(h.w.t.Context())
	if !slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return p.Case == want }) {
		h.w.t.Errorf("%s reports %+v (%v), want the case %q", h.name, s.Problems, err, want)
	}
}

func TestWholeUnitGone(t *testing.T) {
	inspected(t, func(t *testing.T, w *world, n1, n2 *testHost) {
		n1.stopByHand()
		time.Sleep(time.Minute)
		w.allReport("on n1: `sudo systemctl start k3s.service`; or `sudo relevo switchover`", api.CodeAPIDown)
		n2.reportsCase(api.CaseStopped)

		n2.set(func() { n2.readyAt = time.Now().Add(80 * time.Second) })
		n1.installVersion("v1.34.1", unitGone, controlplane.Obstacle{Gone: true, What: "there is no unit k3s-agent.service"})
		n2.takesOverFrom(n1)
		if !n2.keepsRunning(90 * time.Second) {
			t.Fatal("a slow start was given up for the host without a unit")
		}
		w.allReport("on n1: `sudo relevo deploy k3s`", api.CodeStandbyUnready, api.CodeNoFailoverUnready, api.CodeWritesUnprotected)
	})
}

// TestWholeUnitGoneStays: a master keeps its term while its API serves, and while no standby is ready.
func TestWholeUnitGoneStays(t *testing.T) {
	inspected(t, func(t *testing.T, w *world, n1, n2 *testHost) {
		n1.installVersion("v1.34.1", unitGone)
		time.Sleep(time.Minute)
		w.undisturbed()

		n2.crash()
		w.missed("n2")
		n1.stopByHand()
		time.Sleep(time.Minute)
		w.allReport("on n1: `sudo relevo deploy k3s`", api.CodeAPIDown, api.CodeBoardLost, api.CodeNoFailoverSwitchOn, api.CodeWritesUnprotected)
		n1.reportsCase(api.CaseGone)
		n2.boot()
		w.follows("n1", 2)
	})
}

func TestWholeDatastoreGone(t *testing.T) {
	inspected(t, func(t *testing.T, w *world, n1, n2 *testHost) {
		n1.stopByHand()
		n1.deleteDatastore()
		n2.takesOverFrom(n1)
	})
}

// TestWholeDatastoreGoneLongAgo follows the advice for a standby that could not take over within max_lag.
func TestWholeDatastoreGoneLongAgo(t *testing.T) {
	inspected(t, func(t *testing.T, w *world, n1, n2 *testHost) {
		n1.setSynchronous(false) // a confirmer is never too old
		n1.mustOrder(api.Order{Verb: api.VerbPause})
		n1.stopByHand()
		n1.deleteDatastore()
		time.Sleep(time.Minute)
		n1.mustOrder(api.Order{Verb: api.VerbResume})
		time.Sleep(time.Minute)
		n2.warns("the control plane of the master n1 is gone", "state.db is missing")
		n1.mustOrder(api.Order{Verb: api.VerbStepDown, Force: true})
		w.until(time.Minute, "the term is given back", func() bool { return n2.state().Released })
		n1.mustOrder(api.Order{Verb: api.VerbFailover, To: "n2", Force: true})
		n2.takesOverFrom(n1)
	})
}
