package kubesvc

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"relevo.dev/relevo/agent/services/dns"
)

// Labels of imports. Those of multicluster are from the multi-cluster Services API.
const (
	managedLabel      = "app.kubernetes.io/managed-by"
	sliceManagedLabel = "endpointslice.kubernetes.io/managed-by"
	importNameLabel   = "multicluster.kubernetes.io/service-name"
	sourceLabel       = "multicluster.kubernetes.io/source-cluster"
	headlessLabel     = "service.kubernetes.io/headless"
	manager           = "relevo.dev"
)

// imported has the fields that relevo sets in a Service or an EndpointSlice.
type imported struct {
	Metadata struct {
		Name   string            `json:"name"`
		Labels map[string]string `json:"labels"`
	} `json:"metadata"`
	Spec struct {
		ClusterIP string         `json:"clusterIP"`
		Ports     []importedPort `json:"ports"`
	} `json:"spec,omitzero"`
	AddressType string             `json:"addressType,omitempty"`
	Ports       []importedPort     `json:"ports,omitempty"`
	Endpoints   []importedEndpoint `json:"endpoints,omitempty"`
}

type importedPort struct {
	Name     string `json:"name"`
	Protocol string `json:"protocol"`
	Port     int    `json:"port"`
}

type importedEndpoint struct {
	Addresses  [1]string `json:"addresses"`
	Conditions struct {
		Ready bool `json:"ready"`
	} `json:"conditions"`
}

// importName returns the name of the Service for a service of a domain, such as photos-home. No domain can make
// a name of another: hyphens in a domain's name are doubled, and a name with a checksum begins as no other does.
func importName(service, domain string) string {
	label := dns.Label(service)
	name := label + "-" + strings.ReplaceAll(domain, "-", "--")
	if !strings.Contains(label, "--") && len(validation.IsDNS1035Label(name)) == 0 {
		return name
	}
	sum := sha256.Sum256([]byte(label + "." + domain))
	return fmt.Sprintf("x--%.40s-%x", name, sum[:8])
}

// importsOf returns the Services and EndpointSlices for the services of other domains, by name. The places of a
// service may differ in their ports, so each port has a slice of its own.
func importsOf(domains []dns.Domain) (services, endpoints map[string]imported) {
	services, endpoints = map[string]imported{}, map[string]imported{}
	for _, d := range domains {
		for _, s := range d.Services {
			if s.Port == 0 {
				continue
			}
			name := importName(s.Name, d.Name)
			sv := services[name]
			sv.Metadata.Name, sv.Spec.ClusterIP = name, "None"
			sv.Metadata.Labels = map[string]string{managedLabel: manager, importNameLabel: name, sourceLabel: d.Name}
			port := sv.addPort(s)
			services[name] = sv
			for _, a := range s.Addrs {
				family := "IPv6"
				if a.Is4() {
					family = "IPv4"
				}
				key := strings.ToLower(fmt.Sprintf("%s.%s-%d-%s", name, port.Protocol, port.Port, family))
				slice := endpoints[key]
				slice.Metadata.Name, slice.AddressType, slice.Ports = key, family, []importedPort{port}
				slice.Metadata.Labels = map[string]string{managedLabel: manager, importNameLabel: name, sourceLabel: d.Name,
					sliceManagedLabel: manager, serviceLabel: name, headlessLabel: ""}
				e := importedEndpoint{Addresses: [1]string{a.String()}}
				e.Conditions.Ready = true
				if !slices.Contains(slice.Endpoints, e) && len(slice.Endpoints) < maxSliceNodes {
					slice.Endpoints = append(slice.Endpoints, e)
				}
				endpoints[key] = slice
			}
		}
	}
	return services, endpoints
}

// addPort returns the Service's port for s. A new one is named after the type, or else after its number.
func (sv *imported) addPort(s dns.Service) importedPort {
	kind, protocol, _ := strings.Cut(strings.ToLower(s.Type), "._")
	port := importedPort{strings.TrimPrefix(kind, "_"), strings.ToUpper(protocol), int(s.Port)}
	free := len(validation.IsValidPortName(port.Name)) == 0 && !strings.HasPrefix(port.Name, "tcp-") && !strings.HasPrefix(port.Name, "udp-")
	for _, p := range sv.Spec.Ports {
		if p.Port == port.Port && p.Protocol == port.Protocol {
			return p
		}
		free = free && p.Name != port.Name
	}
	if !free {
		port.Name = fmt.Sprintf("%s-%d", protocol, s.Port)
	}
	sv.Spec.Ports = append(sv.Spec.Ports, port)
	return port
}
