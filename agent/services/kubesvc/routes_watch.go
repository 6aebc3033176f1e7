package kubesvc

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// Two kinds of routes exist only where their CRDs do. Kubernetes keeps a small APIService for each version of each group,
// so one watch of those tells which to follow, without a poll and without the CRDs' large schemas.

const (
	maxRoutes = 5000 // of a kind
	// routesPatience is how long the Services wait for the first list of the routes, which a broken webhook may withhold.
	routesPatience = 20 * time.Second
)

// The groups that serve a kind, the preferred one first.
var (
	traefikGroups = []string{"traefik.io/v1alpha1", "traefik.containo.us/v1alpha1"}
	gatewayGroups = []string{"gateway.networking.k8s.io/v1", "gateway.networking.k8s.io/v1beta1"}
)

// routeStores holds the routes of a [Watcher].
type routeStores struct {
	groups        *store[apiGroup, string]
	groupsChanged [2]chan struct{} // for Traefik and for the Gateway API; each is buffered by one
	ingresses     *store[apiIngress, Route]
	ingressRoutes *store[apiIngressRoute, Route]
	httpRoutes    *store[apiHTTPRoute, Route]
	gateways      *store[apiGateway, Gateway]
	firstHTTP     chan struct{} // closed when the first HTTPRoute is wanted
}

// apiGroup is an APIService.
type apiGroup struct {
	kube.ObjectMeta `json:"metadata"`
}

func newRouteStores(w *Watcher) *routeStores {
	s := &routeStores{firstHTTP: make(chan struct{}), groupsChanged: [2]chan struct{}{make(chan struct{}, 1), make(chan struct{}, 1)}}
	groupsChanged := func() {
		for _, c := range s.groupsChanged {
			wait.Wake(c)
		}
		w.changed()
	}
	s.groups = newStore(maxRoutes, groupsChanged, func(o *apiGroup) (string, bool) {
		version, group, _ := strings.Cut(o.Name, ".")
		path := group + "/" + version
		return path, slices.Contains(traefikGroups, path) || slices.Contains(gatewayGroups, path)
	})
	s.ingresses = newRouteStore(w, convertIngress, func() {})
	s.ingressRoutes = newRouteStore(w, convertIngressRoute, func() {})
	s.httpRoutes = newRouteStore(w, convertHTTPRoute, sync.OnceFunc(func() { close(s.firstHTTP) }))
	s.gateways = newStore(maxRoutes, w.changed, convertGateway)
	return s
}

func newRouteStore[O kube.Object](w *Watcher, convert func(*O) Route, onWanted func()) *store[O, Route] {
	return newStore(maxRoutes, w.changed, func(o *O) (Route, bool) {
		r := convert(o)
		want := named(r.Namespace) && w.settings.wantedRoute(&r, readRouteWishes(&r))
		if want {
			w.wantEndpoints()
			onWanted()
		}
		return r, want
	})
}

// values returns the routes and the Gateways; synced is false until every list has come in once.
func (s *routeStores) values() (routes []Route, gateways []Gateway, synced bool) {
	ingresses, s1 := s.ingresses.values()
	ingressRoutes, s2 := s.ingressRoutes.values()
	httpRoutes, s3 := s.httpRoutes.values()
	gateways, s4 := s.gateways.values()
	if len(httpRoutes) > 0 && !s4 { // They would seem to have no Gateway.
		httpRoutes, s3 = nil, false
	}
	return slices.Concat(ingresses, ingressRoutes, httpRoutes), gateways, s1 && s2 && s3
}

func (s *routeStores) isFull() bool {
	return s.ingresses.isFull() || s.ingressRoutes.isFull() || s.httpRoutes.isFull()
}

// followRoutes keeps the stores up to date until ctx ends.
func (w *Watcher) followRoutes(ctx context.Context) {
	s := w.routes
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { followOptional(ctx, w, "networking.k8s.io/v1", "ingresses", w.selector, s.ingresses) })
	wg.Go(func() { followOptional(ctx, w, "apiregistration.k8s.io/v1", "apiservices", "", s.groups) })
	wg.Go(func() {
		s.whileServed(ctx, traefikGroups, s.groupsChanged[0], func(ctx context.Context, group string) {
			followOptional(ctx, w, group, "ingressroutes", w.selector, s.ingressRoutes)
		})
	})
	wg.Go(func() {
		s.whileServed(ctx, gatewayGroups, s.groupsChanged[1], func(ctx context.Context, group string) {
			var both sync.WaitGroup
			both.Go(func() { followOptional(ctx, w, group, "httproutes", w.selector, s.httpRoutes) })
			if wait.On(ctx, s.firstHTTP) {
				followOptional(ctx, w, group, "gateways", "", s.gateways)
			}
			both.Wait()
		})
	})
	if wait.For(ctx, routesPatience) {
		w.impatient.Store(true)
		w.changed()
	}
}

// whileServed runs follow with the first of groups that the API serves, or with "", and starts it again when that changes.
func (s *routeStores) whileServed(ctx context.Context, groups []string, changed <-chan struct{}, follow func(ctx context.Context, group string)) {
	served := func() string {
		have, _ := s.groups.values()
		if i := slices.IndexFunc(groups, func(g string) bool { return slices.Contains(have, g) }); i >= 0 {
			return groups[i]
		}
		return ""
	}
	if !wait.On(ctx, changed) { // the first list
		return
	}
	for ctx.Err() == nil {
		group := served()
		following, stop := context.WithCancel(ctx)
		var wg sync.WaitGroup
		wg.Go(func() { follow(following, group) })
		for served() == group && wait.On(ctx, changed) {
		}
		stop()
		wg.Wait()
	}
}

// followOptional mirrors a resource until ctx ends. One that does not exist, or that relevo may not read, counts as
// empty, so that the Services are announced all the same. It is then tried again ever more rarely.
func followOptional[O kube.Object](ctx context.Context, w *Watcher, group, resource, selector string, s kube.Store[O]) {
	defer w.note(resource, nil)
	if group == "" {
		s.Replace(nil)
		return
	}
	backoff := wait.Backoff{First: 250 * time.Millisecond, Longest: time.Minute}
	for listed := false; ; {
		began := time.Now()
		attempt, stop := context.WithCancel(ctx)
		report := func(err error) {
			missing, denied := kube.IsNotFound(err), kube.IsForbidden(err)
			if missing || denied && !listed {
				s.Replace(nil)
			}
			if missing || denied {
				stop()
			}
			if listed = listed || err == nil; missing { // Its group has other CRDs, and this one may follow.
				err = nil
			}
			w.note(resource, err)
		}
		kube.Mirror[O]{Client: w.c, Path: "/apis/" + group + "/" + resource, Selector: selector, Store: s, Report: report}.Run(attempt)
		stop()
		if time.Since(began) > backoff.Longest {
			backoff.Reset()
		}
		if !wait.For(ctx, backoff.Next()) {
			return
		}
	}
}
