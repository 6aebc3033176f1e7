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

// followPods wakes a worker's guard whenever the pods of its record change, until ctx ends. A namespace may have the
// pods of a hundred records.
func (c *Controller) followPods(ctx context.Context, w *worker) {
	ctx = kube.WithView(ctx)
	changed := make(chan struct{}, 1)
	c.wg.Go(func() { c.Kube.WakeOnChange(ctx, "/api/v1/namespaces/"+c.namesOf(w.name).Namespace+"/pods", changed) })
	var last []kube.Pod
	for wait.On(ctx, changed) {
		pods, err := c.workloadOf(w.name).Pods(ctx, new(c.stateOf(w.name).record))
		if err != nil || !reflect.DeepEqual(pods, last) {
			wait.Wake(w.wakeGuard)
		}
		last = pods
		wait.For(ctx, time.Second/4) // Pods change in bursts.
	}
}

// IsPrimaryLabelled reports whether the primary's Node is known to have the data label, and no other.
func (t *Task) IsPrimaryLabelled(ctx context.Context) bool {
	key := t.controller.namesOf(t.Record.Name).NodeLabel
	nodes, err := t.Kube.NodeList(kube.WithView(ctx))
	primary, _ := NodeNamed(nodes, t.Record.Primary.Node)
	return err == nil && primary.Labels[key] == plan.Here &&
		!slices.ContainsFunc(nodes, func(n kube.Node) bool { return n.Name != primary.Name && n.Labels[key] != "" })
}
