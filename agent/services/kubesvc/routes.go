package kubesvc

import (
	"cmp"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/avahi"
)

// A route is announced for as long as a controller on the LAN serves it, whatever its own endpoints do: the controller
// answers for it in any case.

// The kinds of routes.
const (
	kindIngress         = "Ingress"
	kindIngressRoute    = "IngressRoute"
	kindIngressRouteTCP = "IngressRouteTCP"
	kindHTTPRoute       = "HTTPRoute"
	kindGRPCRoute       = "GRPCRoute"
	kindTLSRoute        = "TLSRoute"
)

// Route holds what is kept of an Ingress, or of a route of Traefik or the Gateway API.
type Route struct {
	Kind, Namespace, Name string
	Created               time.Time
	Class                 string       // of its controller; "" = the default one
	Pages                 []Page       // one without a host takes all, or those of its Gateway's listeners
	Addrs                 []netip.Addr // that the controller of an Ingress has reported
	Parents               []Parent     // that have accepted a route of the Gateway API
	Router                Router
	Rejected              string // why no controller serves it
	Annotations, Labels   map[string]string
}

func (r *Route) title() string { return r.Kind + " " + r.Namespace + "/" + r.Name }

func (r *Route) isTraefiks() bool { return r.Kind == kindIngressRoute || r.Kind == kindIngressRouteTCP }

// isStream reports whether a route passes connections on, whatever they carry.
func (r *Route) isStream() bool { return r.Kind == kindIngressRouteTCP || r.Kind == kindTLSRoute }

func (r *Route) isWeb() bool { return !r.isStream() && r.Kind != kindGRPCRoute }

// Page is a host name of a route.
type Page struct {
	Host   string // in lower case, or a pattern
	Regexp bool   // that pattern is a regular expression
	Path   string
	door
	unserved bool // only an annotation has this host
}

// door holds all that decides where a page of a route is served.
type door struct {
	TLS       bool
	gateway   *Gateway // nil unless a listener serves it
	port      int      // of that listener
	byTraefik bool     // which is the controller of that Gateway
}

// serves reports whether a page takes the requests for a host name.
func (p Page) serves(host string) bool {
	if !p.Regexp {
		return matchesHost(p.Host, host)
	}
	pattern, err := regexp.Compile(p.Host)
	return err != nil || strings.Contains(p.Host, "{") || pattern.MatchString(host) // Traefik 2 has another syntax.
}

// wantedRoute reports whether a route has something to announce, or may get a name from its Gateway.
func (s Settings) wantedRoute(r *Route, w wishes) bool {
	if w.never || !s.covers(r.Namespace) {
		return false
	}
	return w.asked || slices.ContainsFunc(r.Pages, func(p Page) bool { return inLocal(p.Host) || p.Host == "" && len(r.Parents) > 0 })
}

// inLocal reports whether a host name, or a pattern for some, ends in .local.
func inLocal(host string) bool { return strings.HasSuffix(strings.TrimRight(host, "$)}."), ".local") }

// site is a host name, with the route that is announced for it.
type site struct {
	Page
	at     entrance
	route  *Route
	wishes wishes
	first  bool      // among the hosts of its route
	since  time.Time // when the oldest route for this host was created
}

// routes adds one page for each host name. Of several routes for a host the oldest one with TLS speaks for all, since
// the others may only redirect to it.
func (t *translation) routes(v View, s Settings) {
	gateways := indexGateways(v.Gateways)
	sites := map[string]site{}
	for _, r := range slices.SortedStableFunc(slices.Values(v.Routes), func(a, b Route) int {
		return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.title(), b.title()), cmp.Compare(a.Router.Group, b.Router.Group))
	}) {
		w := readRouteWishes(&r)
		if !s.wantedRoute(&r, w) {
			continue
		}
		for _, c := range w.complaints {
			t.complain(r.title(), c)
		}
		if w.unclear {
			continue
		}
		r.attach(gateways)
		r.inherit(v.Routes)
		t.addSites(sites, &r, w)
	}
	for _, s := range slices.SortedFunc(maps.Values(sites), func(a, b site) int {
		return cmp.Or(a.route.Created.Compare(b.route.Created), cmp.Compare(a.Host, b.Host))
	}) {
		t.site(s)
	}
}

// addSites gives a route the host names to which it is the best link so far.
func (t *translation) addSites(sites map[string]site, r *Route, w wishes) {
	pages := r.pagesFor(w)
	if len(pages) == 0 && w.asked {
		t.complain(r.title(), "it has no host name: give it one that ends in .local")
	}
	entrances := map[door]entrance{}
	for _, page := range pages {
		at, located := entrances[page.door]
		switch {
		case r.Rejected != "":
			at = entrance{why: r.Rejected}
		case page.unserved:
			at = entrance{why: "an annotation asks for " + page.Host + ", but no rule serves that host: add one, or remove the annotation"}
		case !located:
			at = t.locateDoor(r, w, page.door)
			entrances[page.door] = at
		}
		next := site{page, at, r, w, page.Host == pages[0].Host, r.Created}
		other, known := sites[page.Host]
		if known {
			next.since = other.since
		}
		if !known || other.isWorseThan(next) {
			sites[page.Host] = next
		}
	}
}

// isWorseThan reports whether a page of another route, or of the same one, is the better link to a host.
func (s site) isWorseThan(other site) bool {
	switch {
	case s.at.found != other.at.found:
		return other.at.found
	case s.route.isWeb() != other.route.isWeb():
		return other.route.isWeb()
	case s.at.tls != other.at.tls:
		return other.at.tls
	}
	return len(other.Path) < len(s.Path)
}

// matchesHost reports whether a host name is covered by a name, by a wildcard such as *.local, or by "" for all.
func matchesHost(pattern, host string) bool {
	suffix, isWildcard := strings.CutPrefix(pattern, "*")
	return pattern == "" || pattern == host || isWildcard && strings.HasSuffix(host, suffix)
}

// pagesFor returns the pages in .local, with those that annotations add. If an annotation asks for a route that has
// none, it returns the others, so that the owner learns why they are not announced.
func (r *Route) pagesFor(w wishes) []Page {
	pages := slices.DeleteFunc(slices.Clone(r.Pages), func(p Page) bool { return !inLocal(p.Host) })
	for _, name := range w.hosts {
		host := name + ".local"
		before := len(pages)
		for _, page := range r.Pages {
			if page.serves(host) {
				pages = append(pages, Page{Host: host, Path: page.Path, door: page.door})
			}
		}
		if len(pages) == before {
			pages = append(pages, Page{Host: host, unserved: true})
		}
	}
	if len(pages) == 0 && w.asked {
		return slices.DeleteFunc(slices.Clone(r.Pages), func(p Page) bool { return p.Host == "" })
	}
	return pages
}

// site adds the offer for a host name.
func (t *translation) site(s site) {
	r, w := s.route, s.wishes
	host := avahi.WithoutLocal(s.Host)
	o := Offer{ID: s.Host, Name: cleanName(host), Type: s.serviceType(), Description: w.description, TXT: w.txt, Public: w.public,
		Marked: w.marked, Withheld: !w.marked, ByName: true}
	if w.name != "" {
		o.Name = w.name
		if !s.first {
			o.Name = withSuffix(w.name, " ("+cleanName(host)+")")
		}
	}
	if s.Path != "" && !slices.ContainsFunc(o.TXT, func(text string) bool { return strings.HasPrefix(text, "path=") }) {
		o.TXT = append(slices.Clone(o.TXT), "path="+s.Path)
	}
	switch why := whyNoName(s.Host); {
	case why != "":
		o.Name, o.Barred, o.Why = cleanName(s.Host), true, r.title()+": "+why
	case !s.at.found:
		o.Barred, o.Why = true, r.title()+": "+s.at.why
	default:
		o.Names, o.Addrs, o.Port, o.Why = []string{host}, s.at.addrs, s.at.port, s.at.why
	}
	if s.unserved && r.Rejected == "" {
		t.complain(r.title(), s.at.why)
	}
	t.ports = append(t.ports, wantedPort{offer: o, namespace: r.Namespace, owner: r.Name, created: s.since, ready: true})
}

func (s site) serviceType() string {
	tls := s.at.tls || !s.at.found && s.TLS
	switch {
	case s.route.Kind == kindGRPCRoute:
		return "_grpc._tcp"
	case s.route.isStream() && s.at.port != usualPort(true):
		return unknownType
	case tls:
		return httpsType
	}
	return httpType
}

// whyNoName returns why a host name cannot be announced, or "".
func whyNoName(host string) string {
	name := avahi.WithoutLocal(host)
	switch {
	case strings.ContainsAny(host, `*^$\{(`):
		return host + " is a pattern, and mDNS has only whole names: list each of them"
	case name == host:
		return host + " does not end in .local: mDNS has no other names"
	case strings.Contains(name, "."):
		return host + " has several labels, and many clients do not look such names up: use " + label(name) + ".local"
	case avahi.CheckHost(name) != nil:
		return host + " is no host name: " + avahi.CheckHost(name).Error()
	}
	return ""
}
