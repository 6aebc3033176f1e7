package kubesvc

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/avahi"
)

// maxPages limits the host names and paths that are kept of one route.
const maxPages = 1000

func newRoute(kind string, meta kube.ObjectMeta) Route {
	return Route{Kind: kind, Namespace: meta.Namespace, Name: meta.Name, Created: meta.CreationTimestamp, Annotations: keepAnnotations(meta.Annotations)}
}

// addPage keeps of a path only what precedes a regular expression.
func (r *Route) addPage(host, path string, tls bool) {
	if i := strings.IndexAny(path, `(*[{$\`); i >= 0 {
		path = strings.TrimSuffix(path[:i], ".")
	}
	if !strings.HasPrefix(path, "/") || path == "/" || len(path) > avahi.MaxTXT-len("path=") {
		path = ""
	}
	const maxHost = 253 // as in DNS
	page := Page{Host: strings.TrimSuffix(strings.ToLower(avahi.Printable(host, maxHost)), "."), Path: path, TLS: tls}
	if len(r.Pages) < maxPages {
		r.Pages = append(r.Pages, page)
	}
}

// isSecureEntry reports whether Traefik's entry points include the one for HTTPS, under the name that its chart gives it.
func isSecureEntry(entryPoints []string) bool { return slices.Contains(entryPoints, "websecure") }

type apiIngress struct {
	kube.ObjectMeta `json:"metadata"`
	Spec            struct {
		IngressClassName string
		TLS              []struct{ Hosts []string }
		Rules            []struct {
			Host string
			HTTP struct{ Paths []struct{ Path string } }
		}
	}
	Status struct {
		LoadBalancer struct{ Ingress []struct{ IP string } }
	}
}

func convertIngress(o *apiIngress) Route {
	const traefik = "traefik.ingress.kubernetes.io/router."
	r := newRoute("Ingress", o.ObjectMeta)
	r.Class = cmp.Or(o.Spec.IngressClassName, o.Annotations["kubernetes.io/ingress.class"])
	var reported []string
	for _, at := range o.Status.LoadBalancer.Ingress {
		reported = append(reported, at.IP)
	}
	r.Addrs = addrs(reported)
	for _, rule := range o.Spec.Rules {
		tls := o.Annotations[traefik+"tls"] == "true" || isSecureEntry(list(o.Annotations[traefik+"entrypoints"]))
		for _, secret := range o.Spec.TLS {
			tls = tls || len(secret.Hosts) == 0 || slices.ContainsFunc(secret.Hosts, func(h string) bool { return matchesHost(h, rule.Host) })
		}
		if len(rule.HTTP.Paths) == 0 {
			r.addPage(rule.Host, "", tls)
		}
		for _, p := range rule.HTTP.Paths {
			r.addPage(rule.Host, p.Path, tls)
		}
	}
	return r
}

type apiIngressRoute struct {
	kube.ObjectMeta `json:"metadata"`
	Spec            struct {
		EntryPoints []string
		Routes      []struct{ Match string }
		TLS         *struct{}
	}
}

// traefikMatcher finds the matchers of a rule such as "Host(`a.local`) && !PathPrefix(`/b`)". Traefik 2 allows several
// arguments. Both versions accept a matcher's name in upper or lower case.
var traefikMatcher = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile("(?i)(!?)\\s*\\b(Host|HostHeader|HostRegexp|Path|PathPrefix)\\(((?:\\s*(?:`[^`]*`|\"[^\"]*\")\\s*,?)+)\\s*\\)")
})

func convertIngressRoute(o *apiIngressRoute) Route {
	r := newRoute("IngressRoute", o.ObjectMeta)
	r.Class = "traefik"
	tls := o.Spec.TLS != nil || len(o.Spec.EntryPoints) == 1 && isSecureEntry(o.Spec.EntryPoints)
	for _, route := range o.Spec.Routes {
		var hosts []string
		path := ""
		for _, m := range traefikMatcher().FindAllStringSubmatch(route.Match, maxPages) {
			negated, matcher, args := m[1] != "", strings.ToLower(m[2]), quoted(m[3])
			switch {
			case negated || len(args) == 0:
			case strings.HasPrefix(matcher, "host"):
				hosts = append(hosts, args...)
			case path == "":
				path = args[0]
			}
		}
		for _, host := range hosts {
			r.addPage(host, path, tls)
		}
	}
	return r
}

// quoted returns the texts of a list such as "`a`, `b`".
func quoted(arguments string) (texts []string) {
	for i, part := range strings.Split(strings.ReplaceAll(arguments, `"`, "`"), "`") {
		if i%2 == 1 && part != "" {
			texts = append(texts, part)
		}
	}
	return texts
}

type apiHTTPRoute struct {
	kube.ObjectMeta `json:"metadata"`
	Spec            struct {
		Hostnames  []string
		ParentRefs []struct {
			Kind, Namespace, Name, SectionName string
			Port                               int
		}
		Rules []struct {
			Matches []struct{ Path struct{ Value string } }
		}
	}
	Status struct {
		Parents []struct {
			Conditions []struct{ Type, Status, Reason string }
		}
	}
}

func convertHTTPRoute(o *apiHTTPRoute) Route {
	r := newRoute("HTTPRoute", o.ObjectMeta)
	for _, p := range o.Spec.ParentRefs[:min(len(o.Spec.ParentRefs), maxPorts)] {
		if cmp.Or(p.Kind, "Gateway") == "Gateway" { // A service mesh attaches routes to Services.
			r.Parents = append(r.Parents, Parent{cmp.Or(p.Namespace, o.Namespace) + "/" + p.Name, p.SectionName, p.Port})
		}
	}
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
		r.addPage(host, shortest, false)
	}
	if len(r.Pages) == 0 {
		r.addPage("", shortest, false)
	}
	if r.Rejected = o.rejection(); len(r.Parents) == 0 {
		r.Rejected = "it is attached to no Gateway"
	}
	return r
}

// rejection returns a reason if all Gateways that have judged the route refuse it.
func (o *apiHTTPRoute) rejection() (why string) {
	for _, parent := range o.Status.Parents {
		for _, c := range parent.Conditions {
			switch {
			case c.Type != "Accepted":
			case c.Status == "False":
				why = "its Gateway does not accept it: " + cleanName(c.Reason)
			default:
				return ""
			}
		}
	}
	return why
}

type apiGateway struct {
	kube.ObjectMeta `json:"metadata"`
	Spec            struct {
		GatewayClassName string
		Listeners        []struct {
			Name, Hostname, Protocol string
			Port                     int
		}
	}
	Status struct{ Addresses []struct{ Value string } }
}

func convertGateway(o *apiGateway) (Gateway, bool) {
	g := Gateway{Key: keyOf(o), Class: o.Spec.GatewayClassName}
	for _, l := range o.Spec.Listeners[:min(len(o.Spec.Listeners), maxPorts)] {
		if l.Protocol == "HTTP" || l.Protocol == "HTTPS" {
			g.Listeners = append(g.Listeners, Listener{l.Name, Page{Host: l.Hostname, TLS: l.Protocol == "HTTPS", Port: l.Port}})
		}
	}
	var reported []string
	for _, at := range o.Status.Addresses {
		reported = append(reported, at.Value)
	}
	g.Addrs = addrs(reported)
	return g, true
}
