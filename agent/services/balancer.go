package services

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/agent/services/kubesvc"
)

// rewriteAfter is the time before a Service gets the same addresses again. Another load balancer may have
// replaced them, and a race with it would wear out the card.
const rewriteAfter = time.Minute

// balance gives Services of the type LoadBalancer their addresses while this agent has the duty, until ctx ends.
func (a *Announcer) balance(ctx context.Context) error {
	t := time.NewTicker(2 * time.Second)
	defer t.Stop()
	for {
		if api, mine := a.balancerDuty(); !mine {
			a.noteBalancer(nil)
			a.cluster.Live.Await(ctx, func(c *config.Config) bool { return c.Kubernetes.LoadBalancer })
		} else if err := a.balanceAt(ctx, api, t.C); err != nil {
			a.noteBalancer([]string{err.Error()})
		}
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
	}
}

func (a *Announcer) balancerDuty() (config.KubernetesAPI, bool) {
	api, mine := a.KubernetesDuty()
	return api, mine && a.cluster.Live.Load().Kubernetes.LoadBalancer
}

// balanceAt does that at one API, until the duty or ctx ends.
func (a *Announcer) balanceAt(ctx context.Context, api config.KubernetesAPI, tick <-chan time.Time) error {
	c, err := kube.Open(api)
	if err != nil {
		return err
	}
	defer c.Close()
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w := kubesvc.NewWatcher(c, kubesvc.Settings{Mode: kubesvc.Balanced}, "", a.log)
	wg.Go(func() { w.Run(ctx) })
	written := map[string]assigned{}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
		}
		if now, mine := a.balancerDuty(); !mine || now != api {
			return nil
		}
		if trouble := w.Trouble(); trouble != "" {
			a.noteBalancer([]string{trouble})
		} else if view, synced := w.View(); synced {
			changes, problems := kubesvc.Balance(view, a.kubernetesPlace(), a.reservedPorts(api))
			a.noteBalancer(append(problems, assign(ctx, c, changes, written)...))
		}
	}
}

// assigned is what a Service was given lately.
type assigned struct {
	addrs []netip.Addr
	at    time.Time
}

func assign(ctx context.Context, c *kube.Client, changes []kubesvc.Assignment, written map[string]assigned) (problems []string) {
	maps.DeleteFunc(written, func(_ string, w assigned) bool { return time.Since(w.at) > rewriteAfter })
	for _, change := range changes {
		key := fmt.Sprintln(change.Namespace, change.Name, change.Created)
		if w, ok := written[key]; ok && slices.Equal(w.addrs, change.Addrs) {
			problems = append(problems, fmt.Sprintf("Service %s/%s: something else changes its address: switch off the other load balancer, or kubernetes.load_balancer", change.Namespace, change.Name))
		} else if err := kubesvc.Assign(ctx, c, change); err != nil {
			return append(problems, err.Error())
		} else {
			written[key] = assigned{change.Addrs, time.Now()}
		}
	}
	return problems
}

// reservedPorts lists the ports that no Service may take from the boards.
func (a *Announcer) reservedPorts(api config.KubernetesAPI) []int {
	const ssh, etcd, etcdPeers, page, kubelet = 22, 2379, 2380, 7443, 10250
	cfg := a.cluster.Config
	ports := []int{ssh, etcd, etcdPeers, page, kubelet, cfg.Gossip.Port, cfg.Peer.Port, config.PortOf(api.URL)}
	if c := cfg.Candidate; c != nil && c.VIP != nil {
		ports = append(ports, c.VIP.Port)
	}
	for _, listen := range []string{cfg.DNS.Listen, cfg.HTTP.Listen} {
		if at, err := netip.ParseAddrPort(listen); err == nil {
			ports = append(ports, int(at.Port()))
		}
	}
	return ports
}

// noteBalancer shows problems on all members.
func (a *Announcer) noteBalancer(texts []string) {
	var problems []catalog.Problem
	for _, t := range texts {
		problems = append(problems, catalog.Problem{Text: "load balancer: " + t, Balancer: true})
	}
	a.balancerProblems.Store(&problems)
}
