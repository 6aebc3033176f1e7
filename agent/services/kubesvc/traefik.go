package kubesvc

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/labels"

	"relevo.dev/relevo/agent/kube"
)

// Traefik writes no status into its own kinds of routes, and none that has a port into the others. Only its arguments
// tell which routes it takes, and where it listens. Its chart, and so k3s, puts all settings there.

const (
	traefikGroup       = "traefik.io/v1alpha1"
	formerTraefikGroup = "traefik.containo.us/v1alpha1" // Traefik 2 reads both, and Traefik 3 only the other
	// traefikClass is the class that a Traefik without one takes, too.
	traefikClass = "traefik"

	providerIngress = "kubernetesingress"
	providerNginx   = "kubernetesingressnginx" // takes the Ingresses of ingress-nginx
	providerCRD     = "kubernetescrd"
	providerGateway = "kubernetesgateway"
)

// Router holds what a route asks of Traefik.
type Router struct {
	Group         string   // of an IngressRoute or an IngressRouteTCP
	EntryPoints   []string // empty = the default ones
	TLS           bool     // also at an entry point without
	Parent        string   // namespace/name of the IngressRoute that passes its requests to this one
	ByClassObject bool     // the class of an Ingress names an IngressClass, and is no annotation
}

// prefersTLS goes by the name that Traefik's chart gives the entry point for HTTPS.
func (r Router) prefersTLS() bool { return r.TLS || slices.Contains(r.EntryPoints, "websecure") }

// inherit gives an IngressRoute with a parent the entry points and TLS of the topmost one.
func (r *Route) inherit(all []Route) {
	const maxDepth = 8 // parents may form a circle
	for depth := 0; r.Router.Parent != ""; depth++ {
		i := slices.IndexFunc(all, func(other Route) bool {
			return other.Kind == kindIngressRoute && other.Router.Group == r.Router.Group && other.Namespace+"/"+other.Name == r.Router.Parent
		})
		if i < 0 || depth == maxDepth {
			r.Rejected = "its parentRefs lead to no IngressRoute with an entry point"
			return
		}
		r.Router = all[i].Router
		r.Pages = slices.Clone(r.Pages)
		for i := range r.Pages {
			r.Pages[i].TLS = r.Router.prefersTLS()
		}
	}
}

// Traefik holds what is kept of a Deployment or a DaemonSet of Traefik.
type Traefik struct {
	Namespace, Name string
	PodLabels       map[string]string
	OnEveryNode     bool
	Major           int                 // of its version; 0 = not known
	Providers       map[string]Provider // by their names in lower case
	Entries         []EntryPoint        // for TCP, by name
}

func (x *Traefik) title() string { return "the Traefik " + x.Namespace + "/" + x.Name }

// Provider holds the settings by which Traefik chooses the routes of one source.
type Provider struct {
	Class      string
	Namespaces []string // empty = all
	Selector   string   // of labels
}

// EntryPoint is a port of Traefik's pod.
type EntryPoint struct {
	Name, PortName string
	Port           int
	HostPort       int // 0 = none
	TLS, AsDefault bool
}

type apiContainer struct {
	Image         string
	Command, Args []string
	Ports         []struct {
		Name                    string
		ContainerPort, HostPort int
		Protocol                string
	}
}

type apiWorkload struct {
	kube.ObjectMeta `json:"metadata"`
	Spec            struct {
		Replicas *int // nil in a DaemonSet
		Template struct {
			Metadata struct{ Labels map[string]string }
			Spec     struct {
				HostNetwork bool
				Containers  []apiContainer
			}
		}
	}
}

// convertTraefik returns false for another program, and for a Traefik whose settings are in a file or its environment.
func convertTraefik(o *apiWorkload) (Traefik, bool) {
	pod := o.Spec.Template
	for _, c := range pod.Spec.Containers {
		flags := readFlags(slices.Concat(c.Command, c.Args))
		x := Traefik{Namespace: o.Namespace, Name: cleanName(o.Name), PodLabels: pod.Metadata.Labels, OnEveryNode: o.Spec.Replicas == nil,
			Major: majorOf(c.Image), Providers: map[string]Provider{}}
		for _, name := range []string{providerIngress, providerNginx, providerCRD, providerGateway} {
			if key := "providers." + name; flags.isOn(key) {
				x.Providers[name] = Provider{cmp.Or(flags[key+".ingressclass"], flags[key+".gatewayclass"]), list(flags[key+".namespaces"]), flags[key+".labelselector"]}
			}
		}
		if len(x.Providers) > 0 && flags["configfile"] == "" {
			x.Entries = readEntryPoints(flags, c, pod.Spec.HostNetwork)
			return x, x.OnEveryNode || *o.Spec.Replicas > 0
		}
	}
	return Traefik{}, false
}

// flags holds Traefik's arguments by their names in lower case, without the hyphens.
type flags map[string]string

func readFlags(args []string) flags {
	f := flags{}
	for i, arg := range args {
		key, value, hasValue := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		switch {
		case !strings.HasPrefix(arg, "-"):
			continue
		case hasValue:
		case i+1 < len(args) && !strings.HasPrefix(args[i+1], "-"):
			value = args[i+1]
		default:
			value = "true"
		}
		if key = strings.ToLower(key); strings.HasSuffix(key, ".namespaces") { // a list may be given in parts
			value += "," + f[key]
		}
		f[key] = value
	}
	return f
}

// isOn reports whether a section is switched on, which any of its settings does.
func (f flags) isOn(section string) bool {
	for key := range f {
		if strings.HasPrefix(key, section+".") {
			return true
		}
	}
	return strings.EqualFold(f[section], "true")
}

func readEntryPoints(f flags, c apiContainer, hostNetwork bool) (entries []EntryPoint) {
	for _, key := range slices.Sorted(maps.Keys(f)) {
		parts := strings.Split(key, ".")
		if len(parts) != 3 || parts[0] != "entrypoints" || parts[2] != "address" || len(entries) == maxPorts {
			continue
		}
		address := strings.TrimSuffix(strings.ToLower(f[key]), "/tcp")
		port, err := strconv.Atoi(address[strings.LastIndex(address, ":")+1:])
		if err != nil { // for UDP
			continue
		}
		section := "entrypoints." + parts[1]
		e := EntryPoint{Name: parts[1], Port: port, TLS: f.isOn(section + ".http.tls"), AsDefault: f.isOn(section + ".asdefault")}
		for _, p := range c.Ports {
			if p.ContainerPort == port && p.Protocol != "UDP" {
				e.PortName, e.HostPort = p.Name, p.HostPort
			}
		}
		if hostNetwork {
			e.HostPort = port
		}
		entries = append(entries, e)
	}
	return entries
}

// majorOf returns 3 for docker.io/traefik:v3.7.1, and 0 for a tag without a version.
func majorOf(image string) int {
	image, _, _ = strings.Cut(image, "@")
	major, _, _ := strings.Cut(strings.TrimPrefix(image[strings.LastIndex(image, ":")+1:], "v"), ".")
	n, _ := strconv.Atoi(major)
	return n
}

func providerOf(r *Route) string {
	switch {
	case r.Kind == kindIngress:
		return providerIngress
	case r.isTraefiks():
		return providerCRD
	}
	return providerGateway
}

// takes reports whether a Traefik serves a route. classes are the names of Traefik's IngressClasses.
func (x *Traefik) takes(r *Route, d door, classes []string) bool {
	p, reads := x.Providers[providerOf(r)]
	if !reads || len(p.Namespaces) > 0 && !slices.Contains(p.Namespaces, r.Namespace) {
		return false
	}
	if d.gateway != nil {
		return d.byTraefik && cmp.Or(p.Class, d.gateway.Class) == d.gateway.Class
	}
	selector, err := labels.Parse(p.Selector)
	switch {
	case err != nil || !selector.Matches(labels.Set(r.Labels)):
		return false
	case r.Router.Group == formerTraefikGroup && x.Major > 2:
		return false
	case r.Router.ByClassObject:
		return slices.Contains(classes, r.Class) && cmp.Or(p.Class, r.Class) == r.Class
	}
	return p.Class == r.Class || p.Class == "" && r.Class == traefikClass
}

// entriesOf returns the entry points at which a Traefik serves a route that it takes.
func (x *Traefik) entriesOf(r *Route, d door) []EntryPoint {
	hasDefaults := slices.ContainsFunc(x.Entries, func(e EntryPoint) bool { return e.AsDefault })
	return slices.DeleteFunc(slices.Clone(x.Entries), func(e EntryPoint) bool {
		switch {
		case d.gateway != nil: // A listener has the port of the pod.
			return e.Port != d.port
		case len(r.Router.EntryPoints) > 0:
			return !slices.ContainsFunc(r.Router.EntryPoints, func(name string) bool { return strings.EqualFold(name, e.Name) })
		}
		return e.Name == "traefik" || hasDefaults && !e.AsDefault // The former is for its dashboard.
	})
}

// isBehind reports whether a Service leads to the pods of a Traefik.
func (x *Traefik) isBehind(sv *Service) bool {
	return sv.Namespace == x.Namespace && len(sv.Selector) > 0 && labels.SelectorFromValidatedSet(sv.Selector).Matches(labels.Set(x.PodLabels))
}
