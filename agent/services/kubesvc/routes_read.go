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

const classAnnotation = "kubernetes.io/ingress.class"

func newRoute(kind string, meta kube.ObjectMeta) Route {
	return Route{Kind: kind, Namespace: meta.Namespace, Name: meta.Name, Created: meta.CreationTimestamp,
		Annotations: keepAnnotations(meta.Annotations), Labels: meta.Labels}
}

// addPage keeps of a path only what precedes a regular expression.
func (r *Route) addPage(page Page, path string) {
	if i := strings.IndexAny(path, `(*[{$\`); i >= 0 {
		path = strings.TrimSuffix(path[:i], ".")
	}
	if !strings.HasPrefix(path, "/") || path == "/" || len(path) > avahi.MaxTXT-len("path=") {
		path = ""
	}
	const maxHost = 253 // as in DNS
	page.Host = strings.TrimSuffix(strings.ToLower(avahi.Printable(page.Host, maxHost)), ".")
	page.Path = path
	if len(r.Pages) < maxPages {
		r.Pages = append(r.Pages, page)
	}
}

type apiIngress struct {
	kube.ObjectMeta `json:"metadata"`
	Spec            struct {
		IngressClassName string
		DefaultBackend   *struct{}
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
	r := newRoute(kindIngress, o.ObjectMeta)
	r.Class = cleanName(cmp.Or(o.Spec.IngressClassName, o.Annotations[classAnnotation]))
	r.Router = Router{EntryPoints: cleanNames(list(o.Annotations[traefik+"entrypoints"])), ByClassObject: o.Spec.IngressClassName != ""}
	for key, value := range o.Annotations { // Any setting of TLS switches it on.
		r.Router.TLS = r.Router.TLS || key == traefik+"tls" && value == "true" || strings.HasPrefix(key, traefik+"tls.")
	}
	var reported []string
	for _, at := range o.Status.LoadBalancer.Ingress {
		reported = append(reported, at.IP)
	}
	r.Addrs = addrs(reported)
	if len(o.Spec.Rules) == 0 && o.Spec.DefaultBackend != nil {
		r.addPage(Page{TLS: r.Router.prefersTLS() || len(o.Spec.TLS) > 0}, "")
	}
	for _, rule := range o.Spec.Rules {
		page := Page{Host: rule.Host, TLS: r.Router.prefersTLS()}
		for _, secret := range o.Spec.TLS {
			page.TLS = page.TLS || len(secret.Hosts) == 0 || slices.ContainsFunc(secret.Hosts, func(h string) bool { return matchesHost(h, rule.Host) })
		}
		if len(rule.HTTP.Paths) == 0 {
			r.addPage(page, "")
		}
		for _, p := range rule.HTTP.Paths {
			r.addPage(page, p.Path)
		}
	}
	return r
}

type apiIngressRoute struct {
	kube.ObjectMeta `json:"metadata"`
	Spec            struct {
		IngressClassName *string
		EntryPoints      []string
		ParentRefs       []struct{ Namespace, Name string }
		Routes           []struct{ Match string }
		TLS              *struct{}
	}
}

// traefikMatcher finds the matchers of a rule such as "Host(`a.local`) && !PathPrefix(`/b`)". Traefik 2 allows several
// arguments. Both versions accept a matcher's name in upper or lower case.
var traefikMatcher = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile("(?i)(!?)\\s*\\b(Host|HostHeader|HostRegexp|HostSNI|HostSNIRegexp|Path|PathPrefix)\\(((?:\\s*(?:`[^`]*`|\"[^\"]*\")\\s*,?)+)\\s*\\)")
})

// convertIngressRoute reads an IngressRoute or an IngressRouteTCP of one of Traefik's two groups.
func convertIngressRoute(kind, group string, o *apiIngressRoute) Route {
	r := newRoute(kind, o.ObjectMeta)
	r.Class = cleanName(*cmp.Or(o.Spec.IngressClassName, new(o.Annotations[classAnnotation])))
	r.Router = Router{Group: group, EntryPoints: cleanNames(o.Spec.EntryPoints), TLS: o.Spec.TLS != nil}
	if len(o.Spec.ParentRefs) > 0 {
		parent := o.Spec.ParentRefs[0]
		r.Router.Parent = cmp.Or(parent.Namespace, o.Namespace) + "/" + parent.Name
	}
	for _, route := range o.Spec.Routes {
		hosts, path := readRule(route.Match)
		for _, host := range hosts {
			host.TLS = r.Router.prefersTLS()
			r.addPage(host, path)
		}
	}
	return r
}

// readRule returns the hosts and the first path of a rule of Traefik. One that names no host takes all.
func readRule(rule string) (hosts []Page, path string) {
	for _, m := range traefikMatcher().FindAllStringSubmatch(rule, maxPages) {
		negated, matcher, args := m[1] != "", strings.ToLower(m[2]), quoted(m[3])
		switch {
		case negated || len(args) == 0:
		case strings.HasPrefix(matcher, "host"):
			for _, host := range args {
				hosts = append(hosts, Page{Host: host, Regexp: strings.HasSuffix(matcher, "regexp")})
			}
		case path == "":
			path = args[0]
		}
	}
	if len(hosts) == 0 || hosts[0].Host == "*" {
		return []Page{{}}, path
	}
	return hosts, path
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

// cleanNames returns a bounded list of names that can be shown.
func cleanNames(names []string) (out []string) {
	for _, name := range names[:min(len(names), maxPorts)] {
		out = append(out, cleanName(name))
	}
	return out
}
