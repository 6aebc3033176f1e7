package testcluster

import (
	"context"
	"encoding/json"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/kube"
)

const PodHosts = "n1 n2 v3 m4 m5"

// Pods is a Kubernetes in which each host has one pod, named after it. A kubelet renews its lease while its host
// has power.
type Pods struct {
	w *World

	mu       sync.Mutex
	silent   map[string]time.Time // since when a kubelet does not renew
	marked   map[string]time.Time
	actions  []string
	record   []byte
	Strategy string
	Failures int // so many deletions fail
	Lists    int
	Returned string // a Node that is ready, and still tainted

	diskFailed map[string]bool // the Nodes with that taint
	WebhookOn  string          // the resources that a webhook blocks
}

// controllerDelay is how long Kubernetes takes to taint a Node.
const controllerDelay = 3 * time.Second

func StartWithPods(w *World) *Pods {
	k := &Pods{w: w, silent: map[string]time.Time{}, marked: map[string]time.Time{}, record: []byte("{}"), Strategy: "RollingUpdate"}
	k.diskFailed = map[string]bool{}
	w.pods = k
	for _, h := range w.Hosts[:2] {
		h.Config.Candidate.PodFailover = true
	}
	w.Hosts[0].Adopt(100)
	w.Start()
	w.Steady("n1", 1)
	w.Enrolled(len(w.Hosts))
	return k
}

func (k *Pods) Locked(f func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	f()
}

func (k *Pods) StopKubelet(name string) { k.Locked(func() { k.silent[name] = time.Now() }) }

func (k *Pods) PowerOff(name string) {
	k.StopKubelet(name)
	k.w.Host(name).Unplug()
}

func (k *Pods) Done() (actions string) {
	k.Locked(func() { actions = strings.Join(k.actions, ", ") })
	return actions
}

func (k *Pods) tainted(node string) bool {
	at, marked := k.marked[node]
	return marked && k.WebhookOn == "" && time.Since(at) >= controllerDelay || slices.Contains(k.actions, "taint "+node)
}

func (k *Pods) NodeList(context.Context) (nodes []kube.Node, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.Lists++
	for _, h := range k.w.Hosts {
		n := kube.Node{Name: h.Name, Address: h.IP, Architecture: "arm64", Unheard: k.tainted(h.Name) || h.Name == k.Returned}
		n.DiskFailed = k.diskFailed[h.Name]
		if !k.marked[h.Name].IsZero() {
			n.NotReady = "marked"
		}
		nodes = append(nodes, n)
	}
	return nodes, nil
}

func (k *Pods) NodeLease(_ context.Context, node string) (kube.NodeLease, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	last, silent := k.silent[node]
	if !silent {
		last = time.Now()
	}
	last = last.Truncate(10 * time.Second)
	return kube.NodeLease{RenewTime: last.String(), Written: last}, nil
}

func (k *Pods) NodePods(_ context.Context, node string) ([]kube.NodePod, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return []kube.NodePod{{Namespace: "default", Name: node, UID: node, Owner: kube.Owner{Kind: "ReplicaSet", Name: "web"},
		Ready: k.marked[node].IsZero(), Terminating: slices.Contains(k.actions, "delete "+node)}}, nil
}

func (k *Pods) ReplicaSetOf(context.Context, kube.NodePod) (set *kube.ReplicaSet, err error) {
	k.Locked(func() { set = &kube.ReplicaSet{Owned: true, Strategy: k.Strategy} })
	return set, nil
}

func (k *Pods) MarkUnreachable(_ context.Context, node string, _ []kube.NodePod) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.WebhookOn == "nodes/*" {
		return errWebhook
	}
	if k.marked[node].IsZero() {
		k.marked[node] = time.Now()
		k.actions = append(k.actions, "mark "+node)
	}
	return nil
}

func (k *Pods) WithdrawEndpoints(_ context.Context, node string) error {
	k.Locked(func() { k.actions = append(k.actions, "withdraw "+node) })
	return nil
}

func (k *Pods) DeletePod(_ context.Context, pod kube.NodePod) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.tainted(pod.Name) && !k.diskFailed[pod.Name] && k.WebhookOn == "" {
		k.w.T.Errorf("the pod of %s is deleted while the scheduler could choose that host", pod.Name)
	}
	if k.Failures > 0 {
		k.Failures--
		return errors.New("a webhook does not answer")
	}
	k.actions = append(k.actions, "delete "+pod.Name)
	return nil
}

func (k *Pods) CreateReplacement(_ context.Context, pod kube.NodePod) error {
	k.Locked(func() { k.actions = append(k.actions, "create "+pod.Name) })
	return nil
}

// refuse is only called in a world with pods.
func (w *World) refuse([]netip.Addr, time.Duration) error {
	k := w.pods.(*Pods)
	k.Locked(func() { k.actions = append(k.actions, "refuse") })
	return nil
}

func (k *Pods) Get(_ context.Context, _ string, into any) (err error) {
	k.Locked(func() { err = json.Unmarshal(k.record, into) })
	return err
}

func (k *Pods) Apply(_ context.Context, _ string, object any) (err error) {
	k.Locked(func() { k.record, err = json.Marshal(object) })
	return err
}

func (*Pods) NodeNames(context.Context) (map[string]string, error) { return nil, nil }

func (*Pods) ReadyOwners(context.Context, string) ([]string, error) { return []string{"web"}, nil }

func (*Pods) Close() {}
