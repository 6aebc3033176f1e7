package judge

import (
	"cmp"
	"net"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

const (
	nameLabel      = "app.kubernetes.io/name"
	componentLabel = "app.kubernetes.io/component"
)

// Network has the objects through which clients reach pods.
type Network struct {
	VIP       string
	Services  []KubeService
	Ingresses []Ingress
	Classes   []IngressClass
}

// KubeService is a Service of Kubernetes.
type KubeService struct {
	Metadata struct{ Namespace, Name string }
	Spec     struct {
		Type        string
		Selector    map[string]string
		ExternalIPs []string
		Ports       []servicePort
	}
	Status balancerStatus
}

type servicePort struct {
	Name, Protocol, AppProtocol string
	Port, NodePort              int
}

type balancerStatus struct {
	LoadBalancer struct{ Ingress []struct{ IP string } }
}

// Ingress has the routes of an Ingress.
type Ingress struct {
	Metadata kube.ObjectMeta
	Spec     struct {
		IngressClassName string
		DefaultBackend   backend
		TLS              []struct{}
		Rules            []struct {
			Host string
			HTTP struct {
				Paths []struct {
					Path    string
					Backend backend
				}
			}
		}
	}
	Status balancerStatus
}

type backend struct{ Service struct{ Name string } }

// IngressClass names the program that serves some Ingresses.
type IngressClass struct {
	Metadata kube.ObjectMeta
	Spec     struct{ Controller string }
}

// entrances is how clients reach a workload.
type entrances struct {
	ingresses  []Ingress
	ingressURL string
	direct     bool // by a NodePort or a LoadBalancer
	directURL  string
}

func (w workload) findEntrances() (e entrances) {
	x := w.cluster
	for _, service := range x.Network.Services {
		if service.Metadata.Namespace != w.Metadata.Namespace || !service.selects(w.Spec.Template.Metadata.Labels) {
			continue
		}
		e.direct = e.direct || service.Spec.Type == "NodePort" || service.Spec.Type == "LoadBalancer" || len(service.Spec.ExternalIPs) > 0
		e.directURL = cmp.Or(e.directURL, x.urlOf(service))
		for _, ingress := range x.Network.Ingresses {
			if link, leads := x.routeTo(service, ingress); leads {
				e.ingresses = append(e.ingresses, ingress)
				e.ingressURL = cmp.Or(e.ingressURL, link)
			}
		}
	}
	return e
}

func (s KubeService) selects(labels map[string]string) bool {
	for key, value := range s.Spec.Selector {
		if labels[key] != value {
			return false
		}
	}
	return len(s.Spec.Selector) > 0
}

// addressOf returns the address of a load balancer, or "". One that uses the Nodes' addresses also answers at the
// virtual IP, which outlives a host.
func (x *index) addressOf(status balancerStatus) string {
	if len(status.LoadBalancer.Ingress) == 0 {
		return ""
	}
	address := status.LoadBalancer.Ingress[0].IP
	if slices.ContainsFunc(x.Hosts, func(h Host) bool { return h.Node.Address == address }) {
		return cmp.Or(x.Network.VIP, address)
	}
	return address
}

// urlOf returns where a browser reaches a Service, or "".
func (x *index) urlOf(service KubeService) string {
	address := x.addressOf(service.Status)
	for _, port := range service.Spec.Ports {
		switch scheme := port.scheme(); {
		case scheme == "":
		case address != "":
			return scheme + "://" + net.JoinHostPort(address, strconv.Itoa(port.Port)) + "/"
		case port.NodePort != 0 && x.Network.VIP != "":
			return scheme + "://" + net.JoinHostPort(x.Network.VIP, strconv.Itoa(port.NodePort)) + "/"
		}
	}
	return ""
}

// scheme guesses whether a port speaks HTTP or HTTPS, and returns "" for neither.
func (p servicePort) scheme() string {
	const mqttOverTLS = 8883
	name := cmp.Or(p.AppProtocol, p.Name)
	usual := slices.Contains([]int{80, 1880, 3000, 3001, 5000, 9000}, p.Port) || (p.Port/1000 == 8 && p.Port != mqttOverTLS)
	switch {
	case cmp.Or(p.Protocol, "TCP") != "TCP":
	case strings.Contains(name, "https"), p.Port%1000 == 443:
		return "https"
	case strings.Contains(name, "http"), name == "web", name == "ui", usual:
		return "http"
	}
	return ""
}

// routeTo reports whether an Ingress leads to a Service. The link is "" for a wildcard.
func (x *index) routeTo(service KubeService, ingress Ingress) (link string, leads bool) {
	if ingress.Metadata.Namespace != service.Metadata.Namespace {
		return "", false
	}
	for _, rule := range ingress.Spec.Rules {
		for _, route := range rule.HTTP.Paths {
			if route.Backend.Service.Name == service.Metadata.Name {
				return x.linkOf(ingress, rule.Host, route.Path), true
			}
		}
	}
	return x.linkOf(ingress, "", ""), ingress.Spec.DefaultBackend.Service.Name == service.Metadata.Name
}

func (x *index) linkOf(ingress Ingress, host, prefix string) string {
	if i := strings.IndexAny(prefix, "(*["); i >= 0 { // a regular expression
		prefix = prefix[:i]
	}
	link := url.URL{Scheme: "http", Host: cmp.Or(host, x.addressOf(ingress.Status), x.Network.VIP), Path: cmp.Or(prefix, "/")}
	if len(ingress.Spec.TLS) > 0 {
		link.Scheme = "https"
	}
	if link.Host == "" || strings.ContainsAny(link.Host, "*:") {
		return ""
	}
	return link.String()
}

// controllerNames returns what the controller of an Ingress may be called. Kubernetes has no reference from a class to
// its pods, so this goes by convention: "traefik.io/ingress-controller" is traefik, and "k8s.io/ingress-nginx" is
// ingress-nginx.
func (n Network) controllerNames(ingress Ingress) (names []string) {
	wanted := cmp.Or(ingress.Spec.IngressClassName, ingress.Metadata.Annotations["kubernetes.io/ingress.class"])
	if wanted == "" || wanted == "traefik" { // It needs no IngressClass.
		names = append(names, "traefik")
	}
	for _, class := range n.Classes {
		if wanted == "" || wanted == class.Metadata.Name {
			maker, _, _ := strings.Cut(class.Spec.Controller, ".")
			names = append(names, cmp.Or(class.Metadata.Labels[nameLabel], maker), path.Base(class.Spec.Controller))
		}
	}
	return names
}

// failedController returns the controller of some Ingresses if it is known, and none that could serve them runs.
func (x *index) failedController(ingresses []Ingress, all []Service) (failed *Service) {
	for _, ingress := range ingresses {
		names := x.Network.controllerNames(ingress)
		matches := func(name string, labels map[string]string) bool {
			return slices.Contains(names, cmp.Or(labels[nameLabel], name)) && labels[componentLabel] != "default-backend"
		}
		isController := func(s Service) bool { return matches(s.Name, s.labels) }
		i := slices.IndexFunc(all, isController)
		if i < 0 || slices.ContainsFunc(all, func(s Service) bool { return isController(s) && s.Ready > 0 }) {
			return nil
		}
		if slices.ContainsFunc(x.Pods, func(p Pod) bool { return p.Owner.Kind == "DaemonSet" && p.Ready && matches(p.Owner.Name, p.labels) }) {
			return nil
		}
		failed = &all[i]
	}
	return failed
}

// markUnreachable finds the workloads to which only a failed ingress controller leads. That has the alarm and the advice.
func (x *index) markUnreachable(all []Service) {
	for i := range all {
		s := &all[i]
		s.URL = cmp.Or(s.entrances.ingressURL, s.entrances.directURL)
		switch controller := x.failedController(s.entrances.ingresses, all); {
		case controller == nil || s.State != api.WorkloadRunning:
		case s.entrances.direct:
			s.URL = cmp.Or(s.entrances.directURL, s.URL)
		default:
			s.State = api.WorkloadUnreachable
			s.Behind = controller.Title
			s.Since = controller.Since
			s.Cause = api.CauseIngress // Any advice keeps its values.
			s.Why = "its ingress controller " + controller.Title + " is " + string(controller.State)
			s.Incident = cmp.Or(s.Incident, controller.Incident)
		}
	}
}
