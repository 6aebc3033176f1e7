package hostpaths

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/kube"
)

const hostnameLabel = "kubernetes.io/hostname"

// lossTaints are those by which Kubernetes evicts the pods of a Node that is away, or declared off.
var lossTaints = []string{kube.TaintUnreachable, "node.kubernetes.io/not-ready", "node.kubernetes.io/out-of-service"}

// Pod has what decides whether a pod could leave its data behind.
type Pod struct {
	Metadata struct {
		Namespace, Name, UID, DeletionTimestamp string
		OwnerReferences                         []kube.Owner
	}
	Spec struct {
		NodeSelector map[string]string
		Tolerations  []map[string]any // in full, since a patch replaces the list
		Affinity     struct {
			NodeAffinity struct {
				Required struct {
					NodeSelectorTerms []struct{ MatchExpressions []struct{ Key string } }
				} `json:"requiredDuringSchedulingIgnoredDuringExecution"`
			}
		}
	}

	template podspec.Template
}

func decodePod(text json.RawMessage) (p Pod, err error) {
	err = cmp.Or(json.Unmarshal(text, &p), json.Unmarshal(text, &p.template))
	return p, err
}

// PodPath returns the path of a pod in Kubernetes' API.
func PodPath(namespace, name string) string {
	return "/api/v1/namespaces/" + namespace + "/pods/" + name
}

func (p Pod) path() string { return PodPath(p.Metadata.Namespace, p.Metadata.Name) }

func (p Pod) node() string { return p.template.Spec.NodeName }

// requiredLabels returns the labels of a Node on which the pod's place there depends.
func (p Pod) requiredLabels(node kube.Node) map[string]string {
	keys := slices.Collect(maps.Keys(p.Spec.NodeSelector))
	for _, term := range p.Spec.Affinity.NodeAffinity.Required.NodeSelectorTerms {
		for _, expression := range term.MatchExpressions {
			keys = append(keys, expression.Key)
		}
	}
	labels := maps.Clone(node.Labels)
	maps.DeleteFunc(labels, func(key, _ string) bool { return !slices.Contains(keys, key) })
	return labels
}

// isLoose reports whether a pod keeps data on its host, and its successor could start on another.
func (p Pod) isLoose(volumes map[string]claims.Volume) bool {
	return p.Spec.NodeSelector[hostnameLabel] == "" && p.keepsData(volumes)
}

// keepsData reports whether a pod writes data to a directory of its host, and no volume ties its successor to that data. A
// host name does not, since a replacement has the same. volumes has the PersistentVolumes by NAMESPACE/CLAIM.
func (p Pod) keepsData(volumes map[string]claims.Volume) bool {
	// A Job that never ends would hold up the later ones of its CronJob. The other two have no successor elsewhere.
	exempt := func(owner kube.Owner) bool { return slices.Contains([]string{"Job", "DaemonSet", "Node"}, owner.Kind) }
	switch {
	case p.template.Spec.NodeName == "", p.Metadata.DeletionTimestamp != "", slices.ContainsFunc(p.Metadata.OwnerReferences, exempt):
		return false
	case p.template.Metadata.Annotations[podspec.HostPathsShared] == "true":
		return false
	}
	loose := len(podspec.Templates{p.template}.HostPaths()) > 0
	for _, source := range p.template.Spec.Volumes {
		switch volume := volumes[p.Metadata.Namespace+"/"+source.PersistentVolumeClaim.ClaimName]; {
		case volume.Path() == "":
		case volume.Spec.NodeAffinity != nil: // The successor waits for this volume's host.
			return false
		default:
			loose = loose || p.template.WritesTo(source.Name)
		}
	}
	return loose
}

// patientTolerations returns the pod's tolerations so that no absence of its Node evicts it, or nil if they are like
// that. Kubernetes lets the time of a toleration change, and others be added.
func (p Pod) patientTolerations() (all []map[string]any) {
	changed := false
	untolerated := slices.Clone(lossTaints)
	for _, toleration := range p.Spec.Tolerations {
		key, _ := toleration["key"].(string)
		effect, _ := toleration["effect"].(string)
		if (key == "" || slices.Contains(lossTaints, key)) && (effect == "" || effect == "NoExecute") {
			untolerated = slices.DeleteFunc(untolerated, func(taint string) bool { return key == "" || key == taint })
			changed = changed || toleration["tolerationSeconds"] != nil
			toleration = maps.Clone(toleration) // The memo shares the original.
			delete(toleration, "tolerationSeconds")
		}
		all = append(all, toleration)
	}
	for _, taint := range untolerated {
		all = append(all, map[string]any{"key": taint, "operator": "Exists", "effect": "NoExecute"})
	}
	if !changed && len(untolerated) == 0 {
		return nil
	}
	return all
}

// holding is what has to change about the hold of a pod.
type holding int

const (
	leavePod holding = iota
	holdPod
	resumePod
)

// decide looks at the pod's Node, which may be the zero value. givenUp has the Nodes whose hosts are removed or replaced.
func (p Pod) decide(node kube.Node, givenUp []string) holding {
	switch held := p.template.IsHeld(); {
	case !held && node.NotReady != "" && slices.Contains(givenUp, node.Name):
		return holdPod
	case held && node.NotReady == "" && node.Machine != "" && node.Machine == p.template.Metadata.Annotations[dataMachine]:
		return resumePod
	}
	return leavePod
}

func anyHeld(pods []Pod) bool {
	return slices.ContainsFunc(pods, func(p Pod) bool { return p.template.IsHeld() })
}

// nodeNamed returns the zero value if there is none.
func nodeNamed(nodes []kube.Node, name string) kube.Node {
	node, _ := storage.NodeNamed(nodes, name)
	return node
}
