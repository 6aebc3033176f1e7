package claims

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/kube"
)

// Kind is a kind of consumer, with the path of its API group.
type Kind struct{ Name, Group string }

// PodKind is the kind of pods.
var PodKind = Kind{"pod", "/api/v1"}

// Kinds has all kinds. Pods cover the workloads of operators, and the others what is scaled to zero or not due.
var Kinds = []Kind{{"statefulset", "/apis/apps/v1"}, {"deployment", "/apis/apps/v1"}, {"cronjob", "/apis/batch/v1"}, PodKind}

// Consumer is a pod, or a workload that creates pods.
type Consumer struct {
	ref      string // as kubectl names it
	template podspec.Template
	spec     podSpec
	prefixes []string  // of the claims that a StatefulSet creates
	wanted   bool      // it should have a pod at all times
	pod      *kube.Pod // nil = it is a workload
	labels   map[string]string
	owner    string // the kind of a pod's controller

	workload     string // its name; of a pod, that of an owner which is a workload itself
	release      string // of Helm; a pod has none
	replicas     int
	firstOrdinal int
}

type podSpec struct {
	NodeName     string
	NodeSelector map[string]string
	Affinity     struct {
		NodeAffinity    struct{ RequiredDuringSchedulingIgnoredDuringExecution *NodeSelector }
		PodAntiAffinity struct {
			RequiredDuringSchedulingIgnoredDuringExecution  []podTerm
			PreferredDuringSchedulingIgnoredDuringExecution []struct{ PodAffinityTerm podTerm }
		}
	}
	Volumes []struct {
		PersistentVolumeClaim struct{ ClaimName string }
		NFS, ISCSI            *struct{}
	}
}

type managedFields struct {
	FieldsV1 struct {
		Spec struct {
			NodeName *struct{} `json:"f:nodeName"`
		} `json:"f:spec"`
	}
}

// NewConsumer decodes an object of one of the [Kinds].
func NewConsumer(kind string, object json.RawMessage) (Consumer, error) {
	var o struct {
		Metadata struct {
			Name          string
			Labels        map[string]string
			Annotations   map[string]string
			ManagedFields []managedFields
		}
		Spec struct {
			Replicas    int
			Ordinals    struct{ Start int }
			Template    json.RawMessage
			JobTemplate struct {
				Spec struct{ Template json.RawMessage }
			}
			VolumeClaimTemplates []struct{ Metadata struct{ Name string } }
		}
	}
	if err := json.Unmarshal(object, &o); err != nil {
		return Consumer{}, fmt.Errorf("decode a %s: %w", kind, err)
	}
	consumer := Consumer{ref: kind + "/" + o.Metadata.Name, wanted: o.Spec.Replicas > 0, labels: o.Metadata.Labels}
	template := o.Spec.Template
	for _, claim := range o.Spec.VolumeClaimTemplates {
		// A StatefulSet names its claims TEMPLATE-STATEFULSET-ORDINAL.
		consumer.prefixes = append(consumer.prefixes, claim.Metadata.Name+"-"+o.Metadata.Name+"-")
	}
	switch kind {
	case "cronjob":
		template = o.Spec.JobTemplate.Spec.Template
	case "pod":
		template = object // A pod has the shape of a pod template.
	}
	// The template is decoded twice: spec has its scheduling rules and claims, and template its images and host paths.
	if err := errors.Join(json.Unmarshal(template, &struct{ Spec *podSpec }{&consumer.spec}), json.Unmarshal(template, &consumer.template)); err != nil {
		return consumer, fmt.Errorf("decode %s: %w", consumer.ref, err)
	}
	if kind != "pod" {
		consumer.workload = o.Metadata.Name
		consumer.release = releaseOf(o.Metadata.Labels, o.Metadata.Annotations)
		consumer.replicas = o.Spec.Replicas
		consumer.firstOrdinal = o.Spec.Ordinals.Start
		consumer.template.Idle = !consumer.wanted
		return consumer, nil
	}
	if err := json.Unmarshal(object, &consumer.pod); err != nil {
		return consumer, fmt.Errorf("decode %s: %w", consumer.ref, err)
	}
	for _, owner := range consumer.pod.Metadata.OwnerReferences {
		consumer.owner = owner.Kind
		if owner.Kind != "ReplicaSet" && owner.Kind != "Job" {
			consumer.workload = owner.Name
		}
	}
	// A nodeName pins future pods only if the pod's author set it. The scheduler's choice is not in managedFields.
	setByAuthor := slices.ContainsFunc(o.Metadata.ManagedFields, func(m managedFields) bool {
		return m.FieldsV1.Spec.NodeName != nil
	})
	if !setByAuthor {
		consumer.spec.NodeName = ""
	}
	return consumer, nil
}

// isFinished reports whether the consumer is a pod whose containers have ended for good.
func (c Consumer) isFinished() bool {
	return c.pod != nil && (c.pod.Status.Phase == "Succeeded" || c.pod.Status.Phase == "Failed")
}

// names reports whether a claim is among the consumer's volumes.
func (c Consumer) names(claim string) bool {
	for _, v := range c.spec.Volumes {
		if v.PersistentVolumeClaim.ClaimName == claim {
			return true
		}
	}
	return false
}

// uses reports whether the consumer mounts a claim.
func (c Consumer) uses(claim string) bool {
	_, uses := c.ordinal(claim)
	return uses
}

// ordinal reports whether the consumer mounts a claim. If the claim comes from a StatefulSet's template, it also
// returns the number of the one pod that does. A finished pod mounts nothing.
func (c Consumer) ordinal(claim string) (ordinal string, uses bool) {
	if c.isFinished() {
		return "", false
	}
	if c.names(claim) {
		return "", true
	}
	for _, prefix := range c.prefixes {
		ordinal, found := strings.CutPrefix(claim, prefix)
		if _, err := strconv.ParseUint(ordinal, 10, 32); found && err == nil {
			return ordinal, true
		}
	}
	return "", false
}

// Consumers are those of one namespace.
type Consumers []Consumer

// Mounting returns the consumers that mount at least one of the claims.
func (all Consumers) Mounting(claims ...string) (mounting Consumers) {
	for i := range all {
		if slices.ContainsFunc(claims, func(claim string) bool { return all[i].uses(claim) }) {
			consumer := all[i]
			// The claims of a replica outlive it when its StatefulSet is scaled down.
			consumer.wanted = consumer.wanted && slices.ContainsFunc(consumer.ordinals(claims), consumer.hasReplica)
			mounting = append(mounting, consumer)
		}
	}
	return mounting
}

// hasReplica reports whether a workload should have the pod with an ordinal. "" stands for any pod.
func (c Consumer) hasReplica(ordinal string) bool {
	number, _ := strconv.Atoi(ordinal)
	return ordinal == "" || (number >= c.firstOrdinal && number-c.firstOrdinal < c.replicas)
}

// Pods returns the consumers that are pods.
func (all Consumers) Pods() (pods []kube.Pod) {
	for _, consumer := range all {
		if consumer.pod != nil {
			pods = append(pods, *consumer.pod)
		}
	}
	return pods
}

// Remains returns the pods that have had one of the claims, have finished, and wait for their kubelet to delete them.
// A StatefulSet creates no successor until then.
func (all Consumers) Remains(claims ...string) (pods []kube.Pod) {
	for _, consumer := range all {
		if consumer.isFinished() && consumer.pod.Metadata.DeletionTimestamp != "" && slices.ContainsFunc(claims, consumer.names) {
			pods = append(pods, *consumer.pod)
		}
	}
	return pods
}

// Servers returns the long-running pods, which excludes those of Jobs and those being deleted. minPods is how many to
// expect at least: one for each Deployment or StatefulSet with replicas above zero.
func (all Consumers) Servers() (pods []kube.Pod, minPods int) {
	for _, consumer := range all {
		if consumer.wanted {
			minPods++
		}
		if consumer.pod != nil && consumer.owner != "Job" && consumer.pod.Metadata.DeletionTimestamp == "" {
			pods = append(pods, *consumer.pod)
		}
	}
	return pods, minPods
}

// Templates returns the pod template of each consumer.
func (all Consumers) Templates() (templates podspec.Templates) {
	for _, consumer := range all {
		templates = append(templates, consumer.template)
	}
	return templates
}

// RequestedMemory returns the bytes of memory that the pods request together.
func (all Consumers) RequestedMemory() int64 { return all.Templates().Needs().Requests["memory"] }

// BarePod returns a pod that nothing would create again, or "" if there is none.
func (all Consumers) BarePod() string {
	for _, consumer := range all {
		if consumer.pod != nil && consumer.owner == "" {
			return consumer.ref
		}
	}
	return ""
}

// WhyUnfit tells why the pods could not follow their data to a Node, or "" if they could.
func (all Consumers) WhyUnfit(node kube.Node) string {
	for _, consumer := range all {
		switch {
		case consumer.owner == "DaemonSet":
			return consumer.ref + " is pinned to its host by a DaemonSet"
		case consumer.spec.NodeName != "" && consumer.spec.NodeName != node.Name:
			return consumer.ref + " is pinned by its nodeName " + consumer.spec.NodeName
		case !consumer.spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.matches(node):
			return consumer.ref + " is pinned by its node affinity"
		}
		for _, key := range slices.Sorted(maps.Keys(consumer.spec.NodeSelector)) {
			if want := consumer.spec.NodeSelector[key]; !requireLabel(key, want).matches(node) {
				return consumer.ref + " is pinned by its nodeSelector " + key + "=" + want
			}
		}
	}
	return ""
}

// Sharing returns the kind/name of a consumer that mounts claim and one of the claims in others in the same pod, or
// "".
func (all Consumers) Sharing(claim string, others []string) string {
	for _, consumer := range all.Mounting(claim) {
		mine, _ := consumer.ordinal(claim)
		for _, other := range others {
			theirs, uses := consumer.ordinal(other)
			// A StatefulSet's claim belongs to the pod with its ordinal. A claim without an ordinal is in every pod.
			samePod := mine == "" || theirs == "" || mine == theirs
			if uses && samePod {
				return consumer.ref
			}
		}
	}
	return ""
}

// AntiAffinePair returns two pods, one of each set, that the scheduler puts on no host together, or "" if there are none.
func (all Consumers) AntiAffinePair(others Consumers) string {
	return all.pair(others, Consumer.repels)
}

// SpreadPair is like [Consumers.AntiAffinePair], for replicas that only prefer different hosts.
func (all Consumers) SpreadPair(others Consumers) string { return all.pair(others, Consumer.avoids) }

// OthersOn returns the pods on a Node that mount a claim, but none of those given.
func (all Consumers) OthersOn(node string, claims []string) Consumers {
	return slices.DeleteFunc(all.Mounting(all.Claims()...), func(c Consumer) bool {
		return c.pod == nil || c.pod.Spec.NodeName != node || slices.ContainsFunc(claims, c.uses)
	})
}

// pair returns two pods, one of each set, of which one keeps apart from the other.
func (all Consumers) pair(others Consumers, apart func(a, b Consumer) bool) string {
	for _, a := range all {
		for _, b := range others {
			if a.pod != nil && b.pod != nil && a.ref != b.ref && (apart(a, b) || apart(b, a)) {
				return a.ref + " and " + b.ref
			}
		}
	}
	return ""
}

// repels reports whether the consumer's required anti-affinity keeps another off its host.
func (c Consumer) repels(other Consumer) bool {
	return slices.ContainsFunc(c.spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution, func(t podTerm) bool {
		return t.matches(other.labels)
	})
}

// avoids reports whether the consumer prefers a host without another replica of its workload. Many charts also spread
// different workloads, which gain nothing from it when a host is lost.
func (c Consumer) avoids(other Consumer) bool {
	if c.workload == "" || c.workload != other.workload {
		return false
	}
	if c.operator() != "" { // It may place its replicas without telling the scheduler.
		return true
	}
	for _, preferred := range c.spec.Affinity.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution {
		if preferred.PodAffinityTerm.matches(other.labels) {
			return true
		}
	}
	return false
}
