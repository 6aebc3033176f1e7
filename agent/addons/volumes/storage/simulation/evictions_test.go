package simulation

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/hostfence"
	"relevo.dev/relevo/agent/addons/volumes/volumelease"
	"relevo.dev/relevo/agent/kube"
)

// This file has the replacements that Kubernetes makes without relevo (H6).

const (
	diaryPods = "/api/v1/namespaces/diary/pods"

	// These are in seconds.
	taintAfter   = 50 // of a kubelet's silence
	untaintAfter = 30 // its return
	startAfter   = 5  // a pod's creation
)

// diary is a fenced service on shared storage.
type diary struct {
	kind       string // of its controller; "" = there is no such service
	toleration int64
	replicas   int
	pods       []*diaryPod
}

type diaryPod struct {
	uid, node string
	age       int
	deleted   bool
	evicted   bool // for a taint that its host got while it was silent
}

// unreachable is what Kubernetes thinks of a kubelet.
type unreachable struct {
	taintedAt      time.Time
	missed, backIn int
}

func (d *diary) nodePod(p *diaryPod) kube.NodePod {
	pod := kube.NodePod{Namespace: "diary", UID: p.uid, Terminating: p.deleted}
	pod.Owner = kube.Owner{Kind: d.kind, Name: "diary", Controller: true}
	if d.kind == "ReplicaSet" {
		pod.Owner.Name += "-" + p.uid // as if each pod came from a rollout
	}
	pod.Spec.NodeName = p.node
	pod.Spec.Tolerations = []kube.Toleration{{Key: kube.TaintUnreachable, TolerationSeconds: &d.toleration}}
	return pod
}

func (d *diary) summaries() (all []hostfence.Pod) {
	for _, p := range d.pods {
		all = append(all, hostfence.NewPod(d.nodePod(p), true))
	}
	return all
}

func (d *diary) list(into any) error {
	var items []any
	for _, p := range d.pods {
		pod := d.nodePod(p)
		metadata := map[string]any{"uid": pod.UID, "ownerReferences": []kube.Owner{pod.Owner}}
		if p.deleted {
			metadata["deletionTimestamp"] = "soon"
		}
		items = append(items, map[string]any{"metadata": metadata, "spec": pod.Spec})
	}
	return convert(map[string]any{"items": items}, into)
}

// remove deletes the pods of a Node by force.
func (d *diary) remove(node string) {
	d.pods = slices.DeleteFunc(d.pods, func(p *diaryPod) bool { return p.node == node })
}

func (o *operator) startDiary(kind string, toleration int64) {
	o.diary = diary{kind: kind, toleration: toleration, replicas: 1, pods: []*diaryPod{{uid: "first", node: "n2"}}}
	o.live(10 * time.Second)
}

func (h *machine) reachesAPI() bool { return h.state == up && !h.isSilent() }

// runDiary is a second of Kubernetes' controllers and kubelets.
func (o *operator) runDiary() {
	d := &o.diary
	if d.kind == "" {
		return
	}
	for _, h := range o.machines {
		h.updateTaint()
	}
	d.pods = slices.DeleteFunc(d.pods, func(p *diaryPod) bool { return p.deleted && o.machine(p.node).reachesAPI() && !p.evicted })
	counted := 0
	for _, p := range d.pods {
		h := o.machine(p.node)
		if !p.deleted && !h.taintedAt.IsZero() && time.Since(h.taintedAt).Seconds() >= float64(d.toleration) {
			o.tell("Kubernetes evicts the diary from %s", h.name)
			p.deleted = true
			p.evicted = h.whole.silentAtTaint && d.kind == "ReplicaSet"
		}
		if !p.deleted || d.kind == "StatefulSet" {
			counted++
		}
		if p.age++; p.age == startAfter && h.reachesAPI() {
			o.supersede(p)
		}
	}
	if i := slices.IndexFunc(o.machines, func(h *machine) bool { return h.reachesAPI() && !h.tainted && h.name != "n2" }); i >= 0 && counted < d.replicas {
		d.pods = append(d.pods, &diaryPod{uid: fmt.Sprint(o.next()), node: o.machines[i].name})
	}
	o.wantFences(o.fenced...)
}

func (h *machine) updateTaint() {
	switch {
	case !h.reachesAPI():
		h.backIn = untaintAfter
		if h.missed++; h.missed >= taintAfter && h.taintedAt.IsZero() {
			h.taintedAt = time.Now()
			h.whole.silentAtTaint = h.isSilent()
		}
	case h.backIn > 0 && !h.taintedAt.IsZero():
		h.backIn--
	default:
		h.unreachable = unreachable{}
		h.whole.silentAtTaint = false
	}
}

// supersede notes the start of a pod on the hosts that had one before. A host that is heard ends its pod itself, as it
// would without a fence.
func (o *operator) supersede(started *diaryPod) {
	o.tell("the diary starts on %s", started.node)
	for _, p := range o.diary.pods {
		if h := o.machine(p.node); p != started && p.age > startAfter && (h.isSilent() || p.evicted && h.whole.silentAtTaint) {
			h.whole.superseded = true
		}
		p.evicted = false
	}
}

func (o *operator) disturbDiary() {
	if d := &o.diary; len(d.pods) > 0 && o.IntN(3) == 0 {
		o.tell("somebody deletes a pod of the diary")
		d.pods[o.IntN(len(d.pods))].deleted = true
	}
}

// rebootSwitch cuts two hosts off, and brings only n3 back. So relevo waits two minutes for n2.
func (o *operator) rebootSwitch(n2 *machine) {
	o.set(n2, cutOff)
	o.set(o.machine("n3"), cutOff)
	o.live(45 * time.Second)
	o.set(o.machine("n3"), up)
}

// withoutMaster runs something while the API works, and no controller of relevo.
func (o *operator) withoutMaster(script func()) {
	o.endTerm()
	script()
	o.beginTerm(o.machine("n3"))
}

func replaceWithoutMaster(o *operator, n2 *machine) {
	o.startDiary("ReplicaSet", 30)
	o.rebootSwitch(n2)
	o.withoutMaster(func() {
		o.live(62 * time.Second)
		o.set(n2, up)
		o.live(10 * time.Second)
	})
	o.expectArmed("n2", 1)
}

func replaceAfterCheck(o *operator, n2 *machine) {
	o.startDiary("ReplicaSet", 300)
	o.rebootSwitch(n2)
	n2.missesVoter = "all"
	o.set(n2, up)
	o.live(20 * time.Second)
	o.withoutMaster(func() {
		o.diary.pods[0].deleted = true
		o.live(10 * time.Second)
		n2.missesVoter = ""
		o.live(10 * time.Second)
	})
	o.expectArmed("n2", 1)
}

func returnBeforeEviction(o *operator, n2 *machine) {
	o.startDiary("ReplicaSet", 30)
	o.rebootSwitch(n2)
	o.live(25 * time.Second)
	o.set(n2, up)
	o.expectArmed("n2", 1)
}

func scaleUpAndDown(o *operator, n2 *machine) {
	o.startDiary("StatefulSet", 300)
	o.rebootSwitch(n2)
	o.diary.replicas = 2
	o.live(20 * time.Second)
	o.diary.replicas = 1
	o.diary.pods = o.diary.pods[:1]
	o.live(5 * time.Second)
	o.failOver()
	o.set(n2, up)
	o.expectArmed("n2", 1)
}

// TestLateHost lets something happen while one port of the switch is late. n2 has to reboot, or to continue.
func TestLateHost(t *testing.T) {
	nothing := func(*operator, *machine) {}
	deletion := func(o *operator, _ *machine) { o.diary.pods[0].deleted = true }
	for _, c := range []struct {
		name       string
		kind       string
		toleration int64
		event      func(*operator, *machine)
		boots      int
	}{
		{"nothing", "ReplicaSet", 300, nothing, 0},
		{"an eviction", "ReplicaSet", 30, nothing, 1},
		{"an eviction that waits for the kubelet", "StatefulSet", 30, nothing, 0},
		{"a deletion or a drain", "ReplicaSet", 300, deletion, 1},
		{"a rollout or a scale-up", "ReplicaSet", 300, func(o *operator, _ *machine) { o.diary.replicas++ }, 1},
		{"a deleted Node", "StatefulSet", 300, func(o *operator, n2 *machine) { n2.noNode = true }, 1},
		{"a deletion by force", "StatefulSet", 300, func(o *operator, n2 *machine) {
			o.diary.remove("n2")
			n2.whole.superseded = true
			o.wantFences("n3")
		}, 1},
	} {
		for _, newMaster := range []bool{false, true} {
			violation := simulateFence(t, 0, func(o *operator, n2 *machine) {
				o.startDiary(c.kind, c.toleration)
				o.rebootSwitch(n2)
				late := func() {
					c.event(o, n2)
					o.live(62 * time.Second)
				}
				if newMaster {
					o.withoutMaster(late)
				} else {
					late()
				}
				o.set(n2, up)
				if o.live(5 * time.Second); n2.isSilent() || n2.boots != c.boots {
					o.violate("n2 is silent: %v, after %d boots", n2.isSilent(), n2.boots)
				}
			})
			if violation != "" {
				t.Errorf("%s, with a new master: %v: %s", c.name, newMaster, violation)
			}
		}
	}
}

func TestLateHostWithoutCheck(t *testing.T) {
	for name, script := range map[string]func(*operator, *machine){
		"no master comes": func(o *operator, n2 *machine) {
			o.withoutMaster(func() {
				o.set(n2, up)
				o.live(volumelease.CheckPatience - 10*time.Second)
				if all := n2.leases.whole.holder.Problems("n2"); !n2.isSilent() || len(all) != 1 || !strings.Contains(all[0].Why, "no master") {
					o.violate("n2 does not wait: %+v", all)
				}
				if o.live(20 * time.Second); n2.isSilent() || n2.boots != 1 {
					o.violate("n2 has not rebooted")
				}
			})
		},
		"its agent restarts": func(o *operator, n2 *machine) {
			o.withoutMaster(func() {
				o.diary.pods[0].deleted = true
				o.live(10 * time.Second)
				o.crashLeases(n2)
				o.set(n2, up)
				o.live(10 * time.Second)
				ctx, cancel := context.WithTimeout(o.t.Context(), 5*time.Second)
				defer cancel()
				n2.leases.whole.holder.Leave(ctx) // A lease without an end is no way around the check.
				o.live(time.Second)
			})
		},
	} {
		violation := simulateFence(t, 0, func(o *operator, n2 *machine) {
			o.startDiary("ReplicaSet", 3000)
			o.rebootSwitch(n2)
			script(o, n2)
		})
		if violation != "" {
			t.Errorf("%s: %s", name, violation)
		}
	}
}
