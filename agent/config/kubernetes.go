package config

import (
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"

	"relevo.dev/relevo/agent/util/yamlread"
)

// Kubernetes configures what the agent does with the cluster on these hosts, apart from keeping
// its master alive.
type Kubernetes struct {
	// Services selects which Services are announced on the LAN. Only the master's agent
	// announces them.
	Services ServiceMode
	// Namespaces limits that to some namespaces; empty = all.
	Namespaces []string
	// Selector limits that to Services with these labels; "" = all.
	Selector string
	// LoadBalancer gives Services of that type an address.
	LoadBalancer bool
	// Conditions writes the health conditions of this host to its Node.
	Conditions bool
	// Node is the name of this host's Node object; "" = Config.Node.
	Node string
	// API is the server for both. Without a URL it is the candidate's own, while it is the
	// master.
	API KubernetesAPI
}

// ServiceMode selects the Services that are announced.
type ServiceMode string

// The modes.
const (
	ServicesOff       ServiceMode = "off"
	ServicesAnnotated ServiceMode = "annotated" // those with an annotation that asks for it
	ServicesAll       ServiceMode = "all"       // all that can be reached from outside the cluster
)

// KubernetesAPI tells how to reach an API server that may run on another host.
type KubernetesAPI struct {
	URL            string // "" = there is none
	ServerName     string // the name in the API's certificate; "" = that in URL. It is not in the file
	CAFile         string
	TokenFile      string // bearer token; "" = none
	ClientCertFile string // client certificate and key, both or none
	ClientKeyFile  string
}

// KubernetesAPI returns the API server for this host. local means that it only answers while
// this host is the master. ok is false if there is none.
func (c *Config) KubernetesAPI() (api KubernetesAPI, local, ok bool) {
	switch {
	case c.Kubernetes.API.URL != "":
		return c.Kubernetes.API, false, true
	case c.Candidate != nil:
		return c.Candidate.ControlPlane.API.access(), true, true
	}
	return KubernetesAPI{}, false, false
}

// access returns the part of a that [KubernetesAPI] has as well.
func (a API) access() KubernetesAPI {
	return KubernetesAPI{a.URL, a.ServerName, a.CAFile, a.TokenFile, a.ClientCertFile, a.ClientKeyFile}
}

func kubernetesDefaults() Kubernetes {
	return Kubernetes{Services: ServicesAnnotated, Namespaces: []string{}}
}

func kubernetes(k *Kubernetes) []field {
	return []field{
		value("services", oneOf(&k.Services, ServicesOff, ServicesAnnotated, ServicesAll)),
		value("namespaces", list(&k.Namespaces, 64, namespace)),
		value("selector", orEmpty(&k.Selector, selector(&k.Selector))),
		value("load_balancer", boolean(&k.LoadBalancer)),
		value("conditions", boolean(&k.Conditions)),
		value("node", orEmpty(&k.Node, nodeObject(&k.Node))),
		section("api", func() []field {
			a := &k.API
			return apiAccess(orEmpty(&a.URL, apiURL(&a.URL)), &a.CAFile, &a.TokenFile, &a.ClientCertFile, &a.ClientKeyFile)
		}),
	}
}

func namespace(s string) (string, error) {
	if len(validation.IsDNS1123Label(s)) > 0 {
		return "", fmt.Errorf("%s is not a namespace: 1 to 63 of a-z, 0-9 and - (not at the ends) are allowed", yamlread.Quote(s))
	}
	return s, nil
}

func selector(p *string) binding {
	return binding{*p, func(d *decoder, n *yaml.Node, path string) {
		if n.Kind == yaml.MappingNode {
			d.Fail(n, path, "is a section, but matchLabels and matchExpressions are not supported: write it as for `kubectl get -l`, such as announce=lan")
			return
		}
		s, ok := d.Text(n, path, "a label selector such as announce=lan")
		if !ok {
			return
		}
		if _, err := labels.Parse(s); err != nil || len(s) > 1024 {
			d.Fail(n, path, "%s is not a label selector, such as announce=lan,tier!=test: %v", yamlread.Quote(s), err)
			return
		}
		*p = s
	}}
}

func nodeObject(p *string) binding {
	return parsed(p, "the name of a Node", func(s string) (string, error) {
		if len(validation.IsDNS1123Subdomain(s)) > 0 {
			return "", fmt.Errorf("%s cannot be the name of a Node: see `kubectl get nodes`", yamlread.Quote(s))
		}
		return s, nil
	})
}

// kubernetesAPI checks the keys of the section kubernetes against each other.
func (d *decoder) kubernetesAPI(c *Config) {
	k := c.Kubernetes
	a := k.API
	if a.URL == "" {
		if a != (KubernetesAPI{}) && !d.failed("kubernetes.api.url") {
			d.Fail(d.nodes["kubernetes.api"], "kubernetes.api.url", "is missing: the other keys of kubernetes.api need it")
		}
		if k.Conditions && c.Candidate == nil && !d.failed("kubernetes.api.url") {
			d.Fail(d.nodes["kubernetes.conditions"], "kubernetes.conditions", "needs kubernetes.api on a host that is not a candidate: add its url, ca_file and token_file")
		}
		return
	}
	d.credentials("kubernetes.api", a, "is needed; `relevo kubernetes token` prints a token")
}

// credentials checks how the agent and an API server authenticate each other.
func (d *decoder) credentials(base string, a KubernetesAPI, needed string) {
	at := func(key string) string { return base + "." + key }
	if strings.HasPrefix(a.URL, "https:") {
		if a.CAFile == "" && !d.failed(at("ca_file")) {
			d.Fail(d.nodes[base], at("ca_file"), "is missing: the agent needs the cluster's CA to recognise the API server")
		}
		if a.TokenFile == "" && a.ClientCertFile == "" && a.ClientKeyFile == "" && !d.failed(at("token_file")) && !d.failed(at("client_cert_file")) {
			d.Fail(d.nodes[base], at("token_file"), "is missing: token_file, or client_cert_file with client_key_file, %s", needed)
		}
	}
	switch {
	case a.ClientCertFile != "" && a.ClientKeyFile == "":
		d.Fail(d.nodes[at("client_cert_file")], at("client_cert_file"), "has no key: client_key_file is needed with it")
	case a.ClientKeyFile != "" && a.ClientCertFile == "":
		d.Fail(d.nodes[at("client_key_file")], at("client_key_file"), "has no certificate: client_cert_file is needed with it")
	case a.ClientCertFile != "" && a.TokenFile != "":
		d.Fail(d.nodes[at("token_file")], at("token_file"), "cannot be used together with client_cert_file: remove one of them")
	}
}
