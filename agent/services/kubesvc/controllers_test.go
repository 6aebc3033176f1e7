package kubesvc

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// chartArgs are those of Traefik's chart, as k3s installs it.
var chartArgs = []string{"--entryPoints.metrics.address=:9100/tcp", "--entryPoints.traefik.address=:8080/tcp", "--entryPoints.web.address=:8000/tcp",
	"--entryPoints.websecure.address=:8443/tcp", "--entryPoints.websecure.http.tls=true", "--providers.kubernetescrd", "--providers.kubernetesingress"}

// installed returns a Traefik of the chart with more arguments, and its Service.
func installed(t *testing.T, name, version, addr string, more ...string) View {
	args, _ := json.Marshal(append(chartArgs[:len(chartArgs):len(chartArgs)], more...))
	x, ok := convertTraefik(decoded[apiWorkload](t, fmt.Sprintf(`{"metadata": {"name": %q, "namespace": "kube-system"}, "spec": {"replicas": 1, "template": {
		"metadata": {"labels": {"instance": %[1]q}}, "spec": {"containers": [{"image": "registry:5000/traefik:%s", "args": %s,
		"ports": [{"name": "web", "containerPort": 8000}, {"name": "websecure", "containerPort": 8443}]}]}}}}`, name, version, args)))
	if !ok {
		t.Fatal("it is no Traefik")
	}
	sv := balancer(name, addr)
	sv.Selector = x.PodLabels
	for i := range sv.Ports {
		sv.Ports[i].Target = sv.Ports[i].Name
	}
	return View{Traefiks: []Traefik{x}, AllServices: []Service{sv}, TraefikClasses: []string{name}}
}

// merged adds up views, routes, Gateways and Services. The Services are as old as their order says.
func merged(parts ...any) (v View) {
	for _, part := range parts {
		switch part := part.(type) {
		case View:
			v.AllServices = append(v.AllServices, part.AllServices...)
			v.Traefiks = append(v.Traefiks, part.Traefiks...)
			v.TraefikClasses = append(v.TraefikClasses, part.TraefikClasses...)
			v.Nodes = append(v.Nodes, part.Nodes...)
		case Route:
			v.Routes = append(v.Routes, part)
		case Gateway:
			v.Gateways = append(v.Gateways, part)
		case Service:
			v.AllServices = append(v.AllServices, part)
		}
	}
	for i := range v.AllServices {
		v.AllServices[i].Created = time.Unix(int64(i), 0)
	}
	return v
}

func changed[T any](value T, change func(*T)) T {
	change(&value)
	return value
}

type routeCase struct {
	view      View
	want, why string // want is a scheme, the end of an address and a port; "" = barred
}

func checkRoutes(t *testing.T, cases map[string]routeCase) {
	t.Helper()
	for name, c := range cases {
		offers, problems := Translate(c.view, annotated, atVIP)
		if len(offers) != 1 || offers[0].ID != "wiki.local" {
			t.Errorf("%s: %+v", name, offers)
			continue
		}
		o, got := offers[0], ""
		if !o.Barred {
			got = fmt.Sprintf("%s %s:%d", strings.TrimSuffix(o.Type[1:], "._tcp"), strings.TrimPrefix(o.Addrs[0].String(), "192.168.1"), o.Port)
		}
		warns := strings.Contains(c.why, "no rule serves")
		if got != c.want || !strings.Contains(o.Why, c.why) || warns != (len(problems) > 0) {
			t.Errorf("%s: %q, because %q; want %q, because %q; problems: %q", name, got, o.Why, c.want, c.why, problems)
		}
	}
}

const (
	wikiRule    = "Host(`wiki.local`)"
	wikiHost    = `"rules": [{"host": "wiki.local"}]`
	atTheMaster = `"loadBalancer": {"ingress": [{"ip": "192.168.1.11"}]}`
)

func TestWhichTraefik(t *testing.T) {
	const ofPrivate = `"kubernetes.io/ingress.class": "traefik-private"`
	k3s := installed(t, "traefik", "3.8.1", "192.168.1.11")
	private := installed(t, "inner", "v3.8.1", "192.168.1.201", "--providers.kubernetescrd.ingressClass=traefik-private", "--providers.kubernetesingress.ingressclass", "inner")
	with := func(args ...string) View { return installed(t, "traefik", "3.8.1", "192.168.1.11", args...) }
	plain := ingressRouteOf(t, "", wikiRule, "")
	former := changed(plain, func(r *Route) { r.Router.Group = formerTraefikGroup })
	parent := changed(ingressRouteOf(t, "", "PathPrefix(`/`)", `, "tls": {}`), func(r *Route) { r.Name = "parent" })
	child := ingressRouteOf(t, "", wikiRule, `, "parentRefs": [{"name": "parent"}]`)
	stream := convertIngressRoute(kindIngressRouteTCP, traefikGroup, decoded[apiIngressRoute](t, object("", `"routes": [{"match": "HostSNI(\"wiki.local\")"}], "tls": {"passthrough": true}`, "")))
	hostPort := with()
	hostPort.AllServices, hostPort.Traefiks[0].OnEveryNode, hostPort.Traefiks[0].Entries[2].HostPort = nil, true, 80
	unknown := func(name, addr string) Service { return balancer(name, addr) }
	checkRoutes(t, map[string]routeCase{
		"its class":                   {merged(k3s, private, ingressRouteOf(t, ofPrivate, wikiRule, "")), "http .201:80", ""},
		"its class in the spec":       {merged(k3s, private, ingressRouteOf(t, `"kubernetes.io/ingress.class": "traefik"`, wikiRule, `, "ingressClassName": "traefik-private"`)), "http .201:80", ""},
		"no class":                    {merged(private, k3s, plain), "http .100:80", ""},
		"no class, and none takes it": {merged(private, plain), "", "a route without a class"},
		"a class of nobody":           {merged(k3s, ingressRouteOf(t, ofPrivate, wikiRule, "")), "", "the class traefik-private"},
		"an Ingress that both take":   {merged(k3s, private, ingressOf(t, "", wikiHost+`, "ingressClassName": "inner"`, atTheMaster)), "http .201:80", ""},
		"a status that has stayed":    {merged(k3s, ingressOf(t, "", wikiHost+`, "ingressClassName": "nginx"`, atTheMaster)), "", "the class nginx"},
		"Traefik in place of nginx":   {merged(with("--providers.kubernetesingressnginx"), ingressOf(t, "", wikiHost+`, "ingressClassName": "nginx"`, atTheMaster)), "http .100:80", ""},
		"the served one of two":       {merged(k3s, ingressRouteOf(t, ofPrivate, wikiRule, `, "tls": {}`), plain), "http .100:80", ""},
		"other namespaces":            {merged(with("--providers.kubernetescrd.namespaces=a,b"), plain), "", "namespace"},
		"its namespace":               {merged(with("--providers.kubernetescrd.namespaces=default", "--providers.kubernetescrd.namespaces=b"), plain), "http .100:80", ""},
		"other labels":                {merged(with("--providers.kubernetescrd.labelSelector=zone=lan"), plain), "", "labels"},
		"its labels":                  {merged(with("--providers.kubernetescrd.labelSelector=zone=lan"), changed(plain, func(r *Route) { r.Labels = map[string]string{"zone": "lan"} })), "http .100:80", ""},
		"the former group, Traefik 2": {merged(installed(t, "traefik", "2.11.20", "192.168.1.11"), former), "http .100:80", ""},
		"the former group, Traefik 3": {merged(k3s, former), "", "ended with Traefik 2"},
		"TLS at every entry point":    {merged(k3s, ingressRouteOf(t, "", wikiRule, `, "tls": {}`)), "https .100:443", ""},
		"only HTTPS by default":       {merged(with("--entryPoints.websecure.asDefault=true"), plain), "https .100:443", ""},
		"an entry point in the pod":   {merged(k3s, ingressRouteOf(t, "", wikiRule, `, "entryPoints": ["traefik"]`)), "", "none of its entry points"},
		"a host port":                 {merged(hostPort, plain), "http .100:80", ""},
		"a parent":                    {merged(k3s, child, parent), "https .100:443", ""},
		"no parent":                   {merged(k3s, child), "", "parentRefs"},
		"its own parent":              {merged(k3s, changed(child, func(r *Route) { r.Name = "parent" })), "", "parentRefs"},
		"TLS that is passed on":       {merged(k3s, stream), "https .100:443", ""},

		"by name, its class":  {merged(unknown("traefik", "192.168.1.200"), unknown("traefik-private", "192.168.1.201"), ingressRouteOf(t, ofPrivate, wikiRule, "")), "http .201:80", "goes by the name"},
		"by name, no class":   {merged(unknown("traefik-private", "192.168.1.201"), unknown("traefik", "192.168.1.200"), plain), "http .200:80", ""},
		"by name, either one": {merged(unknown("traefik-a", "192.168.1.201"), unknown("traefik-b", "192.168.1.200"), plain), "", "either of"},
	})
}

func TestAddressOnTheLAN(t *testing.T) {
	const both = `"rules": [{"host": "wiki.example.org"}, {"host": "wiki.local"}]`
	target := func(addr string) string { return `"external-dns.alpha.kubernetes.io/target": "` + addr + `"` }
	reports := func(addr string) string { return `"loadBalancer": {"ingress": [{"ip": "` + addr + `"}]}` }
	k3s := installed(t, "traefik", "3.8.1", "192.168.1.11")
	inside := Service{Namespace: "kube-system", Name: "proxy", Type: "ClusterIP", ClusterIP: ip("10.43.0.9")}
	nginx := balancer("ingress-nginx-controller", "192.168.1.11")
	nginx.Ports = []ServicePort{{Name: "http", Protocol: "TCP", Port: 8080}}
	checkRoutes(t, map[string]routeCase{
		"a public target":                {merged(k3s, ingressOf(t, target("203.0.113.7"), both, atTheMaster)), "http .100:80", ""},
		"a public one for .local":        {merged(k3s, ingressOf(t, target("203.0.113.7"), wikiHost, atTheMaster)), "http .100:80", ""},
		"a private one for DNS":          {merged(k3s, ingressOf(t, target("10.8.0.1"), both, atTheMaster)), "http .100:80", ""},
		"one at a Traefik that declines": {merged(k3s, ingressOf(t, target("192.168.1.100"), wikiHost+`, "ingressClassName": "trafik"`, "")), "", "no such IngressClass"},
		"one beside that Traefik":        {merged(k3s, ingressOf(t, target("192.168.1.7"), wikiHost+`, "ingressClassName": "other"`, "")), "http .7:80", ""},
		"nothing but a target":           {merged(ingressOf(t, target("192.168.1.7"), both, "")), "http .7:80", ""},
		"a public status":                {merged(ingressOf(t, "", both, reports("203.0.113.7"))), "", "not on the LAN"},
		"a public load balancer":         {merged(installed(t, "traefik", "3", "203.0.113.7"), ingressOf(t, "", both, reports("203.0.113.7"))), "http .100:30080", ""},
		"a cluster IP":                   {merged(inside, ingressOf(t, "", both, reports("10.43.0.9"))), "", "only pods reach"},
		"nginx beside k3s's own":         {merged(k3s, nginx, ingressOf(t, "", wikiHost+`, "ingressClassName": "nginx"`, atTheMaster)), "http .100:8080", ""},
		"a host that is not there":       {merged(k3s, ingressOf(t, `"relevo.dev/host": "wiki"`, `"rules": [{"host": "wiki.example.org"}]`, "")), "", "no rule serves"},
		"a rule for all hosts":           {merged(k3s, ingressOf(t, `"relevo.dev/host": "wiki"`, `"rules": [{}]`, "")), "http .100:80", ""},
		"a default backend":              {merged(k3s, ingressOf(t, `"relevo.dev/host": "wiki"`, `"defaultBackend": {}`, "")), "http .100:80", ""},
		"a rule for a path":              {merged(k3s, ingressRouteOf(t, `"relevo.dev/host": "wiki"`, "PathPrefix(`/`)", "")), "http .100:80", ""},
		"an expression for it":           {merged(k3s, ingressRouteOf(t, `"relevo.dev/host": "wiki"`, "HostRegexp(`^wiki\\..+`)", "")), "http .100:80", ""},
		"an expression for others":       {merged(k3s, ingressRouteOf(t, `"relevo.dev/host": "wiki"`, "HostRegexp(`^shop\\..+`)", "")), "", "no rule serves"},
	})

	university := Place{Node: "n1", Addr: ip("198.51.100.11")}
	if offers, _ := Translate(merged(ingressOf(t, "", wikiHost, reports("198.51.100.200"))), annotated, university); offers[0].Barred {
		t.Errorf("a LAN with public addresses: %s", offers[0].Why)
	}
}

// TestMasterHasJustBooted: ServiceLB lists only the other Node.
func TestMasterHasJustBooted(t *testing.T) {
	const enable, pool = serviceLBLabels + "enablelb", serviceLBLabels + "lbpool"
	cluster := func(master, other map[string]string, change func(*Service)) View {
		v := merged(installed(t, "traefik", "3", "192.168.1.12"), ingressOf(t, "", wikiHost, ""))
		v.Nodes = []Node{{Name: "n1", Internal: []netip.Addr{atVIP.Addr}, Labels: master}, {Name: "n2", Internal: []netip.Addr{ip("192.168.1.12")}, Ready: true, Labels: other}}
		change(&v.AllServices[0])
		return v
	}
	same := func(*Service) {}
	inPool := func(sv *Service) { sv.Pool = "a" }
	checkRoutes(t, map[string]routeCase{
		"it stays":                 {cluster(nil, nil, same), "http .100:80", ""},
		"ServiceLB is on both":     {cluster(map[string]string{enable: "true"}, map[string]string{enable: "true"}, same), "http .100:80", ""},
		"ServiceLB is kept off it": {cluster(nil, map[string]string{enable: "true"}, same), "http .12:80", ""},
		"it is in the pool":        {cluster(map[string]string{pool: "a"}, nil, inPool), "http .100:80", ""},
		"it is in another pool":    {cluster(map[string]string{pool: "b"}, nil, inPool), "http .12:80", ""},
		"only Nodes with a pod":    {cluster(nil, nil, func(sv *Service) { sv.Local = true }), "http .12:80", ""},
		"MetalLB":                  {cluster(nil, nil, func(sv *Service) { sv.Pooled = true }), "http .12:80", ""},
	})
}

func TestGatewayAPI(t *testing.T) {
	const (
		toGateway = `{"name": "gw"}`
		toSet     = `{"kind": "ListenerSet", "name": "gw"}`
		wiki      = `"hostnames": ["wiki.local"], "parentRefs": [` + toGateway + `]`
		at8080    = `{"name": "a", "protocol": "HTTP", "port": 8080}`
		secure    = `{"name": "b", "protocol": "HTTPS", "port": 443, "hostname": "wiki.local"}`
		inPod     = `{"name": "web", "protocol": "HTTP", "port": 8000}`
	)
	listening := func(kind, listeners, status string) Gateway {
		g := convertGateway(kind, decoded[apiGateway](t, object("", `"gatewayClassName": "traefik", "parentRef": {"name": "gw"}, "listeners": [`+listeners+`]`, status)))
		g.Name = "gw"
		return g
	}
	gateway := func(listeners string) Gateway {
		return listening(kindGateway, listeners, `"addresses": [{"value": "192.168.1.11"}]`)
	}
	judged := func(kind, spec, parent, controller, status string) Route {
		return convertGatewayRoute(kind, decoded[apiGatewayRoute](t, object("", spec, fmt.Sprintf(`"parents": [{"parentRef": %s, "controllerName": %q,
			"conditions": [{"type": "Accepted", "status": %q, "reason": "NotAllowedByListeners"}]}]`, parent, controller, status))))
	}
	accepted := func(spec string) Route { return judged(kindHTTPRoute, spec, toGateway, "example.org/other", "True") }
	byTraefik := judged(kindHTTPRoute, wiki, toGateway, traefikGatewayController, "True")
	k3s := installed(t, "traefik", "3.8.1", "192.168.1.11", "--providers.kubernetesgateway", "--entryPoints.lan.address=:8081")
	exposed := installed(t, "traefik", "3.8.1", "192.168.1.11", "--providers.kubernetesgateway", "--entryPoints.lan.address=:8081")
	exposed.AllServices[0].Ports = append(exposed.AllServices[0].Ports, ServicePort{Protocol: "TCP", Port: 81, Target: "8081"})
	at8081 := gateway(`{"name": "a", "protocol": "HTTP", "port": 8081}`)
	envoy := Service{Name: "envoy-default-gw-1a2b", Type: "NodePort", Ports: []ServicePort{{Protocol: "TCP", Port: 8080, NodePort: 31080}}}
	master := View{Nodes: []Node{{Name: "n1", Internal: []netip.Addr{atVIP.Addr}}}}
	elsewhere := changed(accepted(wiki), func(r *Route) { r.Namespace = "shop" })
	noCertificate := `"addresses": [{"value": "192.168.1.11"}], "listeners": [{"name": "b", "conditions": [{"type": "Programmed", "status": "False", "reason": "Invalid"}]}]`
	checkRoutes(t, map[string]routeCase{
		"port 8080 beside Traefik":     {merged(k3s, gateway(at8080), accepted(wiki)), "http .100:8080", ""},
		"beside an unknown Traefik":    {merged(k3s.AllServices[0], gateway(at8080), accepted(wiki)), "http .100:8080", ""},
		"its node port":                {merged(k3s, envoy, master, gateway(at8080), accepted(wiki)), "http .100:31080", ""},
		"no address":                   {merged(k3s, listening(kindGateway, at8080, ""), accepted(wiki)), "", "has no address"},
		"Traefik's port in its pod":    {merged(k3s, gateway(inPod), byTraefik), "http .100:80", ""},
		"the same, unknown":            {merged(k3s.AllServices[0], gateway(inPod), byTraefik), "http .100:80", ""},
		"another port of Traefik":      {merged(exposed, at8081, byTraefik), "http .100:81", ""},
		"which its Service lacks":      {merged(k3s, at8081, byTraefik), "", "none of its entry points"},
		"its listener's name":          {merged(gateway(at8080+","+secure), accepted(`"parentRefs": [`+toGateway+`]`)), "https .100:443", ""},
		"a wildcard, and that name":    {merged(gateway(secure), accepted(`"hostnames": ["*.local"], "parentRefs": [`+toGateway+`]`)), "https .100:443", ""},
		"a listener that is broken":    {merged(listening(kindGateway, at8080+","+secure, noCertificate), accepted(wiki)), "http .100:8080", ""},
		"one for its own namespace":    {merged(gateway(secure+`, {"protocol": "HTTP", "port": 80, "allowedRoutes": {"namespaces": {"from": "All"}}}`), elsewhere), "http .100:80", ""},
		"a ListenerSet":                {merged(gateway(at8080), listening(kindListenerSet, secure, ""), judged(kindHTTPRoute, `"parentRefs": [`+toSet+`]`, toSet, "x", "True")), "https .100:443", ""},
		"a default Gateway":            {merged(gateway(at8080), accepted(`"hostnames": ["wiki.local"], "useDefaultGateways": "All"`)), "http .100:8080", ""},
		"a parent that it had":         {merged(gateway(at8080), accepted(`"hostnames": ["wiki.local"]`)), "", "no Gateway has accepted"},
		"a Gateway that refuses":       {merged(gateway(at8080), judged(kindHTTPRoute, wiki, toGateway, "x", "False")), "", "NotAllowedByListeners"},
		"a Gateway that is gone":       {merged(accepted(wiki)), "", "default/gw does not exist"},
		"a Gateway without controller": {merged(gateway(at8080), convertGatewayRoute(kindHTTPRoute, decoded[apiGatewayRoute](t, object("", wiki, "")))), "", "no Gateway has accepted"},
		"a GRPCRoute":                  {merged(gateway(at8080), judged(kindGRPCRoute, wiki, toGateway, "x", "True")), "grpc .100:8080", ""},
		"a TLSRoute":                   {merged(gateway(at8080+`, {"protocol": "TLS", "port": 8883}`), judged(kindTLSRoute, wiki, toGateway, "x", "True")), "kube-service .100:8883", ""},
	})
}

func FuzzTraefikArguments(f *testing.F) {
	f.Add("--providers.kubernetescrd.labelselector=a in (b) --entrypoints.web.address :80", "traefik:v3@sha256:1")
	f.Add("--providers.kubernetescrd --entrypoints..address= - --", ":")
	f.Fuzz(func(t *testing.T, args, image string) {
		var o apiWorkload
		o.Spec.Template.Spec.Containers = []apiContainer{{Image: image, Args: strings.Split(args, " ")}}
		x, _ := convertTraefik(&o)
		offers, _ := Translate(merged(View{Traefiks: []Traefik{x}}, ingressRouteOf(t, "", wikiRule, "")), annotated, atVIP)
		if len(offers) != 1 || !offers[0].Barred {
			t.Errorf("a Traefik without a Service and a host port has %+v", offers)
		}
	})
}

func TestServiceWithOnlyAPublicAddress(t *testing.T) {
	sv := edited(t, `"type": "NodePort"`, `"type": "ClusterIP", "externalIPs": ["203.0.113.7"]`)
	if offers, problems := Translate(view(sv), annotated, atVIP); len(offers) > 0 || !strings.Contains(fmt.Sprint(problems), "203.0.113.7 is not on the LAN") {
		t.Errorf("it offers %+v, and reports %q", offers, problems)
	}
}
