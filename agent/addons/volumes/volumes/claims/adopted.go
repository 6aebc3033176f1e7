package claims

import (
	"cmp"
	"encoding/json"
	"path"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/kube"
)

// adoptedNote is the annotation of a volume that relevo has created for a directory, and that no manifest describes.
const adoptedNote = "relevo.dev/adopted"

// Adopted returns a PersistentVolume for a directory of a Node, which is reserved for one claim. It is a hostPath, since
// the kubelet would apply a pod's fsGroup to a local one.
func Adopted(namespace, claim, dir string, node kube.Node) (v Volume) {
	v.Metadata.Name = namespace + "-" + claim
	v.Metadata.Annotations = map[string]string{adoptedNote: "true"}
	v.Spec.ClaimRef = &Reference{Namespace: namespace, Name: claim}
	v.Spec.ReclaimPolicy = Retain
	v.Spec.Capacity = map[string]string{"storage": "1Gi"} // Nothing enforces it.
	v.Spec.AccessModes = []string{"ReadWriteOnce"}
	v.setLocation(dir, requireLabel(hostnameLabel, cmp.Or(node.Labels[hostnameLabel], node.Name)))
	return v
}

// IsAdopted reports whether the volume comes from [Adopted].
func (v Volume) IsAdopted() bool { return v.Metadata.Annotations[adoptedNote] != "" }

// Displaces reports whether another volume on a Node has the directory of this one, or lies in it. One that has a
// parent stays where it is, and only lacks the data, like the hostPath of a backup.
func (v Volume) Displaces(other Volume, node kube.Node) bool {
	return other.Metadata.Name != v.Metadata.Name && other.Path() != "" &&
		strings.HasPrefix(path.Clean(other.Path())+"/", strings.TrimSuffix(path.Clean(v.Path()), "/")+"/") &&
		len(other.Nodes([]kube.Node{node}, nil)) > 0
}

// Originals returns the PersistentVolumes of a record as they were. Their paths show the data now, and take the data back.
func Originals(record *plan.Record) []Volume {
	all := make([]Volume, len(record.Claims))
	for i, claim := range record.Claims {
		_ = json.Unmarshal(claim.Volume, &all[i]) // One that cannot be read has no path.
	}
	return all
}
