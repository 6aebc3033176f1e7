// Package spread keeps one pod of k3s's Traefik and CoreDNS on every candidate, and has each Node prefer its own. The
// host that gets the virtual IP then serves without waiting for Kubernetes.
//
// The master patches the two Deployments and Services, and labels Nodes. It leaves the manifests alone, which k3s
// rewrites at each start, and the one HelmChartConfig, which is the owner's. decide.go is pure. ingress.go tells the
// candidates whose pod serves.
package spread

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/addons/masterloop"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// settleTime joins the many changes of a rollout or a failover.
const settleTime = 2 * time.Second

// Keeper carries out the owner's choice while this host is the master.
type Keeper struct {
	cluster  *cluster.Directory
	loop     masterloop.Loop
	findings atomic.Pointer[[]api.Finding]
	routes   routesWait
}

// New returns the Keeper of an agent.
func New(directory *cluster.Directory) *Keeper {
	return &Keeper{cluster: directory, loop: masterloop.New(directory)}
}

// Findings returns the lines for `relevo doctor`.
func (k *Keeper) Findings() []api.Finding {
	if findings := k.findings.Load(); findings != nil {
		return *findings
	}
	return nil
}

// Run works until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	k.loop.Run(ctx, k.reconcileOnChange)
	return nil
}

// reconcileOnChange reconciles after each change. Until the owner has chosen, it watches only for that.
func (k *Keeper) reconcileOnChange(ctx context.Context, client *kube.Client) {
	if k.cluster.Config.Candidate.ControlPlane.Kind != config.KindK3s {
		return
	}
	defer k.findings.Store(nil)
	// Each kubelet's report wakes the loop, which must not list anything for that.
	defer client.KeepView(ctx, func() bool { return true })()
	changed := make(chan struct{}, 1)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { client.WakeOnChange(ctx, namespacesPath, changed) })
	watchRest := sync.OnceFunc(func() {
		// Kubelets report every five minutes, so goneAfter needs no timer.
		wg.Go(func() { client.WakeOnChange(kube.WithView(ctx), nodesPath, changed) })
		for _, path := range []string{deploymentsPath, servicesPath} {
			wg.Go(func() { client.WakeOnChange(ctx, path, changed) })
		}
		wg.Go(func() { k.wakeOnCandidates(ctx, changed) })
		wg.Go(func() { k.followIngress(ctx, client) })
	})
	for wait.On(ctx, changed) {
		backoff := wait.Backoff{First: settleTime, Longest: time.Minute}
		for wait.For(ctx, backoff.Next()) {
			if !k.cluster.Pool.Searched() { // members would seem to have left
				continue
			}
			state, err := Read(ctx, client)
			if err == nil && state.Chosen {
				watchRest()
				err = state.reconcile(ctx, client, k.cluster.KnownMembers())
			}
			if kube.IsConflict(err) {
				continue
			}
			findings := state.findings(err)
			k.findings.Store(&findings)
			if err == nil {
				break
			}
		}
	}
}

// wakeOnCandidates leaves a wake-up at once, and whenever the live candidates or these tags of theirs have changed.
func (k *Keeper) wakeOnCandidates(ctx context.Context, changed chan<- struct{}, tags ...string) {
	members := k.cluster.Pool.Watch()
	defer k.cluster.Pool.Unwatch(members)
	alike := func(x, y gossip.Member) bool {
		return x.Node == y.Node && !slices.ContainsFunc(tags, func(tag string) bool { return x.Tags[tag] != y.Tags[tag] })
	}
	var before []gossip.Member
	for ok := true; ok; ok = wait.On(ctx, members) {
		now := k.liveCandidates()
		if !slices.EqualFunc(now, before, alike) {
			wait.Wake(changed)
		}
		before = now
	}
}

func (k *Keeper) liveCandidates() []gossip.Member {
	return slices.DeleteFunc(k.cluster.KnownMembers(), func(m gossip.Member) bool {
		return m.Status != gossip.Alive || m.Tags[cluster.TagCandidate] == ""
	})
}

func (s State) findings(err error) (findings []api.Finding) {
	add := func(result, what, do string) {
		findings = append(findings, api.Finding{Check: "ingress and DNS", Result: result, What: what, Do: do})
	}
	switch {
	case err != nil && (!s.Chosen || len(s.workloads) == 0):
		add(api.FindingUnknown, "cannot check where Traefik and CoreDNS run: "+err.Error(), "run `relevo doctor` again in a minute")
	case len(s.workloads) == 0:
	case err != nil:
		add(api.FindingWarning, "Traefik and CoreDNS do not follow the candidates: "+err.Error(), "remove that cause; relevo tries again every minute")
	case !s.Chosen && len(s.Exceptions()) < len(s.workloads):
		add(api.FindingOK, "they would answer sooner after a failover with a pod on every candidate: `sudo relevo deploy k3s` shows the cost, and asks", "")
	case s.On:
		for _, w := range s.workloads {
			if w.spreadReplicas() > 0 {
				add(api.FindingOK, fmt.Sprintf("%s is spread over %d candidates; pods that are ready: %d", w.title, w.spreadReplicas(), w.live.Status.ReadyReplicas), "")
			}
		}
		for _, sentence := range s.Exceptions() {
			add(api.FindingOK, sentence, "")
		}
	}
	return findings
}
