package hostfence

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
)

// evictionMargin is how long Kubernetes may take to notice that a host is back: its kubelet has to connect and report,
// and the controller to remove the taint.
const evictionMargin = time.Minute

// Pod has what tells whether a pod was replaced, or is a replacement.
type Pod struct {
	listedPod
	fenced       bool          // its service has the owner's consent to a fence
	deleted      bool          // and may be replaced while it runs
	evictable    bool          // the same would follow from the taint of an unreachable Node
	evictedAfter time.Duration // that taint
}

// NewPod summarises a pod that has not ended. fenced tells whether the owner has asked for a fence for its service.
func NewPod(pod kube.NodePod, fenced bool) Pod {
	name := pod.Owner.Name
	if i := strings.LastIndex(name, "-"); pod.Owner.Kind == "ReplicaSet" && i > 0 { // A Deployment adds a suffix.
		name = name[:i]
	}
	p := Pod{fenced: fenced,
		listedPod: listedPod{Service: pod.Namespace + "/" + name, UID: pod.UID, Node: pod.Spec.NodeName}}
	if pod.Owner.Kind != "StatefulSet" { // That waits until the kubelet has ended the pod.
		p.deleted = pod.Terminating
		p.evictedAfter, p.evictable = pods.EvictedAfter(pod)
	}
	return p
}

// podList lists the fenced pods of a Node, and the other pods of their services, from a time when the host was heard.
type podList struct {
	Node string      `json:"node"`
	Pods []listedPod `json:"pods"`
}

type listedPod struct {
	Service string `json:"service"` // namespace/name, which a pod shares with its replacements
	UID     string `json:"uid"`
	Node    string `json:"node,omitempty"`
}

func newPodList(node string, all []Pod) podList {
	services := map[string]bool{}
	for _, pod := range all {
		if pod.fenced && node != "" && pod.Node == node {
			services[pod.Service] = true
		}
	}
	r := podList{Node: node}
	for _, pod := range all {
		if services[pod.Service] {
			r.Pods = append(r.Pods, pod.listedPod)
		}
	}
	return r
}

func (r podList) covers(pod Pod) bool {
	return slices.ContainsFunc(r.Pods, func(e listedPod) bool { return e.Service == pod.Service })
}

// checkInPlace fails if a pod of the Node may have been replaced since the pod list was made.
func (r podList) checkInPlace(all []Pod) error {
	for _, e := range r.Pods {
		if e.Node == r.Node && !slices.ContainsFunc(all, func(pod Pod) bool { return pod.UID == e.UID }) {
			return fmt.Errorf("its pod of %s is gone", e.Service)
		}
	}
	for _, pod := range all {
		switch onNode := pod.Node == r.Node; {
		case !r.covers(pod):
		case onNode && pod.deleted:
			return fmt.Errorf("its pod of %s was deleted", pod.Service)
		case !onNode && !slices.Contains(r.Pods, pod.listedPod): // One without a Node may get it at any moment.
			return fmt.Errorf("%s has a new pod", pod.Service)
		}
	}
	return nil
}

// checkResumption is checkInPlace that also fails if Kubernetes would replace a pod before it notices the host's return.
// A Node that is missing has no Boot, and now is by the clock of the control plane.
func (r podList) checkResumption(node kube.Node, all []Pod, now time.Time) error {
	switch err := r.checkInPlace(all); {
	case err != nil || len(r.Pods) == 0:
		return err
	case node.Name != r.Node || node.Boot == "":
		return errors.New("its Node was deleted")
	case node.Off:
		return errors.New("it was declared off")
	case !node.Unheard || offDue:
		return nil
	}
	var tainted time.Duration
	if !node.SilentSince.IsZero() { // The condition changes before the taint goes.
		tainted = now.Sub(node.SilentSince)
	}
	for _, pod := range all {
		if pod.Node == r.Node && r.covers(pod) && pod.evictable && pod.evictedAfter < tainted+evictionMargin {
			return fmt.Errorf("its pod of %s is about to be evicted", pod.Service)
		}
	}
	return nil
}
