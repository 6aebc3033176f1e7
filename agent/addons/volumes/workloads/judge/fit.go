package judge

import (
	"cmp"
	"slices"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/kube"
)

// Capacity has the fields of a Node that tell which pods it takes.
type Capacity struct {
	Metadata struct{ Name string }
	Spec     struct {
		Taints []struct{ Key, Value, Effect string }
	}
	Status struct {
		plan.NodeStatus
		NodeInfo struct{ MachineID string }
	}
}

// whyPinned tells which of its rules or volumes keeps a pod off a host, or returns "".
func (w workload) whyPinned(pod Pod, h Host) string {
	for _, volume := range w.volumesOf(pod.Spec) {
		followsCopy := volume.IsProtected() || (volume.Path() != "" && !volume.Foreign())
		if !followsCopy && len(volume.Nodes([]kube.Node{h.Node}, nil)) == 0 {
			return "its volume " + volume.Metadata.Name + " is tied to its host"
		}
	}
	if w.isApplication() { // relevo pins an application to its data, wherever that is.
		return ""
	}
	return claims.Consumers{w.consumer}.WhyUnfit(h.Node)
}

// whyUnfit tells why a pod would not start on a host, as far as Kubernetes knows, or returns "".
func (w workload) whyUnfit(pod Pod, h Host) string {
	if why := w.whyPinned(pod, h); why != "" {
		return why
	}
	for _, taint := range h.Capacity.Spec.Taints {
		tolerated := slices.ContainsFunc(pod.Spec.Tolerations, func(t kube.Toleration) bool {
			return cmp.Or(t.Key, taint.Key) == taint.Key && cmp.Or(t.Effect, taint.Effect) == taint.Effect && (t.Operator == "Exists" || t.Value == taint.Value)
		})
		if !tolerated && taint.Effect != "PreferNoSchedule" {
			return h.Name + " has the taint " + taint.Key
		}
	}
	needs := w.needs
	if pod.requests != nil { // Admission may have added to those of the template.
		needs.Requests = pod.requests
	}
	return plan.JudgeStart(needs, w.cluster.offers[h.Node.Name]).Lacks
}

// whyNowhereElse tells why no host but its own could run a pod, or returns "".
func (w workload) whyNowhereElse(pod Pod, own Host) string {
	first := ""
	for _, h := range w.cluster.Hosts {
		if h.Node.Name == own.Node.Name || w.cluster.fault(h) != "" {
			continue
		}
		why := w.whyUnfit(pod, h)
		if why == "" {
			return ""
		}
		first = cmp.Or(first, why)
	}
	return cmp.Or(first, "no other host runs pods")
}

// whyNeedsDevice names a device that the pods mount, or returns "". The scheduler does not know which host has it.
func (w workload) whyNeedsDevice() string {
	for _, path := range w.needs.Paths {
		if path.Device {
			return "needs " + path.Path
		}
	}
	return ""
}

// risks lists what the pods need of another host, and Kubernetes does not tell.
func (w workload) risks() (risks []string) {
	if i := slices.IndexFunc(w.needs.Paths, func(p podspec.Path) bool { return p.Data }); i >= 0 {
		risks = append(risks, "another host may lack "+w.needs.Paths[i].Path)
	}
	if w.needs.Neighbours {
		risks = append(risks, "its pod affinity or topology spread may exclude the other hosts")
	}
	return risks
}
