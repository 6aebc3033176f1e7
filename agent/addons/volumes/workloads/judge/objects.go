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

// Controller is a Deployment, a StatefulSet, or an object whose pods an operator runs.
type Controller struct {
	Kind     string
	Metadata struct {
		Namespace, Name   string
		CreationTimestamp time.Time
		OwnerReferences   []kube.Owner
	}
	Spec struct {
		Replicas int
		Strategy struct{ Type string }
		Template struct {
			Metadata struct{ Labels map[string]string }
			Spec     kube.Placement
		}
	}
	Status struct{ Conditions []condition }

	consumer     claims.Consumer
	nodeSelector map[string]string
}

type condition struct {
	Type, Status       string
	LastTransitionTime time.Time
}

// NewController decodes an item of a list, which does not name its kind.
func NewController(kind string, object json.RawMessage) (c Controller, err error) {
	c.Kind = kind
	c.consumer, err = claims.NewConsumer(strings.ToLower(kind), object)
	var rest struct {
		Spec struct {
			Template struct {
				Spec struct{ NodeSelector map[string]string }
			}
		}
	}
	err = errors.Join(err, json.Unmarshal(object, &c), json.Unmarshal(object, &rest))
	c.nodeSelector = rest.Spec.Template.Spec.NodeSelector
	return c, err
}

// operatorsOf derives a controller from the pods of each custom resource, whose own format relevo cannot know.
func operatorsOf(pods []Pod) (all []Controller) {
	position := map[string]int{}
	for _, pod := range pods {
		if pod.consumer == nil {
			continue
		}
		if i, known := position[pod.controller]; known {
			all[i].Spec.Replicas++
			continue
		}
		c := Controller{Kind: pod.Owner.Kind, consumer: *pod.consumer}
		c.Metadata.Namespace = pod.Namespace
		c.Metadata.Name = pod.Owner.Name
		c.Spec.Replicas = 1
		c.Spec.Template.Metadata.Labels = pod.labels
		c.Spec.Template.Spec = pod.Spec
		position[pod.controller] = len(all)
		all = append(all, c)
	}
	return all
}

func (c Controller) byOperator() bool { return c.Kind != Deployment && c.Kind != StatefulSet }

func (c Controller) key() string { return keyOf(c.Kind, c.Metadata.Namespace, c.Metadata.Name) }

// keyOf identifies a controller, also in a ConfigMap.
func keyOf(kind, namespace, name string) string { return kind + "_" + namespace + "_" + name }

// Pod is a pod that has not ended.
type Pod struct {
	kube.NodePod
	Created time.Time
	Started time.Time // on its Node; before that, when it was created
	Changed time.Time // when it last became ready or unready

	controller string           // see [Controller.key]
	consumer   *claims.Consumer // nil unless an operator runs it
	labels     map[string]string
	held       bool // see [podspec.HeldImage]
	endsReady  bool // it was ready until its deletion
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
			CreationTimestamp, DeletionTimestamp time.Time
			DeletionGracePeriodSeconds           int64
			Labels                               map[string]string
			OwnerReferences                      []kube.Owner
		}
		Spec struct {
			kube.Placement
			RestartPolicy string
		}
		Status struct {
			StartTime  time.Time
			Conditions []condition
		}
	}
	if err := errors.Join(json.Unmarshal(text, &common), json.Unmarshal(text, &template), json.Unmarshal(text, &rest)); err != nil {
		return err
	}
	meta := common.Metadata
	p.NodePod = kube.NodePod{
		Namespace:   meta.Namespace,
		Name:        meta.Name,
		UID:         meta.UID,
		Ready:       common.Ready(),
		Terminating: meta.DeletionTimestamp != "",
		Spec:        rest.Spec.Placement,
	}
	p.Created = rest.Metadata.CreationTimestamp
	p.Started = cmp.Or(rest.Status.StartTime, p.Created)
	p.Changed = p.Started
	for _, condition := range rest.Status.Conditions {
		if condition.Type == "Ready" {
			p.Changed = condition.LastTransitionTime
			p.endsReady = p.Terminating && condition.Status == "True"
		}
	}
	p.labels = rest.Metadata.Labels
	p.setOwner(rest.Metadata.OwnerReferences)
	p.requests = template.Requests()
	p.held = template.IsHeld()
	for _, container := range slices.Concat(common.Status.InitContainerStatuses, common.Status.ContainerStatuses) {
		p.restarts += container.RestartCount
	}
	p.trouble, p.broken = common.Trouble()
	if p.endsReady { // The timestamp is the end of its grace period.
		p.Changed = rest.Metadata.DeletionTimestamp.Add(-time.Duration(rest.Metadata.DeletionGracePeriodSeconds) * time.Second)
	}
	if p.Terminating {
		p.trouble = cmp.Or(p.trouble, "its pod is terminating")
	}
	// Only the group of a custom resource has a dot. A pod that is not restarted is a task, and no service.
	if !strings.Contains(p.Owner.APIVersion, ".") || rest.Spec.RestartPolicy != "Always" {
		return nil
	}
	consumer, err := claims.NewConsumer(claims.PodKind.Name, text)
	p.consumer = &consumer
	return err
}

func (p *Pod) setOwner(owners []kube.Owner) {
	p.Owner = kube.OwnerOfPod(owners)
	p.controller = keyOf(p.Owner.Kind, p.Namespace, p.Owner.Name)
	// A Deployment names its ReplicaSets after itself and this label, which spares reading them.
	i := strings.LastIndex(p.Owner.Name, "-")
	if p.Owner.Kind == "ReplicaSet" && i > 0 && (!p.Owner.Controller || p.Owner.Name[i+1:] == p.labels["pod-template-hash"]) {
		p.controller = keyOf(Deployment, p.Namespace, p.Owner.Name[:i])
	}
}

func byAge(a, b Pod) int { return a.Created.Compare(b.Created) }

// Volume is a PersistentVolume of any type.
type Volume struct {
	claims.Volume
	server   string // of NFS
	portal   string // of iSCSI, without the port
	longhorn string // its name there
	released bool   // its claim is gone, and another may have that name
}

// UnmarshalJSON decodes a PersistentVolume.
func (v *Volume) UnmarshalJSON(text []byte) error {
	var rest struct {
		Spec struct {
			NFS   source
			ISCSI struct{ TargetPortal string }
			CSI   struct {
				Driver, VolumeHandle string
				VolumeAttributes     source
			}
		}
		Status struct{ Phase string }
	}
	err := errors.Join(json.Unmarshal(text, &v.Volume), json.Unmarshal(text, &rest))
	v.server = cmp.Or(rest.Spec.NFS.Server, rest.Spec.CSI.VolumeAttributes.Server)
	v.portal, _, _ = strings.Cut(rest.Spec.ISCSI.TargetPortal, ":")
	if rest.Spec.CSI.Driver == "driver.longhorn.io" {
		v.longhorn = rest.Spec.CSI.VolumeHandle
	}
	v.released = rest.Status.Phase == "Released" || rest.Status.Phase == "Failed"
	return err
}

// source has the fields of several types of volume.
type source struct{ ClaimName, Server, Path string }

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
