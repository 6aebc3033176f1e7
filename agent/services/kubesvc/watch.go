package kubesvc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// Watcher follows the Services and routes of a cluster, the endpoints and the Nodes. It keeps what it
// knows while the API server is away; the next list corrects that in one step.
type Watcher struct {
	c             *kube.Client
	settings      Settings
	selector      string
	log           *slog.Logger
	changes       chan struct{} // buffered by one
	first         chan struct{} // closed when the first Service or route is wanted
	wantEndpoints func()        // closes first
	impatient     atomic.Bool   // the view no longer waits for the routes

	services *store[kube.APIService, Service]
	slices   *store[kube.APISlice, Endpoints]
	nodes    *store[kube.APINode, Node]
	routes   *routeStores // nil in the mode Balanced

	mu       sync.Mutex
	troubles map[string]error // by resource
}

// NewWatcher returns a watcher that does nothing until [Watcher.Run]. selector is a label
// selector for Services and routes, "" = all. The API server applies it, so no others are sent.
func NewWatcher(c *kube.Client, s Settings, selector string, log *slog.Logger) *Watcher {
	w := &Watcher{c: c, settings: s, selector: selector, log: log, changes: make(chan struct{}, 1), first: make(chan struct{}), troubles: map[string]error{}}
	w.wantEndpoints = sync.OnceFunc(func() { close(w.first) })
	if s.Mode != Balanced {
		w.routes = newRouteStores(w)
	}
	w.services = newStore(maxServices, w.changed, func(o *kube.APIService) (Service, bool) {
		sv, valid := convertService(o)
		if valid && s.Wanted(&sv) {
			w.wantEndpoints()
			return sv, true
		}
		return sv, false
	})
	w.slices = newStore(maxSlices, w.changed, convertSlice)
	w.nodes = newStore(maxNodes, w.changed, convertNode)
	return w
}

func (w *Watcher) changed() {
	wait.Wake(w.changes)
}

// Changes signals that View or Trouble may have changed.
func (w *Watcher) Changes() <-chan struct{} { return w.changes }

// View returns what the API said last; synced is false until every list has come in once.
func (w *Watcher) View() (v View, synced bool) {
	var s1, s2, s3 bool
	v.Services, s1 = w.services.values()
	v.Endpoints, s2 = w.slices.values()
	v.Nodes, s3 = w.nodes.values()
	if w.routes != nil {
		complete := w.routes.fill(&v)
		s1 = s1 && (complete || w.impatient.Load())
	}
	select {
	case <-w.first:
		return v, s1 && s2 && s3
	default:
		return v, s1
	}
}

// Trouble returns why the view is old or incomplete, "" if it is neither.
func (w *Watcher) Trouble() string {
	w.mu.Lock()
	err := errors.Join(w.troubles["services"], w.troubles["endpointslices"], w.troubles["nodes"])
	for _, resource := range slices.Sorted(maps.Keys(w.troubles)) {
		err = cmp.Or(err, w.troubles[resource]) // one is enough: they mostly have the same cause
	}
	w.mu.Unlock()
	if err != nil {
		return err.Error()
	}
	const more = "the cluster has more than %d %s: the rest is ignored"
	switch {
	case w.services.isFull():
		return fmt.Sprintf(more, maxServices, "Services")
	case w.slices.isFull():
		return fmt.Sprintf(more, maxSlices, "EndpointSlices")
	case w.nodes.isFull():
		return fmt.Sprintf(more, maxNodes, "Nodes")
	case w.routes != nil && w.routes.isFull():
		return fmt.Sprintf(more, maxRoutes, "routes, Gateways or Services of one kind")
	}
	return ""
}

// note remembers how the last request for a resource went, and logs when that changes.
func (w *Watcher) note(resource string, err error) {
	if err != nil {
		err = explainFollow(resource, err)
	}
	w.mu.Lock()
	was := w.troubles[resource]
	w.troubles[resource] = err
	w.mu.Unlock()
	switch {
	case err != nil && was == nil:
		w.log.Warn("cannot follow objects of Kubernetes: what is known stays announced", "resource", resource, "err", err)
	case err == nil && was != nil:
		w.log.Info("follow objects of Kubernetes again", "resource", resource)
	default:
		return
	}
	w.changed()
}

// explainFollow adds to an error what a person can do.
func explainFollow(resource string, err error) error {
	switch {
	case kube.IsUnauthorized(err):
		return fmt.Errorf("follow %s: the API does not accept the credentials: is the token expired? (`relevo kubernetes token` makes one): %w", resource, err)
	case kube.IsForbidden(err):
		return fmt.Errorf("follow %s: not allowed: apply `relevo kubernetes rbac` and use its token: %w", resource, err)
	}
	return fmt.Errorf("follow %s: %w", resource, err)
}

// Run follows Services and routes until ctx ends, and the endpoints and the Nodes as soon as one
// is wanted.
func (w *Watcher) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { runMirror(ctx, w, kube.CoreV1, "services", w.selector, w.services) })
	if w.routes != nil {
		wg.Go(func() { w.followRoutes(ctx) })
	}
	select {
	case <-w.first:
		wg.Go(func() { runMirror(ctx, w, kube.DiscoveryV1, "endpointslices", serviceLabel, w.slices) })
		wg.Go(func() { runMirror(ctx, w, kube.CoreV1, "nodes", "", w.nodes) })
	case <-ctx.Done():
	}
	wg.Wait()
	return nil
}

// runMirror keeps a store up to date until ctx ends.
func runMirror[O kube.Object](ctx context.Context, w *Watcher, group, resource, selector string, s kube.Store[O]) {
	mirror := kube.Mirror[O]{
		Client:   w.c,
		Path:     group + "/" + resource,
		Selector: selector,
		Store:    s,
		Report:   func(err error) { w.note(resource, err) },
	}
	mirror.Run(ctx)
}
