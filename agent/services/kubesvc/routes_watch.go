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

// Most kinds of routes exist only where their CRDs do. Kubernetes keeps a small APIService for each version of each group,
// so one watch of those tells which to follow, without a poll and without the CRDs' large schemas.

const (
	maxRoutes = 5000 // of a kind
	// routesPatience is how long the Services wait for the first list of the routes, which a broken webhook may withhold.
	routesPatience = 20 * time.Second
)

// gatewayGroups has the preferred one first.
var gatewayGroups = []string{"gateway.networking.k8s.io/v1", "gateway.networking.k8s.io/v1beta1"}

// feed brings the objects of one resource into a store.
type feed struct {
	resource string
	groups   []string // that may serve it, the preferred one first
	builtIn  bool     // Kubernetes itself serves its one group
	selected bool     // the administrator's selector applies
	// private is a resource that relevo's own ServiceAccount may not read, so a refusal is no trouble.
	private bool
	needed  *need // nil = always

	groupsChanged chan struct{} // buffered by one
	follow        func(ctx context.Context, group string)
	store         interface {
		isSynced() bool
		isFull() bool
	}
}

// need holds a feed back until a route has a use for it.
type need struct {
	arisen chan struct{}
	arise  func()
}

func newNeed() *need {
	arisen := make(chan struct{})
	return &need{arisen, sync.OnceFunc(func() { close(arisen) })}
}

// isAwaited reports whether a feed is needed, and has not been listed yet.
func (f *feed) isAwaited() bool {
	if f.needed != nil {
		select {
		case <-f.needed.arisen:
		default:
			return false
		}
	}
	return !f.store.isSynced()
}

// routeStores holds the routes of a [Watcher], and what serves them.
type routeStores struct {
	w       *Watcher
	feeds   []*feed
	groups  *store[apiGroup, string]
	fillers []func(*View)

	controllers, gateways, listenerSets *need
}

// apiGroup is an APIService.
type apiGroup struct {
	kube.ObjectMeta `json:"metadata"`
}

type apiIngressClass struct {
	kube.ObjectMeta `json:"metadata"`
	Spec            struct{ Controller string }
}

func newRouteStores(w *Watcher) *routeStores {
	s := &routeStores{w: w, controllers: newNeed(), gateways: newNeed(), listenerSets: newNeed()}
	const networking = "networking.k8s.io/v1"
	addRoutes(s, feed{resource: "ingresses", groups: []string{networking}, builtIn: true}, convertIngress)
	for _, group := range []string{traefikGroup, formerTraefikGroup} {
		for _, kind := range []string{kindIngressRoute, kindIngressRouteTCP} {
			addRoutes(s, feed{resource: plural(kind), groups: []string{group}}, func(o *apiIngressRoute) Route { return convertIngressRoute(kind, group, o) })
		}
	}
	for _, kind := range []string{kindHTTPRoute, kindGRPCRoute, kindTLSRoute} {
		addRoutes(s, feed{resource: plural(kind), groups: gatewayGroups}, func(o *apiGatewayRoute) Route { return convertGatewayRoute(kind, o) })
	}
	for kind, needed := range map[string]*need{kindGateway: s.gateways, kindListenerSet: s.listenerSets} {
		addFeed(s, feed{resource: plural(kind), groups: gatewayGroups, needed: needed}, func(v *View) *[]Gateway { return &v.Gateways },
			func(o *apiGateway) (Gateway, bool) { return convertGateway(kind, o), true })
	}

	// The selector may leave the Service of a controller out, so these have a watch of their own.
	addFeed(s, feed{resource: "services", groups: []string{"v1"}, builtIn: true, needed: s.controllers}, func(v *View) *[]Service { return &v.AllServices },
		func(o *kube.APIService) (Service, bool) {
			sv, valid := convertService(o)
			sv.Annotations = nil
			return sv, valid
		})
	for _, resource := range []string{"deployments", "daemonsets"} {
		addFeed(s, feed{resource: resource, groups: []string{"apps/v1"}, builtIn: true, private: true, needed: s.controllers},
			func(v *View) *[]Traefik { return &v.Traefiks }, convertTraefik)
	}
	addFeed(s, feed{resource: "ingressclasses", groups: []string{networking}, builtIn: true, private: true, needed: s.controllers},
		func(v *View) *[]string { return &v.TraefikClasses },
		func(o *apiIngressClass) (string, bool) {
			return o.Name, o.Spec.Controller == "traefik.io/ingress-controller"
		})

	s.groups = newStore(maxRoutes, s.onGroups, func(o *apiGroup) (string, bool) {
		version, group, _ := strings.Cut(o.Name, ".")
		path := group + "/" + version
		return path, slices.ContainsFunc(s.feeds, func(f *feed) bool { return !f.builtIn && slices.Contains(f.groups, path) })
	})
	return s
}

func plural(kind string) string { return strings.ToLower(kind) + "s" }

func (s *routeStores) onGroups() {
	for _, f := range s.feeds {
		wait.Wake(f.groupsChanged)
	}
	s.w.changed()
}

// addFeed adds a feed whose values go into one list of the view.
func addFeed[O kube.Object, T any](s *routeStores, f feed, list func(*View) *[]T, convert func(*O) (T, bool)) {
	kept := newStore(maxRoutes, s.w.changed, convert)
	f.store = kept
	f.groupsChanged = make(chan struct{}, 1)
	f.follow = func(ctx context.Context, group string) { followOptional(ctx, s.w, &f, group, kept) }
	s.feeds = append(s.feeds, &f)
	s.fillers = append(s.fillers, func(v *View) {
		values, _ := kept.values()
		*list(v) = append(*list(v), values...)
	})
}

func addRoutes[O kube.Object](s *routeStores, f feed, convert func(*O) Route) {
	f.selected = true
	addFeed(s, f, func(v *View) *[]Route { return &v.Routes }, func(o *O) (Route, bool) {
		r := convert(o)
		if !named(r.Namespace) || !s.w.settings.wantedRoute(&r, readRouteWishes(&r)) {
			r.Pages = nil
			return r, r.Kind == kindIngressRoute && named(r.Namespace) // It may be the parent of another.
		}
		s.w.wantEndpoints()
		s.controllers.arise()
		for _, parent := range r.Parents {
			s.gateways.arise()
			if parent.Kind == kindListenerSet {
				s.listenerSets.arise()
			}
		}
		return r, true
	})
}

// fill adds the routes to a view, and reports whether every list that they need has come in once.
func (s *routeStores) fill(v *View) (complete bool) {
	// A list that comes in while the view is read would seem complete afterwards. A route that does so may add a need.
	awaited := func() (some, controllers bool) {
		for _, f := range s.feeds {
			if f.isAwaited() {
				some, controllers = true, controllers || f.needed == s.controllers
			}
		}
		return some, controllers
	}
	someBefore, controllersBefore := awaited()
	for _, fill := range s.fillers {
		fill(v)
	}
	some, controllers := awaited()
	if controllers || controllersBefore { // They would get a wrong address for a moment.
		v.Routes = nil
	}
	return !some && !someBefore
}

func (s *routeStores) isFull() bool {
	return slices.ContainsFunc(s.feeds, func(f *feed) bool { return f.store.isFull() })
}

// followRoutes keeps the stores up to date until ctx ends.
func (w *Watcher) followRoutes(ctx context.Context) {
	s := w.routes
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { followOptional(ctx, w, &feed{resource: "apiservices"}, "apiregistration.k8s.io/v1", s.groups) })
	for _, f := range s.feeds {
		wg.Go(func() {
			switch {
			case f.needed != nil && !wait.On(ctx, f.needed.arisen):
			case f.builtIn:
				f.follow(ctx, f.groups[0])
			default:
				s.whileServed(ctx, f)
			}
		})
	}
	if wait.For(ctx, routesPatience) {
		w.impatient.Store(true)
		w.changed()
	}
}

// whileServed follows a feed in the first of its groups that the API serves, or in "", and starts again when that changes.
func (s *routeStores) whileServed(ctx context.Context, f *feed) {
	served := func() string {
		have, _ := s.groups.values()
		if i := slices.IndexFunc(f.groups, func(g string) bool { return slices.Contains(have, g) }); i >= 0 {
			return f.groups[i]
		}
		return ""
	}
	if !wait.On(ctx, f.groupsChanged) { // the first list
		return
	}
	for ctx.Err() == nil {
		group := served()
		following, stop := context.WithCancel(ctx)
		var wg sync.WaitGroup
		wg.Go(func() { f.follow(following, group) })
		for served() == group && wait.On(ctx, f.groupsChanged) {
		}
		stop()
		wg.Wait()
	}
}

// followOptional mirrors a resource until ctx ends. One that does not exist, or that relevo may not read, counts as
// empty, so that the Services are announced all the same. It is then tried again ever more rarely.
func followOptional[O kube.Object](ctx context.Context, w *Watcher, f *feed, group string, s kube.Store[O]) {
	if group == "" {
		s.Replace(nil)
		return
	}
	name := f.resource + " of " + group
	defer w.note(name, nil)
	mirror := kube.Mirror[O]{Client: w.c, Path: "/apis/" + group + "/" + f.resource, Store: s}
	if group == "v1" {
		mirror.Path = kube.CoreV1 + "/" + f.resource
	}
	if f.selected {
		mirror.Selector = w.selector
	}
	backoff := wait.Backoff{First: 250 * time.Millisecond}
	for listed := false; ; {
		began := time.Now()
		attempt, stop := context.WithCancel(ctx)
		backoff.Longest = time.Minute
		mirror.Report = func(err error) {
			missing, denied := kube.IsNotFound(err), kube.IsForbidden(err)
			if missing || denied && !listed {
				s.Replace(nil)
			}
			if missing || denied {
				stop()
			}
			// That may last for ever, as in an older Gateway API. It is tried no more often than a watch is renewed.
			if listed = listed || err == nil; missing || denied && f.private {
				err, backoff.Longest = nil, 10*time.Minute
			}
			w.note(name, err)
		}
		mirror.Run(attempt)
		stop()
		if time.Since(began) > time.Minute {
			backoff.Reset()
		}
		if !wait.For(ctx, backoff.Next()) {
			return
		}
	}
}
