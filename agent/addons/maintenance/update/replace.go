package update

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/hostpaths"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
)

// A pod is replaced by releasing it from its ReplicaSet: without hashLabel it no longer counts there, but stays in its
// Services and disruption budgets. The Deployment is not changed, so Flux or an autoscaler has nothing to undo. The
// ReplicaSet remains the pod's owner for the garbage collector, and the pod itself has all that a later master needs.
const (
	hashLabel     = "pod-template-hash"
	releasedLabel = "relevo.dev/replaced" // has the value of hashLabel
)

// schedulingGrace is how long the replacement of a service's only pod may find no Node.
const schedulingGrace = 15 * time.Second

// overlap is how long a replacement is ready before its pod goes ahead of the others. It lets proxies learn of the
// replacement, and allows for the difference between the kubelet's clock and the master's.
const overlap = 10 * time.Second

type deploymentPod struct {
	Metadata struct {
		kube.ObjectMeta
		DeletionTimestamp string
		OwnerReferences   []ownerReference
	}
	Spec   kube.Placement
	Status struct{ Conditions []condition }
}

type condition struct {
	Type, Status       string
	LastTransitionTime time.Time
}

// findCondition returns the condition of that type, if it has that status.
func findCondition(conditions []condition, kind, status string) (condition, bool) {
	for _, c := range conditions {
		if c.Type == kind && c.Status == status {
			return c, true
		}
	}
	return condition{}, false
}

type ownerReference struct {
	APIVersion         string `json:"apiVersion"`
	Kind               string `json:"kind"`
	Name               string `json:"name"`
	UID                string `json:"uid"`
	Controller         bool   `json:"controller"`
	BlockOwnerDeletion bool   `json:"blockOwnerDeletion"`
}

func (p deploymentPod) ready() bool {
	_, ready := findCondition(p.Status.Conditions, "Ready", "True")
	return ready
}

// replicaSet returns the name of the pod's only owner; "" = that is no ReplicaSet.
func (p deploymentPod) replicaSet() string {
	if owners := p.Metadata.OwnerReferences; len(owners) == 1 && owners[0].Kind == "ReplicaSet" {
		return owners[0].Name
	}
	return ""
}

func (p deploymentPod) isSibling(other deploymentPod) bool {
	return p.Metadata.Namespace == other.Metadata.Namespace && p.replicaSet() == other.replicaSet()
}

// controller is a ReplicaSet or a Deployment.
type controller struct {
	Metadata struct{ OwnerReferences []ownerReference }
	Spec     struct {
		Replicas int
		Template struct{ Spec kube.Placement }
		Strategy struct {
			Type          string
			RollingUpdate struct{ MaxSurge json.RawMessage }
		}
	}
	Status struct{ Conditions []condition }
}

// mayRunTwice reports whether a pod bears a replacement beside it, and whether that would go to another Node.
func mayRunTwice(pod deploymentPod, set, deployment controller) bool {
	strategy := deployment.Spec.Strategy
	if surge := string(strategy.RollingUpdate.MaxSurge); surge == "0" || surge == `"0%"` {
		return false
	}
	if slices.ContainsFunc(pod.Spec.Tolerations, func(t kube.Toleration) bool { return t.Key == "node.kubernetes.io/unschedulable" }) {
		return false
	}
	judged := kube.NodePod{Owner: kube.Owner{Kind: "ReplicaSet"}, Spec: pod.Spec}
	return pods.ReasonToKeep(judged, &kube.ReplicaSet{Template: set.Spec.Template.Spec, Owned: true, Strategy: strategy.Type}) == ""
}

type progress int

const (
	starting progress = iota
	replaced
	settled // replaced for longer than the overlap, and only by pods on other Nodes
	stuck   // waiting is of no use
)

// progressOf judges the replacement of a pod on node by its ReplicaSet, and the pods that this has.
func progressOf(set controller, siblings []deploymentPod, node string, now time.Time) progress {
	if len(siblings) < set.Spec.Replicas {
		if _, refused := findCondition(set.Status.Conditions, "ReplicaFailure", "True"); refused { // as by a quota
			return stuck
		}
		return starting
	}
	elsewhere := slices.DeleteFunc(slices.Clone(siblings), func(p deploymentPod) bool { return p.Spec.NodeName == node })
	served := slices.ContainsFunc(elsewhere, deploymentPod.ready)
	for _, pod := range elsewhere {
		_, unschedulable := findCondition(pod.Status.Conditions, "PodScheduled", "False")
		givenUp := unschedulable && (served || now.Sub(pod.Metadata.CreationTimestamp) > schedulingGrace)
		if !pod.ready() && !givenUp {
			return starting
		}
	}
	if !served || slices.ContainsFunc(elsewhere, func(p deploymentPod) bool { return !p.ready() }) {
		return stuck
	}
	for _, pod := range siblings {
		ready, _ := findCondition(pod.Status.Conditions, "Ready", "True")
		since := ready.LastTransitionTime
		if pod.Spec.NodeName == node || since.IsZero() || now.Sub(since) < overlap {
			return replaced
		}
	}
	return settled
}

// replacer moves the stateless pods of a cordoned Node.
type replacer struct {
	client *kube.Client
	node   string
}

// maintainNode is [kube.Client.MaintainNode] with the replacement of pods. Whoever removes a cordon also ends that.
func maintainNode(ctx context.Context, client *kube.Client, req api.NodeRequest) (api.NodeState, error) {
	var staying []string
	if req.Drain { // These restart with their host, where their data is.
		loose, err := hostpaths.Loose(ctx, client, nil)
		if err != nil {
			return api.NodeState{}, err
		}
		for _, pod := range loose {
			staying = append(staying, pod.Metadata.UID)
		}
	}
	state, err := client.MaintainNode(ctx, req, staying...)
	r := replacer{client: client, node: req.Name}
	switch {
	case err != nil:
	case req.Replace == api.ReplaceStart && state.Ready:
		state.Remaining, err = r.start(ctx)
	case req.Replace == api.ReplaceFinish, req.Uncordon:
		err = r.finish(ctx)
	}
	return state, err
}

// start releases the pods that may be doubled, and returns those that wait for their replacement. It evicts those that
// are settled, so that none runs twice for as long as the slowest.
func (r replacer) start(ctx context.Context) (waiting []string, err error) {
	released, err := r.localPods(ctx, releasedLabel)
	if err != nil {
		return nil, err
	}
	controlled, err := r.localPods(ctx, hashLabel)
	if err != nil {
		return nil, err
	}
	// A replacement that has come to this Node despite the cordon is not replaced in turn.
	controlled = slices.DeleteFunc(controlled, func(p deploymentPod) bool { return !p.ready() || slices.ContainsFunc(released, p.isSibling) })
	for _, pod := range slices.Concat(controlled, released) {
		var p progress
		if pod.Metadata.Labels[releasedLabel] == "" {
			p, err = r.release(ctx, pod)
		} else {
			p, err = r.progress(ctx, pod)
		}
		if err != nil && !kube.Inconclusive(err) { // what a rule of the cluster refuses is left to the drain
			return nil, err
		}
		switch p {
		case starting:
			waiting = append(waiting, pod.Metadata.Namespace+"/"+pod.Metadata.Name)
		case settled:
			_ = r.client.Evict(ctx, pod.Metadata.Namespace, pod.Metadata.Name) // otherwise finish deals with it
		}
	}
	return waiting, nil
}

// finish evicts the released pods that are replaced, and returns the others to their ReplicaSets. These then delete
// their surplus, beginning with the pods that are not ready.
func (r replacer) finish(ctx context.Context) error {
	released, err := r.localPods(ctx, releasedLabel)
	if kube.IsForbidden(err) { // so none was released
		return nil
	}
	for _, pod := range released {
		p, _ := r.progress(ctx, pod) // in doubt the pod stays
		dispensable := p == replaced || p == settled
		if !dispensable || r.client.Evict(ctx, pod.Metadata.Namespace, pod.Metadata.Name) != nil {
			err = errors.Join(err, r.relabel(ctx, pod, releasedLabel, hashLabel))
		}
	}
	return err
}

func (r replacer) release(ctx context.Context, pod deploymentPod) (progress, error) {
	set, err := r.controller(ctx, pod, "replicasets", pod.replicaSet())
	owners := set.Metadata.OwnerReferences
	if err != nil || len(owners) != 1 || owners[0].Kind != "Deployment" {
		return stuck, err
	}
	deployment, err := r.controller(ctx, pod, "deployments", owners[0].Name)
	if err != nil || !mayRunTwice(pod, set, deployment) {
		return stuck, err
	}
	// A second pod would satisfy any disruption budget, also one that is meant to hold a drain. So the budget is asked
	// before that pod exists, and the drain reports its refusal.
	if r.client.CheckEviction(ctx, pod.Metadata.Namespace, pod.Metadata.Name) != nil {
		return stuck, nil
	}
	if err := r.relabel(ctx, pod, hashLabel, releasedLabel); err != nil {
		return stuck, err
	}
	return starting, nil
}

func (r replacer) progress(ctx context.Context, pod deploymentPod) (progress, error) {
	set, setErr := r.controller(ctx, pod, "replicasets", pod.replicaSet())
	siblings, podsErr := r.livePods(ctx, "/namespaces/"+pod.Metadata.Namespace, hashLabel+"="+pod.Metadata.Labels[releasedLabel], "")
	if err := cmp.Or(setErr, podsErr); err != nil {
		return stuck, err
	}
	siblings = slices.DeleteFunc(siblings, func(other deploymentPod) bool { return !pod.isSibling(other) })
	return progressOf(set, siblings, r.node, time.Now()), nil
}

// relabel releases a pod or returns it, in one write.
func (r replacer) relabel(ctx context.Context, pod deploymentPod, from, to string) error {
	meta := pod.Metadata
	owner := meta.OwnerReferences[0]
	owner.Controller = to == hashLabel
	patch := map[string]any{"labels": map[string]any{from: nil, to: meta.Labels[from]}, "ownerReferences": []ownerReference{owner}}
	err := r.client.Merge(ctx, kube.CoreV1+"/namespaces/"+meta.Namespace+"/pods/"+meta.Name, map[string]any{"metadata": patch}, nil)
	if err != nil && !kube.IsNotFound(err) {
		return fmt.Errorf("give the pod %s/%s the label %s: %w", meta.Namespace, meta.Name, to, err)
	}
	return nil
}

func (r replacer) controller(ctx context.Context, pod deploymentPod, resource, name string) (c controller, err error) {
	err = r.client.Get(ctx, "/apis/apps/v1/namespaces/"+pod.Metadata.Namespace+"/"+resource+"/"+name, &c)
	return c, err
}

func (r replacer) localPods(ctx context.Context, label string) ([]deploymentPod, error) {
	return r.livePods(ctx, "", label, ",spec.nodeName="+r.node)
}

// livePods lists pods of ReplicaSets that have not ended and are not terminating.
func (r replacer) livePods(ctx context.Context, scope, labels, moreFields string) ([]deploymentPod, error) {
	var list struct{ Items []deploymentPod }
	err := r.client.Get(ctx, kube.CoreV1+scope+"/pods?labelSelector="+labels+"&fieldSelector=status.phase!=Failed,status.phase!=Succeeded"+moreFields, &list)
	return slices.DeleteFunc(list.Items, func(p deploymentPod) bool { return p.Metadata.DeletionTimestamp != "" || p.replicaSet() == "" }), err
}
