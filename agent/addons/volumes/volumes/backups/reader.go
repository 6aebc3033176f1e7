// Package backups finds the owner's workloads that read volumes through a directory of the host, as a backup job does,
// and would not see the mount that shows a protected claim there. It has no I/O.
package backups

import (
	"bytes"
	"cmp"
	"encoding/json"
	"path"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

// Kinds has the kinds of object that can be a [Reader].
var Kinds = append([]claims.Kind{{Name: "daemonset", Group: "/apis/apps/v1"}, {Name: "job", Group: "/apis/batch/v1"}}, claims.Kinds...)

// tools are parts of the names and images of programs that keep their list of paths to themselves.
var tools = strings.Fields("backup backrest borg duplica kopia rclone restic rsnapshot rsync")

// Reader is a workload, or a pod without one, that mounts a hostPath or a claim.
type Reader struct {
	namespace string
	object    string // as kubectl names it
	consumer  claims.Consumer
	node      string // of a pod
	mounts    []mount
	words     []string // of its commands, arguments and variables
	declared  string   // the value of [api.SavesVolumes]
	likely    bool     // it looks like a backup
	lasting   bool     // it keeps running, with the mounts that its containers got at their start
}

// mount is a directory of the host in a container.
type mount struct {
	claim   string // if set, source is known only with its volume
	source  string // the host resolves the links in this
	subPath string
	local   bool // its source is a local volume
	follows bool // it gets the mounts that the host makes later
}

// path returns the directory of the host that the container gets.
func (m mount) path() string { return path.Join(m.source, m.subPath) }

type metadata struct {
	Namespace, Name     string
	Labels, Annotations map[string]string
	OwnerReferences     []kube.Owner
}

type container struct {
	Image, WorkingDir string
	Command, Args     []string
	Env               []struct{ Value string }
	VolumeMounts      []struct{ Name, SubPath, MountPropagation string }
}

type podSpec struct {
	NodeName                   string
	Containers, InitContainers []container
	Volumes                    []struct {
		Name                  string
		HostPath              struct{ Path string }
		PersistentVolumeClaim struct{ ClaimName string }
	}
}

type template struct {
	Metadata metadata
	Spec     podSpec
}

// object has the fields of all [Kinds].
type object struct {
	Metadata metadata
	Spec     struct {
		podSpec
		Template    template
		JobTemplate struct{ Spec struct{ Template template } }
	}
	Status struct {
		Phase      string
		Conditions []struct{ Type, Status string }
	}
}

// AppendReader decodes an object of one of the [Kinds], and appends it if it is a reader.
func AppendReader(all []Reader, kind string, text json.RawMessage) []Reader {
	var o object
	mayMount := bytes.Contains(text, []byte(`"hostPath"`)) || bytes.Contains(text, []byte(`"claimName"`))
	if !mayMount || json.Unmarshal(text, &o) != nil || o.hasEnded() || o.hasWorkload() || o.isProvisioner(kind) {
		return all
	}
	pod := o.Spec.Template
	switch kind {
	case "cronjob":
		pod = o.Spec.JobTemplate.Spec.Template
	case "pod":
		pod = template{Spec: o.Spec.podSpec}
	}
	r := Reader{
		namespace: o.Metadata.Namespace,
		object:    kind + "/" + o.Metadata.Name,
		node:      o.Spec.NodeName,
		declared:  cmp.Or(o.Metadata.Annotations[api.SavesVolumes], pod.Metadata.Annotations[api.SavesVolumes]),
		likely:    kind == "cronjob" || namesTool(o.Metadata.Name),
		lasting:   kind != "job" && kind != "cronjob",
	}
	if r.declared == "false" {
		return all
	}
	r.consumer, _ = claims.NewConsumer(kind, text) // Without its rules it counts as running on every host.
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		r.addContainer(c, pod.Spec)
	}
	return append(all, r)
}

func (r *Reader) addContainer(c container, pod podSpec) {
	r.likely = r.likely || namesTool(c.Image)
	texts := slices.Concat(c.Command, c.Args, []string{c.WorkingDir})
	for _, variable := range c.Env {
		texts = append(texts, variable.Value)
	}
	separates := func(char rune) bool { return strings.ContainsRune(" \t\n\"'`=,:;&|()<>", char) }
	r.words = append(r.words, strings.FieldsFunc(strings.Join(texts, " "), separates)...)
	for _, use := range c.VolumeMounts {
		for _, volume := range pod.Volumes {
			m := mount{
				claim:   volume.PersistentVolumeClaim.ClaimName,
				source:  volume.HostPath.Path,
				subPath: use.SubPath,
				follows: use.MountPropagation != "" && use.MountPropagation != "None",
			}
			if volume.Name == use.Name && m.claim+m.source != "" {
				r.mounts = append(r.mounts, m)
			}
		}
	}
}

func namesTool(text string) bool {
	return slices.ContainsFunc(tools, func(tool string) bool { return strings.Contains(text, tool) })
}

// hasEnded reports whether a pod or a Job will not run again.
func (o object) hasEnded() bool {
	for _, condition := range o.Status.Conditions {
		if (condition.Type == "Complete" || condition.Type == "Failed") && condition.Status == "True" {
			return true
		}
	}
	return o.Status.Phase == "Succeeded" || o.Status.Phase == "Failed"
}

// hasWorkload reports whether an object of the [Kinds] stands for this one. That is the one to edit.
func (o object) hasWorkload() bool {
	return slices.ContainsFunc(o.Metadata.OwnerReferences, func(owner kube.Owner) bool {
		ofDeployment := owner.Kind == "ReplicaSet" && o.Metadata.Labels["pod-template-hash"] != ""
		return ofDeployment || slices.Contains([]string{"CronJob", "Job", "DaemonSet", "StatefulSet"}, owner.Kind)
	})
}

// isProvisioner reports whether the object is the pod with which local-path creates or deletes a volume's directory.
func (o object) isProvisioner(kind string) bool {
	return kind == "pod" && strings.HasPrefix(o.Metadata.Name, "helper-pod-")
}
