package kubesvc

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Kubernetes has no reference from a route to the Service of its controller. A Traefik whose arguments are known is
// followed exactly. Any other controller is found by the addresses that it reports, and by the name of its Service:
// with k3s's ServiceLB all Services have the same addresses, and differ only in their ports.

// controllers holds what may serve a route.
type controllers struct {
	services []Service // the oldest first
	traefiks []Traefik // by name
	classes  []string  // Traefik's IngressClasses
}

func (t *translation) findControllers(v View) {
	t.controllers = controllers{oldestFirst(v.AllServices), slices.Clone(v.Traefiks), v.TraefikClasses}
	slices.SortFunc(t.traefiks, func(a, b Traefik) int { return cmp.Compare(a.title(), b.title()) })
}

// entrance is where the LAN reaches a page.
type entrance struct {
	location
	found, tls bool
	why        string // it was not found, or a remark
}

func usualPort(tls bool) int {
	if tls {
		return 443
	}
	return 80
}

// outerPort returns the port at which a door is expected while nothing more is known.
func (d door) outerPort() int {
	inTraefiksPod := d.byTraefik && (d.port == 8000 || d.port == 8443) // as its chart has them
	if d.gateway == nil || inTraefiksPod {
		return usualPort(d.TLS)
	}
	return d.port
}

// reported returns the addresses at which the controller says that it serves a route.
func (d door) reported(r *Route) []netip.Addr {
	if d.gateway != nil {
		return d.gateway.Addrs
	}
	return r.Addrs
}

// locateDoor finds where a route is served. The target of external-dns comes first only if it is meant for a name in
// .local, since the route has no other.
func (t *translation) locateDoor(r *Route, w wishes, d door) entrance {
	at := t.atController(r, d)
	inDNS := slices.ContainsFunc(r.Pages, func(p Page) bool { return p.Host != "" && !inLocal(p.Host) })
	targets := t.order(t.onLAN(w.targets))
	if len(targets) == 0 || at.found && inDNS || !at.found && t.isDeclinedAt(targets[0], r, d) {
		return at
	}
	return entrance{location: location{addrs: targets, port: d.outerPort()}, found: true, tls: d.TLS}
}

// isDeclinedAt reports whether an address leads to a known Traefik, for a route that none serves.
func (t *translation) isDeclinedAt(addr netip.Addr, r *Route, d door) bool {
	return slices.ContainsFunc(t.services, func(sv Service) bool {
		if !t.declines(&sv, r) {
			return false
		}
		at := t.atService(&sv, sv.portNumbered(d.outerPort()), d.TLS)
		return at.found && at.port == d.outerPort() && slices.Contains(at.addrs, addr)
	})
}

func (t *translation) atController(r *Route, d door) entrance {
	takers := t.traefiksOf(r, d)
	for _, x := range takers {
		if at := t.atTraefik(x, r, d); at.found {
			return at
		}
	}
	if len(takers) > 0 {
		if at := t.atReported(r, d); at.found && len(t.servicesOf(takers[0])) == 0 { // Something outside the cluster leads to it.
			return at
		}
		return entrance{why: takers[0].title() + " takes it, but the LAN reaches none of its entry points for it: check those, and the Service of Traefik"}
	}
	named, why := t.namedServices(r, d)
	for _, sv := range named {
		if at := t.atService(sv, portFor(sv, r, d), d.TLS); at.found {
			if len(d.reported(r)) == 0 {
				at.why = "no controller reports it, so it goes by the name of the Service " + sv.key()
			}
			return at
		}
	}
	at := t.atReported(r, d)
	if !at.found {
		at.why = cmp.Or(at.why, why)
	}
	return at
}

// traefiksOf returns the Traefiks that take a route. One without a class may take another's routes, too, and so comes later.
func (t *translation) traefiksOf(r *Route, d door) (takers []*Traefik) {
	class := r.Class
	if d.gateway != nil {
		class = d.gateway.Class
	}
	ranks := map[*Traefik]int{}
	for i := range t.traefiks {
		x := &t.traefiks[i]
		if !x.takes(r, d, t.classes) {
			continue
		}
		takers = append(takers, x)
		hasAddress := slices.ContainsFunc(t.servicesOf(x), func(sv *Service) bool { return sv.hasAny(d.reported(r)) })
		signs := []bool{x.Providers[providerOf(r)].Class == class, x.Name == class, hasAddress, true}
		ranks[x] = slices.Index(signs, true)
	}
	slices.SortStableFunc(takers, func(a, b *Traefik) int { return cmp.Compare(ranks[a], ranks[b]) })
	return takers
}

func (t *translation) servicesOf(x *Traefik) (services []*Service) {
	for i := range t.services {
		if x.isBehind(&t.services[i]) {
			services = append(services, &t.services[i])
		}
	}
	return services
}

// atTraefik returns the best entrance to a route that a Traefik takes: with the scheme that the route asks for, and
// at its usual port.
func (t *translation) atTraefik(x *Traefik, r *Route, d door) entrance {
	var all []entrance
	services := t.servicesOf(x)
	for _, e := range x.entriesOf(r, d) {
		tls := r.Router.TLS || e.TLS && !r.isStream() || d.gateway != nil && d.TLS
		var nodes []string
		for _, sv := range services {
			for i, p := range sv.Ports {
				if p.Protocol == "TCP" && (p.Target == strconv.Itoa(e.Port) || p.Target == e.PortName) {
					all = append(all, t.atService(sv, i, tls))
				}
			}
			for _, endpoints := range t.endpoints[sv.key()] {
				nodes = append(nodes, endpoints.Nodes...)
			}
		}
		// A host port is like a node port that answers only on the Nodes with a pod.
		at, found := t.locate(&Service{Local: !x.OnEveryNode}, ServicePort{NodePort: e.HostPort}, wishes{}, nodes)
		all = append(all, entrance{location: at, found: found, tls: tls})
	}
	if len(all) == 0 {
		return entrance{}
	}
	rank := func(at entrance) int {
		usual := at.port == usualPort(at.tls)
		asked := at.tls == d.TLS
		plainPort := at.port == usualPort(!at.tls) // A route with TLS is served on port 80, too.
		return slices.Index([]bool{at.found && asked && usual, at.found && asked && !plainPort, at.found && usual, at.found, true}, true)
	}
	return slices.MinFunc(all, func(a, b entrance) int { return cmp.Compare(rank(a), rank(b)) })
}

// atService returns the entrance through the port of a Service with that index, which may be -1.
func (t *translation) atService(sv *Service, port int, tls bool) entrance {
	if port < 0 {
		return entrance{}
	}
	nodes, _ := t.ready(sv, sv.Ports[port])
	at, found := t.locate(sv, sv.Ports[port], wishes{}, nodes)
	return entrance{location: at, found: found, tls: tls}
}

func (sv *Service) hasAny(addrs []netip.Addr) bool {
	return slices.ContainsFunc(slices.Concat(sv.LoadBalancer, sv.ExternalIPs), func(a netip.Addr) bool { return slices.Contains(addrs, a) })
}

// portNumbered returns the index of a TCP port, or -1.
func (sv *Service) portNumbered(number int) int {
	return slices.IndexFunc(sv.Ports, func(p ServicePort) bool { return p.Port == number && p.Protocol == "TCP" })
}

// declines reports whether a Service leads to a Traefik whose arguments are known. Had that one taken the route, it would have been found.
func (t *translation) declines(sv *Service, r *Route) bool {
	return slices.ContainsFunc(t.traefiks, func(x Traefik) bool {
		_, asNginx := x.Providers[providerNginx]
		return x.isBehind(sv) && !(asNginx && r.Kind == kindIngress)
	})
}

// namedServices returns the Services of the one controller whose name fits a route, and why the route may have none.
func (t *translation) namedServices(r *Route, d door) (named []*Service, why string) {
	words := []string{"traefik", "ingress", "gateway", "envoy"}
	hint := r.Class
	switch {
	case d.byTraefik:
		words, hint = words[:1], d.gateway.Class
	case d.gateway != nil:
		words, hint = append(words, d.gateway.Class), d.gateway.Name
	case r.isTraefiks():
		words, hint = words[:1], cmp.Or(r.Class, traefikClass)
	}
	reported := d.reported(r)
	for i := range t.services {
		sv := &t.services[i]
		isExposed := sv.Type == "LoadBalancer" || sv.Type == "NodePort" || len(sv.ExternalIPs) > 0
		isNamed := strings.Contains(sv.Name, hint) && slices.ContainsFunc(words, func(word string) bool { return strings.Contains(sv.Name, word) })
		agrees := len(reported) == 0 || sv.hasAny(reported) || len(sv.LoadBalancer) == 0 && t.isNode(reported[0])
		if isExposed && isNamed && agrees && !t.declines(sv, r) {
			named = append(named, sv)
		}
	}
	samePods := func(a, b *Service) bool {
		return a == b || a.Namespace == b.Namespace && len(a.Selector) > 0 && maps.Equal(a.Selector, b.Selector)
	}
	if i := slices.IndexFunc(named, func(sv *Service) bool { return sv.Name == hint }); i >= 0 {
		exact := named[i]
		named = slices.DeleteFunc(named, func(sv *Service) bool { return sv.Name != hint && !samePods(sv, exact) })
	}
	named = slices.DeleteFunc(named, func(sv *Service) bool { return portFor(sv, r, d) < 0 })
	if i := slices.IndexFunc(named, func(sv *Service) bool { return !samePods(sv, named[0]) }); i >= 0 {
		return nil, "either of the Services " + named[0].key() + " and " + named[i].key() + " may serve it: " + targetAdvice
	}
	return named, t.whyUnserved(r, d)
}

const targetAdvice = "give its address in the annotation " + externalNew + "target"

func (t *translation) whyUnserved(r *Route, d door) string {
	what := "a route without a class"
	switch {
	case d.gateway != nil:
		return "the " + d.gateway.title() + " has no address: check its Service, or " + targetAdvice
	case r.Class != "":
		what = "the class " + r.Class
	}
	if r.Router.Group == formerTraefikGroup {
		what += " in traefik.containo.us, which ended with Traefik 2"
	}
	isRead := slices.ContainsFunc(t.traefiks, func(x Traefik) bool { _, reads := x.Providers[providerOf(r)]; return reads })
	advice := "check its class, namespace and labels, or " + targetAdvice
	switch {
	case len(t.traefiks) == 0:
	case !isRead:
		advice = "start Traefik with --providers." + providerOf(r) + "; for another controller, " + targetAdvice
	case r.Router.ByClassObject && !slices.Contains(t.classes, r.Class):
		advice = "Traefik has no such IngressClass, see `kubectl get ingressclass`; for another controller, " + targetAdvice
	}
	return "no controller was found for " + what + ": " + advice
}

// portFor returns the index of the port of a controller's Service that serves a door, or -1.
func portFor(sv *Service, r *Route, d door) int {
	named := func(names ...string) int {
		return slices.IndexFunc(sv.Ports, func(p ServicePort) bool { return p.Protocol == "TCP" && slices.Contains(names, p.Name) })
	}
	var choices []int
	switch {
	case d.byTraefik:
		choices = append(choices, slices.IndexFunc(sv.Ports, func(p ServicePort) bool { return p.Protocol == "TCP" && p.Target == strconv.Itoa(d.port) }))
		fallthrough
	case d.gateway != nil:
		choices = append(choices, sv.portNumbered(d.outerPort()))
	case d.TLS && (len(r.Router.EntryPoints) == 0 || slices.Contains(r.Router.EntryPoints, "websecure")):
		choices = []int{named("websecure", "https"), sv.portNumbered(d.outerPort())}
	case len(r.Router.EntryPoints) == 0 || slices.Contains(r.Router.EntryPoints, "web"):
		choices = []int{named("web", "http"), sv.portNumbered(d.outerPort())}
	default: // Traefik's chart names each port after its entry point.
		choices = []int{named(r.Router.EntryPoints...)}
	}
	if i := slices.IndexFunc(choices, func(port int) bool { return port >= 0 }); i >= 0 {
		return choices[i]
	}
	return -1
}

// atReported takes a controller at its word, unless its addresses lead elsewhere.
func (t *translation) atReported(r *Route, d door) entrance {
	reported := d.reported(r)
	if len(reported) == 0 {
		return entrance{}
	}
	for i := range t.services {
		sv := &t.services[i]
		port := sv.portNumbered(d.outerPort())
		switch {
		case slices.Contains(reported, sv.ClusterIP):
			return entrance{why: "its controller reports " + sv.ClusterIP.String() + ", which only pods reach: give the Service " + sv.key() + " the type LoadBalancer"}
		case port < 0 || !sv.hasAny(reported):
		case t.declines(sv, r): // A status stays when its controller gives the route up.
			return entrance{}
		default:
			return t.atService(sv, port, d.TLS)
		}
	}
	addrs := t.order(t.onLAN(t.withVIP(reported)))
	if len(addrs) == 0 {
		return entrance{why: "its controller reports " + reported[0].String() + ", which is not on the LAN: " + targetAdvice}
	}
	return entrance{location: location{addrs: addrs, port: d.outerPort()}, found: true, tls: d.TLS}
}
