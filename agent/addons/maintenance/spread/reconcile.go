package spread

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/kube"
)

const (
	namespace       = "kube-system"
	nodesPath       = kube.CoreV1 + "/nodes"
	namespacesPath  = kube.CoreV1 + "/namespaces"
	servicesPath    = namespacesPath + "/" + namespace + "/services"
	podsPath        = namespacesPath + "/" + namespace + "/pods"
	deploymentsPath = "/apis/apps/v1/namespaces/" + namespace + "/deployments"
	autoscalersPath = "/apis/autoscaling/v1/namespaces/" + namespace + "/horizontalpodautoscalers"
	configsPath     = "/apis/helm.cattle.io/v1/namespaces/" + namespace + "/helmchartconfigs"
)

// Choose stores the owner's choice, which the master's agent then carries out.
func Choose(ctx context.Context, client *kube.Client, on bool) error {
	patch := object{"metadata": object{"annotations": object{annotation: strconv.FormatBool(on)}}}
	if err := client.Merge(ctx, namespacesPath+"/"+namespace, patch, nil); err != nil {
		return fmt.Errorf("annotate the namespace %s: %w", namespace, err)
	}
	return nil
}

// State is what a cluster has of the spread.
type State struct {
	Chosen    bool // the owner has turned it on or off
	On        bool
	workloads []workload
}

// Read returns the state of a cluster.
func Read(ctx context.Context, client *kube.Client) (s State, err error) {
	var system struct{ Metadata kube.ObjectMeta }
	if err := client.Get(ctx, namespacesPath+"/"+namespace, &system); err != nil {
		return s, err
	}
	s.Chosen = system.Metadata.Annotations[annotation] != ""
	s.On = system.Metadata.Annotations[annotation] == "true"
	for _, c := range components {
		w, err := readWorkload(ctx, client, c)
		if err != nil {
			return s, err
		}
		if w != nil {
			s.workloads = append(s.workloads, *w)
		}
	}
	return s, nil
}

// readWorkload returns nil if there is no such Deployment.
func readWorkload(ctx context.Context, client *kube.Client, c component) (*workload, error) {
	w := &workload{component: c}
	if err := client.Get(ctx, deploymentsPath+"/"+c.deployment, &w.live); err != nil || w.live.Metadata.Name == "" {
		return nil, err
	}
	var autoscalers struct {
		Items []struct {
			Spec struct{ ScaleTargetRef struct{ Name string } }
		}
	}
	if err := client.Get(kube.WithView(ctx), autoscalersPath, &autoscalers); err != nil {
		return nil, err
	}
	for _, item := range autoscalers.Items {
		w.autoscaled = w.autoscaled || item.Spec.ScaleTargetRef.Name == c.deployment
	}
	var config struct {
		Spec struct {
			ValuesContent string
			Values        json.RawMessage
		}
	}
	if err := client.Get(ctx, configsPath+"/"+c.deployment, &config); err != nil {
		return nil, err
	}
	for _, values := range [][]byte{[]byte(config.Spec.ValuesContent), config.Spec.Values} {
		_ = yaml.Unmarshal(values, &w.values) // Helm does not apply malformed values, either
	}
	return w, nil
}

// Exceptions has a sentence for each component that relevo leaves alone.
func (s State) Exceptions() (sentences []string) {
	for _, w := range s.workloads {
		if reason := w.whyNotSpread(); reason != "" {
			sentences = append(sentences, w.title+" is not spread over the candidates, since it "+reason)
		}
	}
	return sentences
}

// Pending returns the components whose pods are not yet as chosen.
func (s State) Pending() (titles []string) {
	for _, w := range s.workloads {
		wanted := s.On && w.whyNotSpread() == ""
		spread := w.spreadReplicas() > 0
		if wanted != spread || (wanted && !w.isRolledOut()) {
			titles = append(titles, w.title)
		}
	}
	return titles
}

// reconcile makes the cluster as chosen. The labels are kept up even if that is "off": the owner's services may use them.
func (s State) reconcile(ctx context.Context, client *kube.Client, members []gossip.Member) error {
	nodes, err := readNodes(kube.WithView(ctx), client, members)
	if err != nil {
		return err
	}
	// Labels come before their pods and go after them, or a host would get two.
	if err := relabel(ctx, client, nodes, true); err != nil {
		return err
	}
	for _, w := range s.workloads {
		err = errors.Join(err, w.reconcile(ctx, client, s.On, nodes))
	}
	if err != nil {
		return err
	}
	return relabel(ctx, client, nodes, false)
}

func (w workload) reconcile(ctx context.Context, client *kube.Client, on bool, nodes []node) error {
	hosts := 0
	for _, n := range nodes {
		if n.candidate {
			hosts++
		}
	}
	// Pods that are tied to a single candidate could not leave it for a reboot.
	if !on || hosts < 2 || w.whyNotSpread() != "" {
		hosts = 0
	}
	patch := w.patch(hosts)
	if err := sendPatch(ctx, client, deploymentsPath+"/"+w.deployment, patch); err != nil {
		return err
	}
	if err := w.reconcileService(ctx, client, hosts > 0); err != nil {
		return err
	}
	if patch != nil {
		return nil // the change causes another pass
	}
	if err := w.dropFieldManager(ctx, client); err != nil {
		return err
	}
	if hosts == 0 || !w.isRolledOut() {
		return nil
	}
	return w.rebalance(ctx, client, nodes)
}

// dropFieldManager leaves the patched fields without a manager. Unless forced, Helm 4 fails an upgrade that changes another's.
func (w workload) dropFieldManager(ctx context.Context, client *kube.Client) error {
	i := slices.IndexFunc(w.live.Metadata.ManagedFields, func(entry struct{ Manager string }) bool { return entry.Manager == "relevo" })
	if i < 0 {
		return nil
	}
	patch := []object{
		{"op": "replace", "path": "/metadata/resourceVersion", "value": w.live.Metadata.ResourceVersion},
		{"op": "remove", "path": "/metadata/managedFields/" + strconv.Itoa(i)},
	}
	return send(ctx, client, deploymentsPath+"/"+w.deployment, "application/json-patch+json", patch)
}

func (w workload) reconcileService(ctx context.Context, client *kube.Client, spread bool) error {
	var live *service
	if err := client.Get(ctx, servicesPath+"/"+w.service, &live); err != nil || live == nil {
		return err
	}
	err := sendPatch(ctx, client, servicesPath+"/"+w.service, live.patch(spread))
	if kube.Refused(err) { // before Kubernetes 1.34
		return nil
	}
	return err
}

func (w workload) rebalance(ctx context.Context, client *kube.Client, nodes []node) error {
	selector := []string{"pod-template-hash"}
	for label, value := range w.live.Spec.Selector.MatchLabels {
		selector = append(selector, label+"="+value)
	}
	all, err := client.Pods(ctx, namespace, strings.Join(selector, ","))
	if err != nil {
		return err
	}
	name := misplacedPod(all, nodes)
	if name == "" {
		return nil
	}
	if err := client.Evict(ctx, namespace, name); err != nil {
		return fmt.Errorf("move the pod %s to a candidate: %w", name, err)
	}
	return nil
}

func sendPatch(ctx context.Context, client *kube.Client, path string, patch object) error {
	if patch == nil {
		return nil
	}
	return send(ctx, client, path, "application/strategic-merge-patch+json", patch)
}

func send(ctx context.Context, client *kube.Client, path, contentType string, patch any) error {
	req := kube.Request{Method: http.MethodPatch, Path: path, ContentType: contentType, Body: patch, Timeout: 3 * kube.Timeout}
	if err := client.Do(ctx, req, nil); err != nil {
		return fmt.Errorf("change %s: %w", path, err)
	}
	return nil
}
