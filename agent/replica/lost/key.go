package lost

import "strings"

// Key holds the parts of a datastore's key. Fields that the key does not have are empty.
type Key struct {
	// Resource is the plural, with its group where the key has one: pods,
	// apiservices.apiregistration.k8s.io.
	Resource  string `json:"resource,omitempty"`
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name"` // the whole key if it is not one of Kubernetes
}

// registryPrefix begins the keys of the API server, in k3s and kubeadm alike.
const registryPrefix = "/registry/"

// apiNames are the API's names of resources that have another name in the datastore.
var apiNames = map[string]string{
	"minions":            "nodes",
	"services/specs":     "services",
	"services/endpoints": "endpoints",
	"controllers":        "replicationcontrollers",
	"ingress":            "ingresses",
}

// parseKey splits a key. It accepts every key: users choose them, and other programs may use
// the datastore, too.
//
//	/registry/RESOURCE/NAME                      built-in resources without a namespace
//	/registry/RESOURCE/NAMESPACE/NAME            and with one
//	/registry/GROUP/RESOURCE/[NAMESPACE/]NAME    custom resources, CRDs, API services; a group has a dot
func parseKey(key string) Key {
	rest, ok := strings.CutPrefix(key, registryPrefix)
	if !ok {
		return Key{Name: key}
	}
	resource, rest, ok := strings.Cut(rest, "/")
	if !ok {
		return Key{Name: key} // /registry/health
	}
	if strings.Contains(resource, ".") { // an API group, which the resource follows
		plural, after, ok := strings.Cut(rest, "/")
		if !ok {
			return Key{Name: key}
		}
		resource = plural + "." + resource
		rest = after
	} else if kind, after, ok := strings.Cut(rest, "/"); ok && resource == "services" { // services/specs or services/endpoints
		resource += "/" + kind
		rest = after
	}
	if name, ok := apiNames[resource]; ok {
		resource = name
	}
	k := Key{Resource: resource, Name: rest}
	// The name of an object has no slash. If there are more parts, all of them stay in the name.
	if ns, name, ok := strings.Cut(rest, "/"); ok && ns != "" && name != "" {
		k.Namespace = ns
		k.Name = name
	}
	if resource == "" || k.Name == "" {
		return Key{Name: key}
	}
	return k
}

// routineResources are those that Kubernetes writes all the time for itself, and would write again: heartbeats, locks,
// and events. Endpoints are not among them, because people write some Endpoints.
var routineResources = map[string]bool{"leases": true, "events": true, "masterleases": true, "peerserverleases": true}

// IsRoutine reports whether Kubernetes, kine or relevo write the object all the time for themselves, as they do Leases
// and Events. Losing such a write does no harm.
func (k Key) IsRoutine() bool {
	switch {
	case routineResources[k.Resource]:
		return true
	case k.Resource == "configmaps":
		return k.Namespace == "kube-system" && k.Name == "relevo-canary"
	case k.Resource == "endpoints", k.Resource == "endpointslices": // An API server rewrites its own at each start and stop.
		return k.Namespace == "default" && k.Name == "kubernetes"
	}
	return k.Resource == "" && k.Name == "/registry/health"
}

// IsRoutineKey reports whether a key of the datastore names an object that is rewritten all the time, such as a Lease or an
// Event, so that losing a write does no harm; see [Key.IsRoutine].
func IsRoutineKey(key string) bool { return parseKey(key).IsRoutine() }
