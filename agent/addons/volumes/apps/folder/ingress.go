package folder

import (
	"maps"
	"slices"
	"strconv"
	"strings"
)

// The objects that an application has while it is served by HTTPS.
const (
	// Web is the name of its Ingress. It also names the Service of the web port, if other ports stay node ports.
	Web = "relevo-web"
	// Certificate is the name of the Secret that the Ingress uses, or a broker. It is no part of a release, since it is renewed.
	Certificate = "relevo-tls"
	// Redirect is the name of the objects by which Traefik sends plain HTTP to HTTPS.
	Redirect = "relevo-redirect"
)

const (
	// WebPort is the name of a main port that speaks plain HTTP.
	WebPort = "http"
	// MQTTPort is the name of a broker's main port. With `https: true` the broker itself does TLS there.
	MQTTPort = "mqtt"
	// annotationPrefix begins the annotations that announce an object on the LAN.
	annotationPrefix = "relevo.dev/"
)

// controllerAnnotations keep an Ingress off plain HTTP. A controller ignores those of the others.
var controllerAnnotations = map[string]any{
	// Without it Traefik also serves the host on port 80, whatever spec.tls says. With it, only [Folder.Redirection] is there.
	"traefik.ingress.kubernetes.io/router.tls":    "true",
	"nginx.ingress.kubernetes.io/ssl-redirect":    "true",
	"nginx.ingress.kubernetes.io/proxy-body-size": "0", // The default refuses uploads over 1 MB.
}

// IsSecurableBroker reports whether the application does TLS at its MQTT port if its URL says so.
func (f *Folder) IsSecurableBroker() bool { return f.HTTPS && f.MainPort().Name == MQTTPort }

// mainService returns the Service that has the main port, or nil.
func mainService(objects []Object) Object {
	if i := slices.IndexFunc(objects, func(o Object) bool { return len(o.NodePorts()) > 0 }); i >= 0 {
		return objects[i]
	}
	return nil
}

// moveBehindIngress takes the main port of an announced Service off the LAN. It changes that Service, and returns the
// further objects that serve the port at https://host.
func (f *Folder) moveBehindIngress(service Object, host, class string) (added []Object) {
	main := f.MainPort()
	announced := takeAnnouncement(service)
	spec := service.ensureMap("spec")
	ports, _ := spec["ports"].([]any)
	web := mapsAt(spec, "ports")[0] // Each port of a NodePort Service is fixed, so the main one is the first.
	delete(web, "nodePort")
	backend := service.Name()
	if len(ports) == 1 {
		spec["type"] = "ClusterIP"
		delete(spec, "externalTrafficPolicy")
	} else {
		// Kubernetes gives every port of a NodePort Service a node port. The others stay where they are, because a
		// dry run refuses a node port that changes its Service.
		spec["ports"] = ports[1:]
		maps.Copy(service.ensureMap("metadata", "annotations"), announcementWithout(announced, main))
		backend = Web
		added = append(added, NewObject(f.Name, "v1", "Service", Web, Object{"spec": map[string]any{
			"selector": spec["selector"],
			"ports":    []any{web},
		}}))
	}

	annotations := maps.Clone(controllerAnnotations)
	for key, value := range announced {
		setting := strings.TrimPrefix(key, annotationPrefix)
		if slices.Contains([]string{"name", "description", "cloudy", "domains"}, setting) || strings.HasPrefix(setting, "txt.") {
			annotations[key] = value
		}
	}
	route := Object{
		"path":     "/",
		"pathType": "Prefix",
		"backend":  Object{"service": Object{"name": backend, "port": Object{"number": main.Port}}},
	}
	return append(added, NewObject(f.Name, "networking.k8s.io/v1", "Ingress", Web, Object{
		"metadata": map[string]any{"annotations": annotations},
		"spec": Object{
			"ingressClassName": class,
			"tls":              []Object{{"hosts": []string{host}, "secretName": Certificate}},
			"rules":            []Object{{"host": host, "http": Object{"paths": []Object{route}}}},
		},
	}))
}

// Redirection returns the objects that make the Traefik of a class answer http://host with a redirect. Their route
// leads to no pod, so that it exposes nothing even if another Traefik takes it.
func (f *Folder) Redirection(host, class string) []Object {
	const group = "traefik.io/v1alpha1"
	annotations := map[string]any{annotationPrefix + "publish": "false"}
	if class != "traefik" { // That Traefik takes routes without a class, and would log that the annotation is deprecated.
		annotations["kubernetes.io/ingress.class"] = class // Older versions have no field for it.
	}
	route := Object{
		"kind":        "Rule",
		"match":       "Host(`" + host + "`)",
		"priority":    1, // It is at the entry point for HTTPS, too, where the Ingress has to win.
		"middlewares": []Object{{"name": Redirect}},
		"services":    []Object{{"kind": "TraefikService", "name": "noop@internal"}},
	}
	return []Object{
		NewObject(f.Name, group, "Middleware", Redirect, Object{"spec": Object{"redirectScheme": Object{"scheme": "https"}}}),
		NewObject(f.Name, group, "IngressRoute", Redirect, Object{
			"metadata": map[string]any{"annotations": annotations},
			"spec":     Object{"routes": []Object{route}},
		}),
	}
}

// takeAnnouncement removes the annotations that announce a Service, and returns them.
func takeAnnouncement(service Object) map[string]any {
	taken := map[string]any{}
	annotations := service.ensureMap("metadata", "annotations")
	for key, value := range annotations {
		if strings.HasPrefix(key, annotationPrefix) {
			taken[key] = value
			delete(annotations, key)
		}
	}
	return taken
}

// announcementWithout returns the annotations that announce a Service after it has lost a port.
func announcementWithout(announced map[string]any, lost Port) map[string]any {
	const portsKey = annotationPrefix + "ports"
	listed, _ := announced[portsKey].(string)
	if listed == "" { // All its ports are announced.
		return announced
	}
	left := slices.DeleteFunc(strings.Fields(strings.ReplaceAll(listed, ",", " ")), func(port string) bool {
		return port == lost.Name || port == strconv.Itoa(lost.Port)
	})
	if len(left) == 0 {
		return map[string]any{annotationPrefix + "publish": "false"}
	}
	rest := maps.Clone(announced)
	rest[portsKey] = strings.Join(left, ",")
	return rest
}
