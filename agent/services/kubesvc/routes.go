package kubesvc

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/avahi"
)

// A route is announced for as long as it exists, whatever its endpoints do: the controller answers for it in any case.

// Route holds what is kept of an Ingress, an HTTPRoute or an IngressRoute.
type Route struct {
	Kind, Namespace, Name string
	Created               time.Time
	Class                 string       // of its controller; "" = the default one
	Pages                 []Page       // an HTTPRoute's may have no host, and then has those of its listeners
	Addrs                 []netip.Addr // that the controller has reported
	Parents               []Parent     // of an HTTPRoute
	Rejected              string       // why no Gateway accepts it
	Annotations           map[string]string
}

func (r *Route) title() string { return r.Kind + " " + r.Namespace + "/" + r.Name }

// Page is a host name of a route.
type Page struct {
	Host string // in lower case, or a pattern
	Path string
	TLS  bool
	Port int // of a Gateway's listener; 0 = the usual one
}

// Parent names the listeners of a Gateway to which an HTTPRoute is attached.
type Parent struct {
	Gateway  string // namespace/name
	Listener string // "" = any
	Port     int    // 0 = any
}

// Gateway holds what is kept of a Gateway.
type Gateway struct {
	Key       string // namespace/name
	Class     string
	Addrs     []netip.Addr
	Listeners []Listener
}

// Listener is a Gateway's listener for HTTP or HTTPS.
type Listener struct {
	Name string
	Page // without a path; an empty host matches all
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
	route  *Route
	wishes wishes
	first  bool      // among the hosts of its route
	since  time.Time // when the oldest route for this host was created
}

// routes adds one page for each host name. Of several routes for a host the oldest one with TLS speaks for all, since
// the others may only redirect to it.
func (t *translation) routes(v View, s Settings) {
	gateways := map[string]Gateway{}
	for _, g := range v.Gateways {
		gateways[g.Key] = g
	}
	sites := map[string]site{}
	for _, r := range slices.SortedStableFunc(slices.Values(v.Routes), func(a, b Route) int {
		return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.title(), b.title()))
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
		pages := r.pagesFor(w)
		if len(pages) == 0 && w.asked {
			t.complain(r.title(), "it has no host name: give it one that ends in .local")
		}
		for _, page := range pages {
			other, known := sites[page.Host]
			if !known {
				other.since = r.Created
			}
			if !known || other.isWorseThan(page, &r) {
				sites[page.Host] = site{page, &r, w, page.Host == pages[0].Host, other.since}
			}
		}
	}
	for _, s := range slices.SortedFunc(maps.Values(sites), func(a, b site) int {
		return cmp.Or(a.route.Created.Compare(b.route.Created), cmp.Compare(a.Host, b.Host))
	}) {
		t.site(s)
	}
}

// isWorseThan reports whether a page of another route, or of the same one, is the better link to a host.
func (s site) isWorseThan(page Page, r *Route) bool {
	switch {
	case (s.route.Rejected == "") != (r.Rejected == ""):
		return r.Rejected == ""
	case s.TLS != page.TLS:
		return page.TLS
	}
	return len(page.Path) < len(s.Path)
}

// attach gives an HTTPRoute the addresses, ports and host names of its Gateways' listeners.
func (r *Route) attach(gateways map[string]Gateway) {
	if len(r.Parents) == 0 {
		return
	}
	var attached []Page
	for _, parent := range r.Parents {
		g := gateways[parent.Gateway]
		for _, l := range g.Listeners {
			if cmp.Or(parent.Listener, l.Name) != l.Name || cmp.Or(parent.Port, l.Port) != l.Port {
				continue
			}
			for _, page := range r.Pages {
				if host := cmp.Or(page.Host, l.Host); matchesHost(l.Host, host) {
					attached = append(attached, Page{host, page.Path, l.TLS, l.Port})
					r.Class, r.Addrs = g.Class, g.Addrs
				}
			}
		}
	}
	if len(attached) == 0 {
		r.Rejected = cmp.Or(r.Rejected, "the Gateway "+r.Parents[0].Gateway+" does not exist, or has no listener for it")
		return
	}
	r.Pages = attached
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
	for _, host := range w.hosts {
		page := Page{}
		if len(r.Pages) > 0 {
			page = r.Pages[0]
		}
		if page.Host = host + ".local"; !slices.ContainsFunc(pages, func(p Page) bool { return p.Host == page.Host }) {
			pages = append(pages, page)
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
	o := Offer{ID: s.Host, Name: cleanName(host), Type: httpType, Description: w.description, TXT: w.txt, Public: w.public,
		Marked: w.marked, Withheld: !w.marked, ByName: true}
	if w.name != "" {
		o.Name = w.name
		if !s.first {
			o.Name = withSuffix(w.name, " ("+cleanName(host)+")")
		}
	}
	if s.TLS {
		o.Type = httpsType
	}
	if s.Path != "" && !slices.ContainsFunc(o.TXT, func(text string) bool { return strings.HasPrefix(text, "path=") }) {
		o.TXT = append(slices.Clone(o.TXT), "path="+s.Path)
	}
	switch why := whyNoName(s.Host); {
	case why != "":
		o.Name, o.Barred, o.Why = cleanName(s.Host), true, r.title()+": "+why
	case r.Rejected != "":
		o.Barred, o.Why = true, r.title()+": "+r.Rejected
	default:
		o.Names = []string{host}
		t.locateSite(&o, s)
	}
	t.ports = append(t.ports, wantedPort{offer: o, namespace: r.Namespace, owner: r.Name, created: s.since, ready: true})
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

// locateSite finds the address and the port at which the controller of a route is reached.
func (t *translation) locateSite(o *Offer, s site) {
	usual := 80
	if s.TLS {
		usual = 443
	}
	o.Port = cmp.Or(s.Port, usual)
	if o.Addrs = t.order(s.wishes.targets); len(o.Addrs) > 0 {
		return
	}
	for _, sv := range t.controllersOf(s.route) {
		// A listener of Traefik has the port of its pod, such as 8000.
		for _, number := range []int{o.Port, usual} {
			i := slices.IndexFunc(sv.Ports, func(p ServicePort) bool { return p.Port == number && p.Protocol == "TCP" })
			if i < 0 {
				continue
			}
			nodes, _ := t.ready(sv, sv.Ports[i])
			if at, ok := t.locate(sv, sv.Ports[i], wishes{}, nodes); ok {
				o.Addrs, o.Port = at.addrs, at.port
				return
			}
		}
	}
	if o.Addrs = t.order(t.withVIP(s.route.Addrs)); len(o.Addrs) > 0 {
		return
	}
	o.Why = "no ingress controller has given it an address, so it has the master's"
	if t.place.VIP.IsValid() {
		o.Addrs = []netip.Addr{t.place.VIP}
	}
}

// isController reports whether a Service may lead to an ingress controller. Kubernetes has no reference from a route to
// that Service, so this goes by its name.
func (sv *Service) isController() bool {
	isNamed := slices.ContainsFunc([]string{"traefik", "ingress", "gateway", "envoy"}, func(word string) bool { return strings.Contains(sv.Name, word) })
	isExposed := sv.Type == "LoadBalancer" || sv.Type == "NodePort" || len(sv.ExternalIPs) > 0
	return isNamed && isExposed && slices.ContainsFunc(sv.Ports, func(p ServicePort) bool { return p.Port == 80 || p.Port == 443 })
}

// controllersOf returns the Services of a route's controller, as far as they are known. The addresses that a route
// reports tell neither the port nor whether the virtual IP answers, too; and an IngressRoute reports none.
func (t *translation) controllersOf(r *Route) []*Service {
	var byAddress, byName []*Service
	for _, sv := range t.controllers {
		switch {
		case slices.ContainsFunc(slices.Concat(sv.LoadBalancer, sv.ExternalIPs), func(a netip.Addr) bool { return slices.Contains(r.Addrs, a) }):
			byAddress = append(byAddress, sv)
		case strings.Contains(sv.Name, r.Class) && (len(r.Addrs) == 0 || sv.Type == "NodePort" && t.isNode(r.Addrs[0])):
			byName = append(byName, sv)
		}
	}
	return append(byAddress, byName...)
}
