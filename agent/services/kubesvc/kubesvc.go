// Package kubesvc turns the Services and routes of Kubernetes into what can be announced on the LAN, gives LoadBalancer
// Services their addresses, and writes the services of other domains into Kubernetes.
package kubesvc

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"time"
)

// Services become offers by a pure function, [Translate]. The same input gives the same offers
// in the same order and with the same names on every host, so a new master offers what the
// last one did.
//
//	kubesvc.go       this file: input and output, and which Services and ports
//	annotations.go   annotations, relevo's and other programs'
//	place.go         the address at which a port can be reached
//	names.go         instance names and types, and which Service gets a contested name
//	hosts.go         the same for host names
//	routes.go        a page for each host name of a route
//	gateways.go      the listeners to which a route of the Gateway API is attached
//	controllers.go   the address at which a route is served
//	traefik.go       which routes a Traefik takes, and at which ports
//	store.go         what is kept of the API's objects; routes_read.go for routes
//	watch.go         how they come in; routes_watch.go for routes

// Service holds what is kept of a Service.
type Service struct {
	Namespace, Name string
	Created         time.Time
	Type            string // ClusterIP, NodePort, LoadBalancer, ExternalName
	Ports           []ServicePort
	ExternalIPs     []netip.Addr
	LoadBalancer    []netip.Addr // addresses that a load balancer gave it
	Class           string       // of the load balancer that it asks for; "" = the cluster's usual one
	Pooled          bool         // MetalLB has given it its addresses, and serves no others
	Families        []string     // IPv4, IPv6; empty = not known
	Local           bool         // externalTrafficPolicy: Local, only nodes with an endpoint answer
	Pool            string       // of the Nodes on which k3s's ServiceLB serves it; "" = any
	ClusterIP       netip.Addr
	Selector        map[string]string
	Annotations     map[string]string
}

func (s *Service) key() string { return s.Namespace + "/" + s.Name }

// ServicePort is one port of a Service.
type ServicePort struct {
	Name     string // "" where it is the only one
	Protocol string // TCP, UDP, SCTP
	App      string // appProtocol
	Port     int    // behind a load balancer's address, or an external one
	NodePort int    // on every node; 0 = none
	Target   string // the number or the name of the pod's port
}

func (p ServicePort) key() string { return cmp.Or(p.Name, strconv.Itoa(p.Port)) }

// Endpoints holds what is kept of an EndpointSlice: its ports, and where an endpoint is ready.
type Endpoints struct {
	Service string // namespace/name
	Ports   []string
	Nodes   []string // names of Nodes with a ready endpoint, sorted; "" = on a Node that is not known
}

// Node holds what is kept of a Node.
type Node struct {
	Name               string
	Internal, External []netip.Addr
	Ready              bool
	Labels             map[string]string // only those for k3s's ServiceLB
}

// View holds what the API said last.
type View struct {
	Services  []Service
	Endpoints []Endpoints
	Nodes     []Node
	Routes    []Route
	Gateways  []Gateway
	// The rest tells who serves the routes.
	AllServices    []Service // also those that are not wanted, or not selected
	Traefiks       []Traefik
	TraefikClasses []string // the names of Traefik's IngressClasses
}

// Mode chooses which Services are wanted.
type Mode string

// The modes.
const (
	Off       Mode = "off"
	Annotated Mode = "annotated" // those with an annotation that asks for it
	All       Mode = "all"       // all that can be reached from outside the cluster
	Balanced  Mode = "balanced"  // for Balance: those of the type LoadBalancer without a class
)

// Settings are the administrator's.
type Settings struct {
	Mode       Mode
	Namespaces []string // empty = all
}

// Place describes the host that announces.
type Place struct {
	Node    string     // name of this host's Node
	Addr    netip.Addr // this host's
	VIP     netip.Addr // of the control plane; the zero Addr = none
	VIPHost string     // host label of VIP
	// Down holds the addresses of hosts that are known to be off, even if Kubernetes still
	// takes them for ready.
	Down    map[netip.Addr]bool
	Members []string // names of the hosts of this cluster
}

// Offer is one port of a Service, or one host of a route, as it can be reached from outside the cluster.
type Offer struct {
	ID          string // namespace/name/port, or the host: stays while that does
	Name        string // instance name, at most 63 bytes of UTF-8, unique in its type
	Type        string // _http._tcp
	Description string
	Host        string       // host label for Addrs; "" = the host that announces
	Addrs       []netip.Addr // the best first
	Port        int
	TXT         []string
	Public      bool     // the community may see it
	Marked      bool     // other domains shall see it
	Withheld    bool     // they must not
	Names       []string // the host labels that people have asked for; Host is the first of them
	ByName      bool     // it answers only under that name, not at its address
	Barred      bool     // it cannot be announced
	Idle        bool     // because nothing serves it at the moment
	Why         string   // the reason for that, or a remark
}

// maxOffers limits how many ports and host names are announced: avahi-daemon gives one program 1024 objects,
// and other services of this host need some.
const maxOffers = 800

// maxProblems limits how many problems are reported one by one.
const maxProblems = 20

// Translate turns Services into offers. The problems tell people which of their wishes cannot
// be met.
func Translate(v View, s Settings, p Place) (offers []Offer, problems []string) {
	if s.Mode == Off || s.Mode == "" {
		return nil, nil
	}
	t := newTranslation(v, p)
	// The oldest come first: they keep their names and their places.
	services := oldestFirst(v.Services)
	for i := range services {
		t.service(&services[i], s)
	}
	t.findControllers(v)
	t.routes(v, s)
	return t.finish(), t.problems
}

func oldestFirst(services []Service) []Service {
	return slices.SortedStableFunc(slices.Values(services), func(a, b Service) int {
		return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
}

// Wanted reports whether a Service is to be announced, if it can be reached.
func (s Settings) Wanted(sv *Service) bool {
	if s.Mode == Balanced {
		return sv.Type == "LoadBalancer" && sv.Class == ""
	}
	return s.wanted(sv, readWishes(sv))
}

func (s Settings) wanted(sv *Service, w wishes) bool {
	if w.never || !s.covers(sv.Namespace) {
		return false
	}
	return s.Mode == All || s.Mode == Annotated && w.asked
}

func (s Settings) covers(namespace string) bool {
	return len(s.Namespaces) == 0 || slices.Contains(s.Namespaces, namespace)
}

// translation holds the state of one call of Translate.
type translation struct {
	place     Place
	endpoints map[string][]Endpoints // by Service
	nodes     []Node                 // sorted by name
	self      *Node                  // this host's; nil = this host is no Node
	controllers
	ports    []wantedPort
	problems []string
	unsaid   int // number of problems beyond maxProblems
}

// wantedPort is a port that is to be announced. It takes part in the choice of names even while
// it has no endpoints: names must not change with the endpoints of another Service.
type wantedPort struct {
	offer            Offer
	namespace, owner string    // of its Service or route
	created          time.Time // of that object, or of the oldest route for its host
	port             ServicePort
	ready            bool
}

func (p *wantedPort) key() string { return p.namespace + "/" + p.owner }

func newTranslation(v View, p Place) *translation {
	t := &translation{place: p, endpoints: map[string][]Endpoints{}, nodes: slices.Clone(v.Nodes)}
	for _, e := range v.Endpoints {
		t.endpoints[e.Service] = append(t.endpoints[e.Service], e)
	}
	slices.SortStableFunc(t.nodes, func(a, b Node) int { return cmp.Compare(a.Name, b.Name) })
	for i, n := range t.nodes {
		if n.Name == p.Node || p.Addr.IsValid() && slices.Contains(n.Internal, p.Addr) {
			t.self = &t.nodes[i]
		}
	}
	return t
}

func (t *translation) problem(sv *Service, format string, args ...any) {
	t.complain("Service "+sv.key(), fmt.Sprintf(format, args...))
}

func (t *translation) complain(object, text string) {
	if len(t.problems) == maxProblems {
		t.unsaid++
		return
	}
	t.problems = append(t.problems, object+": "+text)
}

// service adds the ports of a Service, and notes what is wrong with it.
func (t *translation) service(sv *Service, s Settings) {
	w := readWishes(sv)
	if !s.wanted(sv, w) {
		return
	}
	for _, c := range w.complaints {
		t.problem(sv, "%s", c)
	}
	if w.unclear {
		return
	}
	w.targets = t.onLAN(w.targets)
	if sv.Type == "ExternalName" || sv.Type == "ClusterIP" && len(sv.ExternalIPs) == 0 && len(w.targets) == 0 {
		if w.asked {
			t.problem(sv, "its type is %s: nothing outside the cluster reaches it; NodePort, LoadBalancer or externalIPs are needed", cmp.Or(sv.Type, "unknown"))
		}
		return
	}
	var mine []wantedPort
	for _, port := range sv.Ports {
		if len(w.ports) > 0 && !slices.Contains(w.ports, port.Name) && !slices.Contains(w.ports, strconv.Itoa(port.Port)) {
			continue
		}
		if port.Protocol != "TCP" && port.Protocol != "UDP" {
			if w.asked {
				t.problem(sv, "port %s is %s: DNS-SD knows TCP and UDP", port.key(), port.Protocol)
			}
			continue
		}
		typ, complaint := w.typeOf(sv, port)
		if complaint != "" {
			t.problem(sv, "%s", complaint)
		}
		mine = append(mine, wantedPort{namespace: sv.Namespace, owner: sv.Name, created: sv.Created, port: port, offer: Offer{
			ID: sv.key() + "/" + port.key(), Name: w.nameOf(sv, port), Type: typ, Description: w.description, TXT: w.txtOf(port), Public: w.public,
			Marked: w.marked, Withheld: w.withheld,
		}})
	}
	given := slices.Concat(w.targets, sv.LoadBalancer, sv.ExternalIPs)
	onlyPublic := len(given) > 0 && len(t.onLAN(given)) == 0 && !slices.ContainsFunc(sv.Ports, func(p ServicePort) bool { return p.NodePort > 0 })
	if onlyPublic && w.asked && !w.external {
		t.problem(sv, "its address %s is not on the LAN: give it a node port, or an address there", given[0])
	}
	tellApart(mine)
	for i := range mine {
		m := &mine[i]
		nodes, ready := t.ready(sv, m.port)
		at, reachable := t.locate(sv, m.port, w, nodes)
		if m.ready = ready && reachable; m.ready {
			m.offer.Addrs, m.offer.Port, m.offer.Host = at.addrs, at.port, at.host
			m.offer.askHosts(w.hosts)
		}
	}
	if len(mine) > 0 && len(w.hosts) > 0 && !slices.ContainsFunc(mine, func(m wantedPort) bool { return m.ready }) {
		o := &mine[0].offer
		mine[0].ready, o.Barred, o.Idle = true, true, true
		o.Why = "Service " + sv.key() + " has no ready endpoint or no address on the LAN, so " + w.hosts[0] + ".local is not announced"
	}
	t.ports = append(t.ports, mine...)
}

// ready reports whether a port has a ready endpoint, and on which Nodes.
func (t *translation) ready(sv *Service, port ServicePort) (nodes []string, ready bool) {
	for _, e := range t.endpoints[sv.key()] {
		if len(e.Nodes) > 0 && slices.Contains(e.Ports, port.Name) {
			nodes, ready = append(nodes, e.Nodes...), true
		}
	}
	return nodes, ready
}

// finish chooses the names, and leaves out what cannot be reached at the moment.
func (t *translation) finish() []Offer {
	giveNames(t.ports)
	t.giveHosts()
	var out []Offer
	room, left := maxOffers, 0
	for _, p := range t.ports {
		switch size := 1 + len(p.offer.Names); {
		case !p.ready:
		case size > room:
			left++
		default:
			room -= size
			out = append(out, p.offer)
		}
	}
	if left > 0 {
		t.problems = append(t.problems, fmt.Sprintf("%d ports of Services and hosts of routes are not announced: there is room for %d host names, or twice as many ports without one; choose with kubernetes.namespaces or kubernetes.selector", left, maxOffers/2))
	}
	if t.unsaid > 0 {
		t.problems = append(t.problems, fmt.Sprintf("%d more things are wrong with annotations of Services", t.unsaid))
	}
	slices.SortStableFunc(out, func(a, b Offer) int { return cmp.Compare(a.ID, b.ID) })
	return out
}
