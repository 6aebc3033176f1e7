package kubesvc

import (
	"cmp"
	"net/netip"
	"slices"

	"relevo.dev/relevo/agent/kube"
)

// The Gateway API has its controllers report what they serve. So a route counts only with the parents in its status,
// which also names the default Gateways that have claimed it.

const (
	kindGateway     = "Gateway"
	kindListenerSet = "ListenerSet"

	traefikGatewayController = "traefik.io/gateway-controller"
)

// Parent names the listeners to which a route is attached.
type Parent struct {
	Kind, Namespace, Name string // of a Gateway or a ListenerSet
	Listener              string // "" = any
	Port                  int    // 0 = any
	ByTraefik             bool
}

func (p Parent) title() string { return p.Kind + " " + p.Namespace + "/" + p.Name }

// Gateway holds what is kept of a Gateway, or of a ListenerSet, which adds listeners to one.
type Gateway struct {
	Kind, Namespace, Name string
	Class                 string
	Addrs                 []netip.Addr
	Listeners             []Listener // without those that the controller has refused
	Parent                Parent     // of a ListenerSet
}

func (g *Gateway) title() string { return g.Kind + " " + g.Namespace + "/" + g.Name }

// Listener is a listener of a Gateway.
type Listener struct {
	Name, Protocol string
	Host           string // "" = all
	Port           int
	Kinds          []string // of its routes; empty = all that its protocol allows
	Shared         bool     // with other namespaces
}

type apiParent struct {
	Kind, Namespace, Name, SectionName string
	Port                               int
}

func (p apiParent) in(namespace string) Parent {
	return Parent{Kind: cleanName(cmp.Or(p.Kind, kindGateway)), Namespace: cleanName(cmp.Or(p.Namespace, namespace)), Name: cleanName(p.Name),
		Listener: p.SectionName, Port: p.Port}
}

type apiCondition struct{ Type, Status, Reason string }

type apiGatewayRoute struct {
	kube.ObjectMeta `json:"metadata"`
	Spec            struct {
		Hostnames          []string
		ParentRefs         []apiParent
		UseDefaultGateways string
		Rules              []struct {
			Matches []struct{ Path struct{ Value string } }
		}
	}
	Status struct {
		Parents []struct {
			ParentRef      apiParent
			ControllerName string
			Conditions     []apiCondition
		}
	}
}

// convertGatewayRoute reads an HTTPRoute, a GRPCRoute or a TLSRoute.
func convertGatewayRoute(kind string, o *apiGatewayRoute) Route {
	r := newRoute(kind, o.ObjectMeta)
	r.Parents, r.Rejected = o.acceptedBy()
	paths := []string{}
	for _, rule := range o.Spec.Rules {
		for _, match := range rule.Matches {
			paths = append(paths, match.Path.Value)
		}
	}
	shortest := ""
	if len(paths) > 0 {
		shortest = slices.MinFunc(paths, func(a, b string) int { return cmp.Compare(len(a), len(b)) })
	}
	for _, host := range o.Spec.Hostnames {
		r.addPage(Page{Host: host}, shortest)
	}
	if len(r.Pages) == 0 {
		r.addPage(Page{}, shortest)
	}
	return r
}

// acceptedBy returns the parents that have accepted a route, or why there is none.
func (o *apiGatewayRoute) acceptedBy() (parents []Parent, why string) {
	why = "no Gateway has accepted it: check its parentRefs, and that their controller runs"
	for _, status := range o.Status.Parents[:min(len(o.Status.Parents), maxPorts)] {
		parent := status.ParentRef.in(o.Namespace)
		listed := slices.ContainsFunc(o.Spec.ParentRefs, func(p apiParent) bool { return p.in(o.Namespace) == parent })
		i := slices.IndexFunc(status.Conditions, func(c apiCondition) bool { return c.Type == "Accepted" })
		switch {
		case parent.Kind != kindGateway && parent.Kind != kindListenerSet: // A service mesh attaches routes to Services.
		case i < 0, !listed && o.Spec.UseDefaultGateways != "All": // The status can be older than the spec.
		case status.Conditions[i].Status == "True":
			parent.ByTraefik = status.ControllerName == traefikGatewayController
			parents = append(parents, parent)
		default:
			why = "the " + parent.title() + " does not accept it: " + cleanName(status.Conditions[i].Reason)
		}
	}
	if len(parents) > 0 {
		return parents, ""
	}
	return nil, why
}

type apiGateway struct {
	kube.ObjectMeta `json:"metadata"`
	Spec            struct {
		GatewayClassName string
		ParentRef        apiParent
		Listeners        []struct {
			Name, Hostname, Protocol string
			Port                     int
			AllowedRoutes            struct {
				Namespaces struct{ From string }
				Kinds      []struct{ Kind string }
			}
		}
	}
	Status struct {
		Addresses []struct{ Value string }
		Listeners []struct {
			Name       string
			Conditions []apiCondition
		}
	}
}

// convertGateway reads a Gateway or a ListenerSet.
func convertGateway(kind string, o *apiGateway) Gateway {
	g := Gateway{Kind: kind, Namespace: o.Namespace, Name: cleanName(o.Name), Class: o.Spec.GatewayClassName, Parent: o.Spec.ParentRef.in(o.Namespace)}
	refused := map[string]bool{}
	for _, l := range o.Status.Listeners {
		refused[l.Name] = slices.ContainsFunc(l.Conditions, func(c apiCondition) bool {
			// Programmed is also false while a new controller's pod starts.
			return c.Status == "False" && (c.Type == "Accepted" || c.Type == "Programmed" && c.Reason == "Invalid")
		})
	}
	for _, l := range o.Spec.Listeners[:min(len(o.Spec.Listeners), maxPorts)] {
		listener := Listener{Name: l.Name, Protocol: l.Protocol, Host: l.Hostname, Port: l.Port}
		listener.Shared = cmp.Or(l.AllowedRoutes.Namespaces.From, "Same") != "Same"
		for _, allowed := range l.AllowedRoutes.Kinds {
			listener.Kinds = append(listener.Kinds, allowed.Kind)
		}
		if !refused[l.Name] {
			g.Listeners = append(g.Listeners, listener)
		}
	}
	var reported []string
	for _, at := range o.Status.Addresses {
		reported = append(reported, at.Value)
	}
	g.Addrs = addrs(reported)
	return g
}

// indexGateways returns Gateways and ListenerSets by their titles.
func indexGateways(all []Gateway) map[string]*Gateway {
	index := map[string]*Gateway{}
	for i := range all {
		index[all[i].title()] = &all[i]
	}
	return index
}

// attach replaces the pages of a route by those that the listeners of its parents serve.
func (r *Route) attach(gateways map[string]*Gateway) {
	if len(r.Parents) == 0 {
		return
	}
	var attached []Page
	for _, parent := range r.Parents {
		owner := gateways[parent.title()]
		gateway := owner
		if owner != nil && owner.Kind == kindListenerSet {
			gateway = gateways[owner.Parent.title()]
		}
		if gateway == nil {
			continue
		}
		for _, l := range owner.Listeners {
			if !l.takes(r, parent) {
				continue
			}
			for _, page := range r.Pages {
				if host, ok := commonHost(l.Host, page.Host); ok && len(attached) < maxPages {
					attached = append(attached, Page{Host: host, Path: page.Path, door: door{l.Protocol != "HTTP", gateway, l.Port, parent.ByTraefik}})
				}
			}
		}
	}
	if len(attached) == 0 {
		r.Rejected = "the " + r.Parents[0].title() + " does not exist, or has no working listener for it"
		return
	}
	r.Pages = attached
}

// takes reports whether a route is attached to a listener of a parent that has accepted it.
func (l Listener) takes(r *Route, parent Parent) bool {
	meant := cmp.Or(parent.Listener, l.Name) == l.Name && cmp.Or(parent.Port, l.Port) == l.Port
	speaks := l.Protocol == "HTTP" || l.Protocol == "HTTPS"
	if r.Kind == kindTLSRoute {
		speaks = l.Protocol == "TLS"
	}
	return meant && speaks && (l.Shared || r.Namespace == parent.Namespace) && (len(l.Kinds) == 0 || slices.Contains(l.Kinds, r.Kind))
}

// commonHost returns the narrower of two host names or wildcards, if one covers the other.
func commonHost(a, b string) (string, bool) {
	if matchesHost(a, b) {
		return b, true
	}
	return a, matchesHost(b, a)
}
