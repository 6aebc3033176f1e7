package spread

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
)

const (
	// annotation holds the owner's choice on the namespace, and relevo's number of replicas on a Deployment.
	annotation = "relevo.dev/spread"
	// serviceAnnotation marks a Service whose trafficDistribution is relevo's. One that began with relevo.dev/ would ask
	// every release to announce the Service by mDNS.
	serviceAnnotation = "spread.relevo.dev/traffic"
	candidateLabel    = "relevo.dev/candidate"
	hostnameLabel     = "kubernetes.io/hostname"
	preferSameNode    = "PreferSameNode"
)

// component is a part of k3s that is spread.
type component struct {
	title      string
	deployment string
	service    string
	// unspread is its number of replicas afterwards. CoreDNS's rollout would stop a single pod before the next is ready.
	unspread int
	// constrained means that k3s's manifest has a spread constraint for hosts.
	constrained bool
}

var components = []component{
	{title: "CoreDNS", deployment: "coredns", service: "kube-dns", unspread: 2, constrained: true},
	{title: "Traefik", deployment: "traefik", service: "traefik", unspread: 1},
}

type object = map[string]any

type deployment struct {
	Metadata struct {
		kube.ObjectMeta
		Generation    int64
		ManagedFields []struct{ Manager string }
	}
	Spec struct {
		Replicas int
		Selector struct{ MatchLabels map[string]string }
		Strategy struct{ Type string }
		Template struct{ Spec podSpec }
	}
	Status struct {
		ObservedGeneration                       int64
		Replicas, UpdatedReplicas, ReadyReplicas int
	}
}

type podSpec struct {
	placement kube.Placement

	HostNetwork               bool
	Affinity                  object
	NodeSelector              map[string]string
	TopologySpreadConstraints []struct{}
	Containers                []struct {
		Command, Args []string
		Env           []struct{ Name string }
		EnvFrom       []struct{}
		Ports         []struct{ HostPort int }
		VolumeMounts  []struct{ MountPath string }
	}
}

// UnmarshalJSON also fills the placement, which has other fields of the same containers.
func (s *podSpec) UnmarshalJSON(text []byte) error {
	type plain podSpec
	if err := json.Unmarshal(text, (*plain)(s)); err != nil {
		return err
	}
	return json.Unmarshal(text, &s.placement)
}

// chartValues are the settings of a HelmChartConfig that the Deployment does not reveal as the owner's.
type chartValues struct {
	Deployment                struct{ Replicas any }
	TopologySpreadConstraints []any `yaml:"topologySpreadConstraints"`
}

// workload is a component as the cluster has it.
type workload struct {
	component
	live       deployment
	values     chartValues
	autoscaled bool
}

// spreadReplicas returns the number of replicas that relevo has set; 0 = it is not spread.
func (w workload) spreadReplicas() int {
	replicas, _ := strconv.Atoi(w.live.Metadata.Annotations[annotation])
	return replicas
}

func (w workload) isRolledOut() bool {
	status := w.live.Status
	want := w.live.Spec.Replicas
	return status.ObservedGeneration == w.live.Metadata.Generation && status.Replicas == want && status.UpdatedReplicas == want && status.ReadyReplicas == want
}

// otherManagers are parts of the names of field managers that would undo relevo's changes: Flux's two, Argo CD,
// cluster-proportional-autoscaler and `kubectl apply`.
var otherManagers = []string{"kustomize-controller", "helm-controller", "argocd", "autoscaler", "client-side-apply"}

// whyNotSpread tells why the workload is not spread, as the end of "it …"; "" = it may be.
func (w workload) whyNotSpread() string {
	if reason := w.reasonForOnePod(); reason != "" && !off("state") {
		return reason
	}
	for _, entry := range w.live.Metadata.ManagedFields {
		if containsAny(entry.Manager, otherManagers...) {
			return "is managed by " + entry.Manager
		}
	}
	// Each run of Helm sets the chart's one replica again.
	replicas := w.live.Spec.Replicas
	ownReplicas := replicas == 0 || !slices.Contains([]int{1, w.unspread, w.spreadReplicas()}, replicas)
	switch {
	case w.autoscaled:
		return "has an autoscaler"
	case ownReplicas, w.values.Deployment.Replicas != nil:
		return "has its own number of replicas"
	case w.hasOwnPlacement():
		return "has its own placement: an affinity, a nodeSelector or topologySpreadConstraints"
	}
	return ""
}

// reasonForOnePod tells why several pods could do harm.
func (w workload) reasonForOnePod() string {
	spec := w.live.Spec.Template.Spec
	for _, container := range spec.Containers {
		words := slices.Concat(container.Command, container.Args)
		for _, variable := range container.Env {
			words = append(words, variable.Name)
		}
		for _, mount := range container.VolumeMounts {
			words = append(words, mount.MountPath)
		}
		settings := strings.ToLower(strings.Join(words, " "))
		switch {
		case strings.Contains(settings, "certificatesresolvers"):
			return "requests certificates (ACME), which its pods cannot share"
		case len(container.EnvFrom) > 0, containsAny(settings, "--configfile", "/etc/traefik"):
			return "has settings outside its Deployment, which may request certificates"
		case spec.HostNetwork, slices.ContainsFunc(container.Ports, func(p struct{ HostPort int }) bool { return p.HostPort != 0 }):
			return "uses ports of its host" // a rollout would find no host with free ones
		}
	}
	pod := kube.NodePod{Owner: kube.Owner{Kind: "ReplicaSet"}, Spec: spec.placement}
	return pods.ReasonToKeep(pod, &kube.ReplicaSet{Template: spec.placement, Owned: true, Strategy: w.live.Spec.Strategy.Type})
}

func containsAny(text string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}

func (w workload) hasOwnPlacement() bool {
	spec := w.live.Spec.Template.Spec
	for label := range spec.NodeSelector {
		if label != candidateLabel && !strings.HasSuffix(label, "kubernetes.io/os") {
			return true
		}
	}
	if len(spec.TopologySpreadConstraints) > 0 && !w.constrained && w.spreadReplicas() == 0 {
		return true
	}
	return len(spec.Affinity) > 0 || len(w.values.TopologySpreadConstraints) > 0
}

// patch returns the strategic merge patch that spreads the workload over so many hosts, or with 0 undoes that.
// It is nil if nothing has to change.
func (w workload) patch(hosts int) object {
	if hosts == 0 {
		return w.undoPatch()
	}
	spec := w.live.Spec
	if w.spreadReplicas() == hosts && spec.Replicas == hosts && spec.Template.Spec.NodeSelector[candidateLabel] != "" {
		return nil
	}
	// A candidate that is down or cordoned still counts, so its pod waits for it. With matchLabelKeys a rollout ends evenly.
	constraint := object{
		"topologyKey": hostnameLabel, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule",
		"labelSelector": object{"matchLabels": spec.Selector.MatchLabels}, "matchLabelKeys": []string{"pod-template-hash"},
	}
	placement := object{"nodeSelector": object{candidateLabel: "true"}, "topologySpreadConstraints": []object{constraint}}
	return annotationPatch(w.live.Metadata.ObjectMeta, annotation, strconv.Itoa(hosts), object{"replicas": hosts, "template": object{"spec": placement}})
}

// undoPatch spares what the owner has set since.
func (w workload) undoPatch() object {
	if w.spreadReplicas() == 0 {
		return nil
	}
	placement := object{"nodeSelector": object{candidateLabel: nil}}
	switch {
	case len(w.live.Spec.Template.Spec.TopologySpreadConstraints) == 0:
	case w.constrained:
		placement["topologySpreadConstraints"] = []object{{"topologyKey": hostnameLabel, "matchLabelKeys": nil}}
	case len(w.values.TopologySpreadConstraints) == 0:
		placement["topologySpreadConstraints"] = []object{{"topologyKey": hostnameLabel, "$patch": "delete"}}
	}
	spec := object{"template": object{"spec": placement}}
	if w.live.Spec.Replicas == w.spreadReplicas() && !w.autoscaled && w.values.Deployment.Replicas == nil {
		spec["replicas"] = w.unspread
	}
	return annotationPatch(w.live.Metadata.ObjectMeta, annotation, nil, spec)
}

// annotationPatch returns a patch that fails if the object has changed since it was judged. A nil value deletes the annotation.
func annotationPatch(meta kube.ObjectMeta, key string, value any, spec object) object {
	return object{"metadata": object{"resourceVersion": meta.ResourceVersion, "annotations": object{key: value}}, "spec": spec}
}

type service struct {
	Metadata kube.ObjectMeta
	Spec     struct{ TrafficDistribution string }
}

// patch is nil if nothing has to change.
func (s service) patch(spread bool) object {
	switch {
	case spread && s.Spec.TrafficDistribution == "":
		return annotationPatch(s.Metadata, serviceAnnotation, "true", object{"trafficDistribution": preferSameNode})
	case spread, s.Metadata.Annotations[serviceAnnotation] == "":
		return nil
	case s.Spec.TrafficDistribution == preferSameNode:
		return annotationPatch(s.Metadata, serviceAnnotation, nil, object{"trafficDistribution": nil})
	}
	return annotationPatch(s.Metadata, serviceAnnotation, nil, object{})
}

// misplacedPod returns a pod to move to a candidate that has none; "" = there is none. Kubernetes moves no running pod, and
// ignores the constraints when it scales down.
func misplacedPod(all []kube.Pod, nodes []node) string {
	count := map[string]int{}
	for _, pod := range all {
		if pod.Ready() {
			count[pod.Spec.NodeName]++
		} else if pod.Metadata.DeletionTimestamp == "" {
			return "" // one at a time
		}
	}
	if !slices.ContainsFunc(nodes, func(n node) bool { return n.candidate && n.isSchedulable && count[n.name] == 0 }) {
		return ""
	}
	for _, pod := range all {
		onCandidate := slices.ContainsFunc(nodes, func(n node) bool { return n.candidate && n.name == pod.Spec.NodeName })
		if pod.Ready() && (!onCandidate || count[pod.Spec.NodeName] > 1) {
			return pod.Metadata.Name
		}
	}
	return ""
}
