package agent

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
)

const podHosts = "n1 n2 v3 m4 m5"

// testPods is a Kubernetes in which each host has one pod, named after it. A kubelet renews its lease while its host
// has power.
type testPods struct {
	w *world

	mu       sync.Mutex
	silent   map[string]time.Time // since when a kubelet does not renew
	marked   map[string]time.Time
	actions  []string
	record   []byte
	strategy string
	failures int // so many deletions fail
	lists    int
	returned string // a Node that is ready, and still tainted

	diskFailed map[string]bool // the Nodes with that taint
	webhookOn  string          // the resources that a webhook blocks
}

// controllerDelay is how long Kubernetes takes to taint a Node.
const controllerDelay = 3 * time.Second

func startWithPods(w *world) *testPods {
	k := &testPods{w: w, silent: map[string]time.Time{}, marked: map[string]time.Time{}, record: []byte("{}"), strategy: "RollingUpdate"}
	k.diskFailed = map[string]bool{}
	w.pods = k
	for _, h := range w.hosts[:2] {
		h.cfg.Candidate.PodFailover = true
	}
	w.hosts[0].adopt(100)
	w.start()
	w.steady("n1", 1)
	w.enrolled(len(w.hosts))
	return k
}

func (k *testPods) locked(f func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	f()
}

func (k *testPods) stopKubelet(name string) { k.locked(func() { k.silent[name] = time.Now() }) }

func (k *testPods) powerOff(name string) {
	k.stopKubelet(name)
	k.w.host(name).unplug()
}

func (k *testPods) done() (actions string) {
	k.locked(func() { actions = strings.Join(k.actions, ", ") })
	return actions
}

func (k *testPods) tainted(node string) bool {
	at, marked := k.marked[node]
	return marked && k.webhookOn == "" && time.Since(at) >= controllerDelay
}

func (k *testPods) NodeList(context.Context) (nodes []kube.Node, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.lists++
	for _, h := range k.w.hosts {
		n := kube.Node{Name: h.name, Address: h.ip, Architecture: "arm64", Unheard: k.tainted(h.name) || h.name == k.returned}
		n.DiskFailed = k.diskFailed[h.name]
		if !k.marked[h.name].IsZero() {
			n.NotReady = "marked"
		}
		nodes = append(nodes, n)
	}
	return nodes, nil
}

func (k *testPods) NodeLease(_ context.Context, node string) (kube.NodeLease, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	last, silent := k.silent[node]
	if !silent {
		last = time.Now()
	}
	last = last.Truncate(10 * time.Second)
	return kube.NodeLease{RenewTime: last.String(), Written: last}, nil
}

func (k *testPods) NodePods(_ context.Context, node string) ([]kube.NodePod, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return []kube.NodePod{{Namespace: "default", Name: node, UID: node, Owner: kube.Owner{Kind: "ReplicaSet", Name: "web"},
		Ready: k.marked[node].IsZero(), Terminating: slices.Contains(k.actions, "delete "+node)}}, nil
}

func (k *testPods) ReplicaSetOf(context.Context, kube.NodePod) (set *kube.ReplicaSet, err error) {
	k.locked(func() { set = &kube.ReplicaSet{Owned: true, Strategy: k.strategy} })
	return set, nil
}

func (k *testPods) MarkUnreachable(_ context.Context, node string, _ []kube.NodePod) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.webhookOn == "nodes/*" {
		return errWebhook
	}
	if k.marked[node].IsZero() {
		k.marked[node] = time.Now()
		k.actions = append(k.actions, "mark "+node)
	}
	return nil
}

func (k *testPods) WithdrawEndpoints(_ context.Context, node string) error {
	k.locked(func() { k.actions = append(k.actions, "withdraw "+node) })
	return nil
}

func (k *testPods) DeletePod(_ context.Context, pod kube.NodePod) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.tainted(pod.Name) && !k.diskFailed[pod.Name] && k.webhookOn == "" {
		k.w.t.Errorf("the pod of %s is deleted while the scheduler could choose that host", pod.Name)
	}
	if k.failures > 0 {
		k.failures--
		return errors.New("a webhook does not answer")
	}
	k.actions = append(k.actions, "delete "+pod.Name)
	return nil
}

func (k *testPods) Get(_ context.Context, _ string, into any) (err error) {
	k.locked(func() { err = json.Unmarshal(k.record, into) })
	return err
}

func (k *testPods) Apply(_ context.Context, _ string, object any) (err error) {
	k.locked(func() { k.record, err = json.Marshal(object) })
	return err
}

func (*testPods) NodeNames(context.Context) (map[string]string, error)  { return nil, nil }
func (*testPods) ReadyOwners(context.Context, string) ([]string, error) { return []string{"web"}, nil }
func (*testPods) Close()                                                {}

func TestWholePodsMove(t *testing.T) {
	t.Parallel()
	for victim, want := range map[string]string{"m4": "mark m4, delete m4", "n1": "mark n1, withdraw n1, delete n1"} {
		t.Run(victim, func(t *testing.T) {
			whole(t, podHosts, func(t *testing.T, w *world) {
				k := startWithPods(w)
				w.host("m4").shutdown() // its notice must not cover the next agent
				w.host("m4").boot()
				time.Sleep(30 * time.Second)
				k.locked(func() {
					k.failures = 1
					k.returned = "m5"
					if k.lists > 1 { // a new master looks once for the taints of failed disks
						t.Errorf("an idle master listed the Nodes %d times", k.lists)
					}
				})
				k.powerOff(victim)
				w.until(time.Minute, want, func() bool { return k.done() == want })
				time.Sleep(30 * time.Second)
				h, err := w.host("m5").ask().History(t.Context())
				if err != nil || len(h.Losses) != 1 || h.Losses[0].Node != victim || h.Losses[0].Replaced != 1 || !h.Losses[0].BackAt.After(h.Losses[0].At) {
					t.Errorf("the history has %+v (%v)", h.Losses, err)
				}
			})
		})
	}
}

func TestWholePodsDuringPromotion(t *testing.T) {
	const moved = "mark n1, withdraw n1, delete n1"
	whole(t, podHosts, func(t *testing.T, w *world) {
		k := startWithPods(w)
		n2 := w.host("n2")
		n2.set(func() { n2.readyAt = time.Now().Add(time.Minute) })
		k.powerOff("n1")
		time.Sleep(30 * time.Second)
		if got := k.done(); got != "" {
			t.Errorf("before the API served, relevo did %q", got)
		}
		n2.set(func() { n2.listsEarly = true })
		w.until(20*time.Second, moved, func() bool { return k.done() == moved })
		time.Sleep(time.Minute)
		h, err := n2.ask().History(t.Context())
		if k.done() != moved || err != nil || len(h.Losses) != 1 {
			t.Errorf("after the promotion relevo has done %q, and the history has %+v (%v)", k.done(), h.Losses, err)
		}
	})
}

// stayCase is a situation in which the pod of m4 stays, thanks to one protection.
type stayCase struct {
	name, protection, want string
	happen                 func(w *world, k *testPods)
}

func (c stayCase) play(w *world) (actions string) {
	k := startWithPods(w)
	c.happen(w, k)
	time.Sleep(time.Minute)
	return k.done()
}

var podsStay = []stayCase{
	{"agent and kubelet are dead, and the host is on", "witnesses", "", func(w *world, k *testPods) {
		k.stopKubelet("m4")
		w.host("m4").crash()
	}},
	{"most voters have an older release", "witnesses", "", func(w *world, k *testPods) {
		for _, name := range []string{"n2", "v3"} {
			// The pattern with a host is more specific than the agent's own.
			w.host(name).agent.door.mux.Handle("POST "+name+pods.PathWitness, http.NotFoundHandler())
		}
		k.powerOff("m4")
	}},
	{"a firewall lets only the kubelet out", "lease", "", func(w *world, _ *testPods) { w.isolate(w.host("m4"), true) }},
	{"the host is shut down", "planned", "", func(w *world, k *testPods) {
		w.host("m4").shutdown()
		k.powerOff("m4")
	}},
	{"relevo reboots the host", "planned", "", func(w *world, k *testPods) {
		w.host("m4").agent.cluster.PlanReboot(time.Hour)
		time.Sleep(5 * time.Second)
		k.powerOff("m4")
	}},
	{"the cluster is paused", "pause", "", func(w *world, k *testPods) {
		w.host("n1").mustOrder(api.Order{Verb: api.VerbPause})
		k.powerOff("m4")
	}},
	{"two hosts are lost, and one returns", "many", "", func(w *world, k *testPods) {
		k.powerOff("m4")
		w.isolate(w.host("m5"), true)
		time.Sleep(40 * time.Second)
		w.isolate(w.host("m5"), false)
	}},
	{"gossip revives a host that was lost in a pause", "spared", "", func(w *world, k *testPods) {
		w.host("n1").mustOrder(api.Order{Verb: api.VerbPause})
		k.stopKubelet("m4")
		w.isolate(w.host("m4"), true)
		time.Sleep(time.Minute)
		w.host("n1").mustOrder(api.Order{Verb: api.VerbResume})
		w.isolate(w.host("m4"), false)
		w.until(5*time.Minute, "gossip lists m4", func() bool {
			member, _ := w.host("n1").agent.cluster.Member("m4")
			return member.Status == gossip.Alive
		})
		w.host("m4").unplug()
	}},
	{"the pod must not run twice", "data", "mark m4", func(_ *world, k *testPods) {
		k.locked(func() { k.strategy = "Recreate" })
		k.powerOff("m4")
	}},
}

func TestWholePodsStay(t *testing.T) {
	t.Parallel()
	switchedOff := stayCase{name: "a reload switches it off", happen: func(w *world, k *testPods) {
		live := &w.host("n1").agent.cluster.Live
		next := *live.Load()
		candidate := *next.Candidate
		candidate.PodFailover = false
		next.Candidate = &candidate
		now, _ := live.Load().Reload(&next)
		live.Store(now)
		k.powerOff("m4")
	}}
	for _, c := range append(podsStay, switchedOff) {
		t.Run(c.name, func(t *testing.T) {
			whole(t, podHosts, func(t *testing.T, w *world) {
				if got := c.play(w); got != c.want {
					t.Errorf("relevo did %q, want %q", got, c.want)
				}
			})
		})
	}
}
