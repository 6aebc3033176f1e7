package storage

import (
	"context"
	"reflect"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// The master's client keeps a view of Kubernetes. Lists, forecasts and routine checks read that; see [kube.WithView].
// A decision or step that moves or deletes data asks the API server.

// WithLastView is [kube.WithLastView] with the cluster's time.
func WithLastView(ctx context.Context, hosts Hosts) (_ context.Context, asOf func() time.Time) {
	ctx, local := kube.WithLastView(ctx)
	return ctx, func() time.Time {
		if at := local(); !at.IsZero() {
			return hosts.Now().Add(-time.Since(at)).UTC()
		}
		return time.Time{}
	}
}

// hasRecords reports whether this host is the master of any record.
func (s *Service) hasRecords() bool {
	c := s.controller.Load()
	if c == nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.workers) > 0
}

// Nodes returns the Nodes for a status, if this host keeps a view of them in any case.
func (s *Service) Nodes(ctx context.Context) (all []kube.Node, ok bool) {
	c := s.controller.Load()
	if c == nil || !s.hasRecords() {
		return nil, false
	}
	all, err := c.Kube.NodeList(kube.WithView(ctx))
	return all, err == nil
}

// podWatch tells a guard when the pods of its record change. A namespace may have the pods of a hundred records.
type podWatch struct {
	controller *Controller
	name       string
	changed    chan struct{} // a pod of the namespace
	last       []kube.Pod
}

// watchPods returns a podWatch that works until ctx ends.
func (c *Controller) watchPods(ctx context.Context, name string) *podWatch {
	p := &podWatch{controller: c, name: name, changed: make(chan struct{}, 1)}
	path := "/api/v1/namespaces/" + c.namesOf(name).Namespace + "/pods"
	c.wg.Go(func() { c.Kube.WakeOnChange(kube.WithView(ctx), path, p.changed) })
	return p
}

// sleep returns when a pause has passed, wake delivers, the pods have changed, or ctx has ended.
func (p *podWatch) sleep(ctx context.Context, pause time.Duration, wake <-chan struct{}) {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	for wait.For(ctx, time.Second/4) { // Pods change in bursts.
		select {
		case <-p.changed:
			if !p.hasNews(ctx) {
				continue
			}
		case <-timer.C:
		case <-wake:
		case <-ctx.Done():
		}
		return
	}
}

// hasNews reports whether the pods may differ from those at its last call.
func (p *podWatch) hasNews(ctx context.Context) bool {
	record := p.controller.stateOf(p.name).record
	pods, err := p.controller.workloadOf(p.name).Pods(kube.WithView(ctx), &record)
	same := reflect.DeepEqual(pods, p.last)
	p.last = pods
	return err != nil || !same
}

// IsPrimaryLabelled reports whether the primary's Node is known to have the data label, and no other.
func (t *Task) IsPrimaryLabelled(ctx context.Context) bool {
	key := t.controller.namesOf(t.Record.Name).NodeLabel
	nodes, err := t.Kube.NodeList(kube.WithView(ctx))
	primary, _ := NodeNamed(nodes, t.Record.Primary.Node)
	return err == nil && primary.Labels[key] == plan.Here &&
		!slices.ContainsFunc(nodes, func(n kube.Node) bool { return n.Name != primary.Name && n.Labels[key] != "" })
}
