package judge

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/kube"
)

// The kinds of controller.
const (
	Deployment  = "Deployment"
	StatefulSet = "StatefulSet"
)

// Controller is a Deployment or a StatefulSet.
type Controller struct {
	Kind     string
	Metadata struct {
		Namespace, Name   string
		CreationTimestamp time.Time
	}
	Spec struct {
		Replicas int
		Strategy struct{ Type string }
		Template struct{ Spec kube.Placement }
	}
	consumer claims.Consumer
}

// NewController decodes an item of a list, which does not name its kind.
func NewController(kind string, object json.RawMessage) (c Controller, err error) {
	c.Kind = kind
	c.consumer, err = claims.NewConsumer(strings.ToLower(kind), object)
	err = errors.Join(err, json.Unmarshal(object, &c))
	return c, err
}

func (c Controller) key() string { return c.Kind + " " + c.Metadata.Namespace + "/" + c.Metadata.Name }

// Pod is a pod that has not ended.
type Pod struct {
	kube.NodePod
	Created time.Time
	Started time.Time // on its Node; before that, when it was created
	Changed time.Time // when it last became ready or unready

	controller string // see [Controller.key]
	requests   podspec.Resources
	restarts   int
	trouble    string
	broken     bool // its trouble will not pass by itself
}

// UnmarshalJSON decodes a pod of Kubernetes.
func (p *Pod) UnmarshalJSON(text []byte) error {
	var common kube.Pod
	var template podspec.Template
	var rest struct {
		Metadata struct {
			CreationTimestamp time.Time
			Labels            struct {
				Hash string `json:"pod-template-hash"`
			}
		}
		Spec   kube.Placement
		Status struct {
			StartTime  time.Time
			Conditions []struct {
				Type               string
				LastTransitionTime time.Time
			}
		}
	}
	if err := errors.Join(json.Unmarshal(text, &common), json.Unmarshal(text, &template), json.Unmarshal(text, &rest)); err != nil {
		return err
	}
	meta := common.Metadata
	p.NodePod = kube.NodePod{Namespace: meta.Namespace, Name: meta.Name, Ready: common.Ready(), Terminating: meta.DeletionTimestamp != "", Spec: rest.Spec}
	p.Created = rest.Metadata.CreationTimestamp
	p.Started = cmp.Or(rest.Status.StartTime, p.Created)
	p.Changed = p.Started
	for _, condition := range rest.Status.Conditions {
		if condition.Type == "Ready" {
			p.Changed = condition.LastTransitionTime
		}
	}
	for _, owner := range meta.OwnerReferences {
		if owner.Controller {
			p.Owner = kube.Owner{Kind: owner.Kind, Name: owner.Name}
		}
	}
	p.controller = p.Owner.Kind + " " + p.Namespace + "/" + p.Owner.Name
	// A Deployment names its ReplicaSets after itself and this label, which spares reading them.
	if name, found := strings.CutSuffix(p.Owner.Name, "-"+rest.Metadata.Labels.Hash); found && p.Owner.Kind == "ReplicaSet" {
		p.controller = Deployment + " " + p.Namespace + "/" + name
	}
	p.requests = template.Requests()
	for _, container := range slices.Concat(common.Status.InitContainerStatuses, common.Status.ContainerStatuses) {
		p.restarts += container.RestartCount
	}
	p.trouble, p.broken = common.Trouble()
	return nil
}

// Volume is a PersistentVolume of any type.
type Volume struct {
	claims.Volume
	server   string // of NFS
	released bool   // its claim is gone, and another may have that name
}

// UnmarshalJSON decodes a PersistentVolume.
func (v *Volume) UnmarshalJSON(text []byte) error {
	var rest struct {
		Spec struct {
			NFS source
			CSI struct{ VolumeAttributes source }
		}
		Status struct{ Phase string }
	}
	err := errors.Join(json.Unmarshal(text, &v.Volume), json.Unmarshal(text, &rest))
	v.server = cmp.Or(rest.Spec.NFS.Server, rest.Spec.CSI.VolumeAttributes.Server)
	v.released = rest.Status.Phase == "Released" || rest.Status.Phase == "Failed"
	return err
}

// source has the fields of several types of volume.
type source struct{ ClaimName, Server string }

// sourcesOf returns the volumes of one type in a pod's spec.
func sourcesOf(spec kube.Placement, kind string) (all []source) {
	for _, volume := range spec.Volumes {
		var s source
		if text := volume[kind]; text != nil && json.Unmarshal(text, &s) == nil {
			all = append(all, s)
		}
	}
	return all
}
