// Package claims reads the Kubernetes objects around local volumes that relevo did not create, and derives the
// PersistentVolumes that replace them. It has no I/O.
package claims

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

// Label has the protected namespace, on its PersistentVolumes and its record.
const Label = "relevo.dev/volumes"

// serviceLabel takes its place on the PersistentVolumes of a service, and has the service's name.
const serviceLabel = "relevo.dev/volumes-of-service"

// Retain is the reclaim policy under which nobody deletes the data.
const Retain = "Retain"

const (
	hostnameLabel = "kubernetes.io/hostname"
	provisionedBy = "pv.kubernetes.io/provisioned-by"
	selectedNode  = "local.path.provisioner/selected-node"
	lastApplied   = "kubectl.kubernetes.io/last-applied-configuration"
)

// managedBy maps the labels and annotations of tools that would fight over a replaced PersistentVolume to their names.
var managedBy = map[string]string{
	"meta.helm.sh/release-name":        "Helm",
	"kustomize.toolkit.fluxcd.io/name": "Flux",
	"argocd.argoproj.io/tracking-id":   "Argo CD",
	"argocd.argoproj.io/instance":      "Argo CD",
	"objectset.rio.cattle.io/hash":     "k3s or Fleet",
}

// Volume is a PersistentVolume, with all fields that a local one can have.
type Volume struct {
	Metadata struct {
		Name              string            `json:"name"`
		UID               string            `json:"uid,omitempty"`
		DeletionTimestamp string            `json:"deletionTimestamp,omitempty"`
		Labels            map[string]string `json:"labels,omitempty"`
		Annotations       map[string]string `json:"annotations,omitempty"`
		OwnerReferences   json.RawMessage   `json:"ownerReferences,omitempty"`
	} `json:"metadata"`
	Spec struct {
		Placement
		ClaimRef         *Reference        `json:"claimRef,omitempty"`
		ReclaimPolicy    string            `json:"persistentVolumeReclaimPolicy"`
		Capacity         map[string]string `json:"capacity"`
		AccessModes      []string          `json:"accessModes"`
		StorageClassName string            `json:"storageClassName,omitempty"`
		MountOptions     []string          `json:"mountOptions,omitempty"`
		VolumeMode       string            `json:"volumeMode,omitempty"`
	} `json:"spec"`
}

// Placement has the fields of a volume that cannot be changed without replacing it.
type Placement struct {
	Local        *source   `json:"local,omitempty"`
	HostPath     *source   `json:"hostPath,omitempty"`
	NodeAffinity *affinity `json:"nodeAffinity,omitempty"`
}

type source struct {
	Path string `json:"path"`
	Type string `json:"type,omitempty"`
}

type affinity struct {
	Required *NodeSelector `json:"required"`
}

// Reference names the claim of a volume.
type Reference struct {
	APIVersion string `json:"apiVersion,omitempty"`
	Kind       string `json:"kind,omitempty"`
	Namespace  string `json:"namespace"`
	Name       string `json:"name"`
	UID        string `json:"uid,omitempty"`
}

// Claim is a PersistentVolumeClaim.
type Claim struct {
	Metadata struct {
		Namespace, Name, UID string
		OwnerReferences      []kube.Owner
	}
	Spec   struct{ VolumeName string }
	Status struct{ Phase string }
}

// Path returns the directory of a volume, or "" if it is not local.
func (v Volume) Path() string {
	switch {
	case v.Spec.Local != nil:
		return v.Spec.Local.Path
	case v.Spec.HostPath != nil:
		return v.Spec.HostPath.Path
	}
	return ""
}

// Foreign reports whether a volume is local (or hostPath), and was not created for an application of relevo's
// catalogue.
func (v Volume) Foreign() bool { return v.Path() != "" && v.Metadata.Labels[plan.AppLabel] == "" }

// ClaimAmong returns the claim that is bound to a volume. That of an ephemeral volume ends with its pod, and does not count.
func (v Volume) ClaimAmong(all []Claim) (Claim, bool) {
	for _, c := range all {
		ref := v.Spec.ClaimRef
		bound := ref != nil && ref.UID == c.Metadata.UID && c.Spec.VolumeName == v.Metadata.Name
		if bound && !slices.ContainsFunc(c.Metadata.OwnerReferences, func(owner kube.Owner) bool { return owner.Kind == "Pod" }) {
			return c, true
		}
	}
	return Claim{}, false
}

// Manager returns the name of the deployment tool, such as Helm, that manages the PersistentVolume according to its
// labels and annotations, or "".
func (v Volume) Manager() string {
	for _, key := range slices.Sorted(maps.Keys(managedBy)) {
		if v.Metadata.Labels[key] != "" || v.Metadata.Annotations[key] != "" {
			return managedBy[key]
		}
	}
	return ""
}

// IsProtected reports whether the volume has the form that [Volume.Protected] gives it.
func (v Volume) IsProtected() bool { return v.Record() != "" }

// Record returns the name of the record into whose data the volume points, or "".
func (v Volume) Record() string {
	if service := v.Metadata.Labels[serviceLabel]; service != "" && v.Spec.ClaimRef != nil {
		return api.ServiceApp(v.Spec.ClaimRef.Namespace, service)
	}
	if namespace := v.Metadata.Labels[Label]; namespace != "" {
		return api.NamespaceApp(namespace)
	}
	return ""
}

// Provisioned reports whether a provisioner has created the volume, and not a person.
func (v Volume) Provisioned() bool { return v.Metadata.Annotations[provisionedBy] != "" }

// Nodes returns the names of the Nodes that may have the volume's data. If its affinity allows several, only those
// count that run a pod of its claim.
func (v Volume) Nodes(all []kube.Node, consumers Consumers) (names []string) {
	for _, node := range all {
		if v.Spec.NodeAffinity == nil || v.Spec.NodeAffinity.Required.matches(node) {
			names = append(names, node.Name)
		}
	}
	if len(names) < 2 {
		return names
	}
	pods := consumers.Mounting(v.Spec.ClaimRef.Name).Pods()
	return slices.DeleteFunc(names, func(name string) bool {
		return !slices.ContainsFunc(pods, func(p kube.Pod) bool { return p.Spec.NodeName == name })
	})
}

// Template returns a copy of the volume that can be submitted as a new object: without UID, deletion time and
// kubectl's last-applied annotation. Its labels and annotations can be changed without affecting v.
func (v Volume) Template() Volume {
	labels := map[string]string{}
	annotations := map[string]string{}
	maps.Copy(labels, v.Metadata.Labels)
	maps.Copy(annotations, v.Metadata.Annotations)
	// This annotation is large. Templates are stored in the record, which is sent to hosts in requests of limited size.
	delete(annotations, lastApplied)
	v.Metadata.Labels = labels
	v.Metadata.Annotations = annotations
	v.Metadata.UID = ""
	v.Metadata.DeletionTimestamp = ""
	return v
}

// Protected returns the replacement of a volume for the time of its protection: its data is at path, on whichever Node
// has nodeLabel. title is NAMESPACE or NAMESPACE/SERVICE.
func (v Volume) Protected(title, path, nodeLabel string) Volume {
	v = v.Template()
	delete(v.Metadata.Labels, Label)
	delete(v.Metadata.Labels, serviceLabel)
	if _, service, found := strings.Cut(title, "/"); found {
		v.Metadata.Labels[serviceLabel] = service
	} else {
		v.Metadata.Labels[Label] = title
	}
	// With Retain, no provisioner tries to delete the data when the claim is deleted. A provisioner would also look on
	// the wrong Node: it reads the value in the node affinity, the constant plan.Here, as a Node's name.
	v.Spec.ReclaimPolicy = Retain
	v.setLocation(path, requireLabel(nodeLabel, plan.Here))
	return v
}

// Unprotected returns the volume as it was originally, except that its data is at a path on a Node.
func (v Volume) Unprotected(original Volume, path string, node kube.Node) Volume {
	v = v.Template()
	delete(v.Metadata.Labels, Label)
	delete(v.Metadata.Labels, serviceLabel)
	v.Spec.Placement = original.Spec.Placement
	v.Spec.ReclaimPolicy = original.Spec.ReclaimPolicy
	hostname := node.Labels[hostnameLabel]
	if hostname == "" {
		hostname = node.Name
	}
	v.setLocation(path, requireLabel(hostnameLabel, hostname))
	if v.Metadata.Annotations[selectedNode] != "" { // The provisioner's own note of the Node has to follow the data.
		v.Metadata.Annotations[selectedNode] = node.Name
	}
	if old := original.Spec.HostPath; old != nil { // setLocation has overwritten the type.
		v.Spec.HostPath.Type = old.Type
	}
	return v
}

// setLocation sets the volume's path and node affinity. It keeps the type, since the kubelet applies a pod's fsGroup
// to a local volume and not to a hostPath.
func (v *Volume) setLocation(path string, on *NodeSelector) {
	v.Spec.NodeAffinity = &affinity{on}
	if v.Spec.Local != nil {
		v.Spec.Local = &source{Path: path}
		return
	}
	v.Spec.HostPath = &source{Path: path, Type: "Directory"} // With another type a pod could start on an empty directory.
}
