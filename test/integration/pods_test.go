package integration

import (
	"net/http"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/test/testcluster"
)

func TestPodsMove(t *testing.T) {
	t.Parallel()
	for victim, want := range map[string]string{"m4": "mark m4, delete m4", "n1": "mark n1, withdraw n1, taint n1, delete n1"} {
		t.Run(victim, func(t *testing.T) {
			testcluster.Run(t, testcluster.PodHosts, func(t *testing.T, w *testcluster.World) {
				k := testcluster.StartWithPods(w)
				w.Host("m4").Shutdown() // its notice must not cover the next agent
				w.Host("m4").Boot()
				time.Sleep(30 * time.Second)
				k.Locked(func() {
					k.Failures = 1
					k.Returned = "m5"
					if k.Lists > 1 { // a new master looks once for the taints of failed disks
						t.Errorf("an idle master listed the Nodes %d times", k.Lists)
					}
				})
				k.PowerOff(victim)
				w.Until(time.Minute, want, func() bool { return k.Done() == want })
				time.Sleep(30 * time.Second)
				h, err := w.Host("m5").Ask().History(t.Context())
				if err != nil || len(h.Losses) != 1 || h.Losses[0].Node != victim || h.Losses[0].Replaced != 1 || !h.Losses[0].BackAt.After(h.Losses[0].At) {
					t.Errorf("the history has %+v (%v)", h.Losses, err)
				}
			})
		})
	}
}

func TestPodsDuringPromotion(t *testing.T) {
	const moved = "refuse, mark n1, withdraw n1, taint n1, delete n1, create n1"
	testcluster.Run(t, testcluster.PodHosts, func(t *testing.T, w *testcluster.World) {
		k := testcluster.StartWithPods(w)
		n2 := w.Host("n2")
		n2.Set(func() { n2.ReadyAt = time.Now().Add(time.Minute) })
		k.PowerOff("n1")
		time.Sleep(30 * time.Second)
		if got := k.Done(); got != "" {
			t.Errorf("before the API served, relevo did %q", got)
		}
		n2.Set(func() { n2.ListsEarly = true })
		w.Until(20*time.Second, moved, func() bool { return k.Done() == moved })
		time.Sleep(time.Minute)
		h, err := n2.Ask().History(t.Context())
		if k.Done() != moved || err != nil || len(h.Losses) != 1 {
			t.Errorf("after the promotion relevo has done %q, and the history has %+v (%v)", k.Done(), h.Losses, err)
		}
	})
}

// TestKeptPodDuringPromotion: a pod that must not run twice gets no replacement ahead of the controllers either.
// The master is done before gossip gives the host up, and must not examine it again then.
func TestKeptPodDuringPromotion(t *testing.T) {
	const kept = "refuse, mark n1, withdraw n1, taint n1"
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		k := testcluster.StartWithPods(w)
		k.Locked(func() { k.Strategy = "Recreate" })
		n2 := w.Host("n2")
		n2.Set(func() {
			n2.ReadyAt = time.Now().Add(time.Minute)
			n2.ListsEarly = true
		})
		k.PowerOff("n1")
		time.Sleep(30 * time.Second)
		if got := k.Done(); got != kept {
			t.Errorf("relevo did %q, want %q", got, kept)
		}
	})
}

// stayCase is a situation in which the pod of m4 stays, thanks to one protection.
type stayCase struct {
	name, protection, want string
	happen                 func(w *testcluster.World, k *testcluster.Pods)
}

func (c stayCase) play(w *testcluster.World) (actions string) {
	k := testcluster.StartWithPods(w)
	c.happen(w, k)
	time.Sleep(time.Minute)
	return k.Done()
}

var podsStay = []stayCase{
	{"agent and kubelet are dead, and the host is on", "witnesses", "", func(w *testcluster.World, k *testcluster.Pods) {
		k.StopKubelet("m4")
		w.Host("m4").Crash()
		w.Net.PowerOn(w.Host("m4").IP)
	}},
	{"most voters give no report", "witnesses", "", func(w *testcluster.World, k *testcluster.Pods) {
		for _, name := range []string{"n2", "v3"} {
			// The pattern with a host is more specific than the agent's own.
			w.Host(name).Agent.Mux.Handle("POST "+name+pods.PathWitness, http.NotFoundHandler())
		}
		k.PowerOff("m4")
	}},
	{"a firewall lets only the kubelet out", "lease", "", func(w *testcluster.World, _ *testcluster.Pods) { w.Isolate(w.Host("m4"), true) }},
	{"the host is shut down", "planned", "", func(w *testcluster.World, k *testcluster.Pods) {
		w.Host("m4").Shutdown()
		k.PowerOff("m4")
	}},
	{"relevo reboots the host", "planned", "", func(w *testcluster.World, k *testcluster.Pods) {
		w.Host("m4").Agent.Cluster.PlanReboot(time.Hour)
		time.Sleep(5 * time.Second)
		k.PowerOff("m4")
	}},
	{"the cluster is paused", "pause", "", func(w *testcluster.World, k *testcluster.Pods) {
		w.Host("n1").MustOrder(api.Order{Verb: api.VerbPause})
		k.PowerOff("m4")
	}},
	{"two hosts are lost, and one returns", "many", "", func(w *testcluster.World, k *testcluster.Pods) {
		k.PowerOff("m4")
		w.Isolate(w.Host("m5"), true)
		time.Sleep(40 * time.Second)
		w.Isolate(w.Host("m5"), false)
	}},
	{"gossip revives a host that was lost in a pause", "spared", "", func(w *testcluster.World, k *testcluster.Pods) {
		w.Host("n1").MustOrder(api.Order{Verb: api.VerbPause})
		k.StopKubelet("m4")
		w.Isolate(w.Host("m4"), true)
		time.Sleep(time.Minute)
		w.Host("n1").MustOrder(api.Order{Verb: api.VerbResume})
		w.Isolate(w.Host("m4"), false)
		w.Until(5*time.Minute, "gossip lists m4", func() bool {
			member, _ := w.Host("n1").Agent.Cluster.Member("m4")
			return member.Status == gossip.Alive
		})
		w.Host("m4").Unplug()
	}},
	{"the pod must not run twice", "data", "mark m4", func(_ *testcluster.World, k *testcluster.Pods) {
		k.Locked(func() { k.Strategy = "Recreate" })
		k.PowerOff("m4")
	}},
}

func TestPodsStay(t *testing.T) {
	t.Parallel()
	switchedOff := stayCase{name: "a reload switches it off", happen: func(w *testcluster.World, k *testcluster.Pods) {
		live := &w.Host("n1").Agent.Cluster.Live
		next := *live.Load()
		candidate := *next.Candidate
		candidate.PodFailover = false
		next.Candidate = &candidate
		now, _ := live.Load().Reload(&next)
		live.Store(now)
		k.PowerOff("m4")
	}}
	for _, c := range append(podsStay, switchedOff) {
		t.Run(c.name, func(t *testing.T) {
			testcluster.Run(t, testcluster.PodHosts, func(t *testing.T, w *testcluster.World) {
				if got := c.play(w); got != c.want {
					t.Errorf("relevo did %q, want %q", got, c.want)
				}
			})
		})
	}
}
