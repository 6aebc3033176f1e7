package kubesvc

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/avahi"
)

func decoded[O any](t testing.TB, text string) *O {
	t.Helper()
	var o O
	if err := json.Unmarshal([]byte(text), &o); err != nil {
		t.Fatalf("%v in %s", err, text)
	}
	return &o
}

// object has the name r. Its parts are the insides of JSON objects.
func object(annotations, spec, status string) string {
	return fmt.Sprintf(`{"metadata": {"name": "r", "namespace": "default", "annotations": {%s}}, "spec": {%s}, "status": {%s}}`, annotations, spec, status)
}

// showNames writes each offer as a line: name|type names first-address port texts, and why.
func showNames(offers []Offer) string {
	var lines []string
	for _, o := range offers {
		line := fmt.Sprint(o.Name, "|", o.Type, " ", o.Names, " ", o.Addrs[:min(1, len(o.Addrs))], " ", o.Port, " ", strings.Join(o.TXT, ","))
		if o.Barred {
			line = o.Name + " barred"
		}
		lines = append(lines, strings.TrimSpace(line))
	}
	return strings.Join(lines, "\n")
}

func balancer(name string, addrs ...string) Service {
	sv := Service{Namespace: "kube-system", Name: name, Type: "LoadBalancer",
		Ports: []ServicePort{{Name: "web", Protocol: "TCP", Port: 80, NodePort: 30080}, {Name: "websecure", Protocol: "TCP", Port: 443, NodePort: 30443}}}
	for _, a := range addrs {
		sv.LoadBalancer = append(sv.LoadBalancer, ip(a))
	}
	return sv
}

func ingressOf(t testing.TB, annotations, spec, status string) Route {
	return convertIngress(decoded[apiIngress](t, object(annotations, spec, status)))
}

func ingressRouteOf(t testing.TB, annotations, rule, more string) Route {
	spec := fmt.Sprintf(`"routes": [{"match": %q}]%s`, rule, more)
	return convertIngressRoute(kindIngressRoute, traefikGroup, decoded[apiIngressRoute](t, object(annotations, spec, "")))
}

func TestRoutes(t *testing.T) {
	const (
		wiki      = `"rules": [{"host": "wiki.local"}]`
		atNodes   = `"loadBalancer": {"ingress": [{"ip": "192.168.1.11"}, {"ip": "192.168.1.12"}]}`
		atOwnIP   = `"loadBalancer": {"ingress": [{"ip": "192.168.1.200"}]}`
		wikiAtVIP = "wiki|_http._tcp [wiki] [192.168.1.100] 80"
	)
	ingress := func(annotations, spec, status string) Route { return ingressOf(t, annotations, spec, status) }
	traefik := func(rule, more string) Route { return ingressRouteOf(t, "", rule, more) }
	routes := func(all ...Route) View { return View{Routes: all} }
	behind := func(controller Service, all ...Route) View {
		return View{AllServices: []Service{controller}, Routes: all}
	}
	nginx, pooled := balancer("ingress-nginx-controller"), balancer("traefik", "192.168.1.11")
	nginx.Type, pooled.Pooled = "NodePort", true
	nodes := []Node{{Name: "n1", Internal: []netip.Addr{atVIP.Addr}, Ready: true}}
	place := atVIP
	place.Members = []string{"n1", "n2"}

	for name, c := range map[string]struct {
		view      View
		want, why string
	}{
		"an Ingress at the Nodes":  {routes(ingress("", wiki, atNodes)), wikiAtVIP, ""},
		"at an address of its own": {routes(ingress("", wiki, atOwnIP)), "wiki|_http._tcp [wiki] [192.168.1.200] 80", ""},
		"without a controller":     {routes(ingress("", wiki, "")), "wiki barred", "no controller was found"},
		"before its status":        {behind(balancer("traefik", "192.168.1.200"), ingress("", wiki, "")), "wiki|_http._tcp [wiki] [192.168.1.200] 80", ""},
		"another class's Service":  {behind(balancer("traefik", "192.168.1.201"), ingress("", wiki+`, "ingressClassName": "nginx"`, atOwnIP)), "wiki|_http._tcp [wiki] [192.168.1.200] 80", ""},
		"MetalLB at the master's":  {behind(pooled, ingress("", wiki, atNodes)), "wiki|_http._tcp [wiki] [192.168.1.11] 80", ""},
		"a controller's node port": {View{AllServices: []Service{nginx}, Nodes: nodes, Routes: []Route{ingress("", wiki+`, "ingressClassName": "nginx"`, atNodes)}}, "wiki|_http._tcp [wiki] [192.168.1.100] 30080", ""},
		"TLS for one of two hosts": {routes(ingress("", `"tls": [{"hosts": ["a.local"]}], "rules": [{"host": "a.local"}, {"host": "b.local"}]`, atNodes)), "a|_https._tcp [a] [192.168.1.100] 443\nb|_http._tcp [b] [192.168.1.100] 80", ""},
		"TLS by Traefik's word":    {routes(ingress(`"traefik.ingress.kubernetes.io/router.tls": "true"`, wiki, atNodes)), "wiki|_https._tcp [wiki] [192.168.1.100] 443", ""},
		"a redirect beside TLS":    {routes(ingress("", wiki, atNodes), ingress("", wiki+`, "tls": [{}]`, atNodes)), "wiki|_https._tcp [wiki] [192.168.1.100] 443", ""},
		"the shortest path":        {routes(ingress("", `"rules": [{"host": "wiki.local", "http": {"paths": [{"path": "/w/api"}, {"path": "/w(/|$)(.*)"}]}}]`, atNodes)), wikiAtVIP + " path=/w", ""},
		"opted out":                {routes(ingress(`"relevo.dev/publish": "False"`, wiki, atNodes)), "", ""},
		"a name in DNS":            {routes(ingress("", `"rules": [{"host": "wiki.example.org"}]`, atNodes)), "", ""},
		"the same, asked for":      {routes(ingress(`"relevo.dev/publish": "true"`, `"rules": [{"host": "wiki.lan"}]`, atNodes)), "wiki.lan barred", "does not end in .local"},
		"several labels":           {routes(ingress("", `"rules": [{"host": "wiki.home.local"}]`, atNodes)), "wiki.home.local barred", "use wiki-home.local"},
		"a wildcard":               {routes(ingress("", `"rules": [{"host": "*.local"}]`, atNodes)), "*.local barred", "is a pattern"},
		"a member's name":          {routes(ingress("", `"rules": [{"host": "n2.local"}]`, atNodes)), "n2 barred", "a host of this cluster"},
		"a title":                  {routes(ingress(`"relevo.dev/name": "Our wiki"`, `"rules": [{"host": "wiki.local"}, {"host": "w.local"}]`, atNodes)), "Our wiki (w)|_http._tcp [w] [192.168.1.100] 80\nOur wiki|_http._tcp [wiki] [192.168.1.100] 80", ""},
		"external-dns":             {routes(ingress(`"external-dns.kubernetes.io/hostname": "wiki.local", "external-dns.kubernetes.io/target": "192.168.1.7"`, `"rules": [{}]`, atNodes)), "wiki|_http._tcp [wiki] [192.168.1.7] 80", ""},
		"an IngressRoute":          {behind(balancer("traefik", "192.168.1.12", "192.168.1.11"), traefik("Host(`Wiki.local`) && PathPrefix(`/w`)", "")), wikiAtVIP + " path=/w", ""},
		"its other spellings":      {behind(balancer("traefik", "192.168.1.11"), traefik("(host(\"a.local\", `b.local`) || Host(`c.org`)) && !Host(`d.local`) && Header(`X`, `e.local`)", `, "tls": {}`)), "a|_https._tcp [a] [192.168.1.100] 443\nb|_https._tcp [b] [192.168.1.100] 443", ""},
		"its regular expression":   {routes(traefik("HostRegexp(`^.+\\.local$`)", "")), `^.+\.local$ barred`, "is a pattern"},
	} {
		offers, problems := Translate(c.view, annotated, place)
		if got := showNames(offers); got != c.want || len(problems) > 0 || c.why != "" && !strings.Contains(offers[0].Why, c.why) {
			t.Errorf("%s:\ngot  %s\nwant %s, because %q\n%+v %q", name, got, c.want, c.why, offers, problems)
		}
		if offers, _ := Translate(c.view, Settings{Mode: All, Namespaces: []string{"other"}}, place); len(offers) > 0 {
			t.Errorf("%s: another namespace has %s", name, showNames(offers))
		}
	}
}

func TestHostNamesOfServices(t *testing.T) {
	const mdns = `"external-mdns.blakecovarrubias.com/`
	annotate := func(annotations string, addrs ...string) Service {
		sv := edited(t, `"relevo.dev/publish": "true"`, annotations)
		if len(addrs) > 0 {
			sv.Type, sv.LoadBalancer = "LoadBalancer", balancer("", addrs...).LoadBalancer
		}
		return sv
	}
	rival := annotate(`"relevo.dev/host": "shop"`, "192.168.1.201")
	rival.Name = "zoo"
	for name, c := range map[string]struct {
		view      View
		want, why string
	}{
		"external-mdns at the virtual IP": {view(annotate(mdns + `hostnames": "photos, Notes"`)), "photos|_http._tcp [photos notes photos-default notes-default] [192.168.1.100] 30080", ""},
		"at another address":              {view(annotate(mdns+`hostnames": "photos,notes"`, "192.168.1.200")), "photos|_http._tcp [photos notes photos-default notes-default] [192.168.1.200] 80", ""},
		"without its namespace":           {view(annotate(mdns + `without-namespace": "True"`)), "web|_http._tcp [web web-default] [192.168.1.100] 30080", ""},
		"the fork":                        {view(annotate(`"external-mdns.blake.github.io/hostname": "photos.local."`)), "photos|_http._tcp [photos] [192.168.1.100] 30080", ""},
		"external-dns":                    {view(annotate(`"external-dns.kubernetes.io/hostname": "a.local, b.org, c.local, d.e.local"`)), "a|_http._tcp [a c] [192.168.1.100] 30080", "d.e.local has several labels"},
		"ServiceLB":                       {view(annotate(`"relevo.dev/host": "shop"`, "192.168.1.11", "192.168.1.12")), "web|_http._tcp [shop] [192.168.1.100] 80", ""},
		"two want one name":               {view(rival, annotate(`"relevo.dev/host": "shop"`)), "web|_http._tcp [shop] [192.168.1.100] 30080\nzoo|_http._tcp [] [192.168.1.201] 80", "belongs to default/web"},
		"a public target":                 {view(annotate(`"external-dns.kubernetes.io/hostname": "a.org, a.local", "external-dns.kubernetes.io/target": "203.0.113.7"`)), "a|_http._tcp [a] [192.168.1.100] 30080", ""},
		"a public load balancer":          {view(annotate(`"relevo.dev/host": "shop"`, "203.0.113.7")), "web|_http._tcp [shop] [192.168.1.100] 30080", ""},
		"no endpoint":                     {View{Services: []Service{annotate(`"relevo.dev/host": "shop"`)}}, "web barred", "no ready endpoint"},
	} {
		offers, _ := Translate(c.view, annotated, atVIP)
		if got := showNames(offers); got != c.want || !strings.Contains(offers[len(offers)-1].Why, c.why) {
			t.Errorf("%s:\ngot  %s\nwant %s, because %q\n%+v", name, got, c.want, c.why, offers)
		}
	}
}

// TestRoutesForbidden: the token of an earlier release may read no routes. Its Services are announced all the same.
func TestRoutesForbidden(t *testing.T) {
	f, c := newFakeAPI(t)
	f.forbidden = []string{"ingresses", "apiservices"}
	f.put("services", "web", fakeService("web", 30080), false)
	f.put("endpointslices", "web", fakeSlice("web"), false)
	g := watchFake(t, c, "")
	g.until("web:30080", func() bool { return strings.Contains(g.w.Trouble(), "relevo kubernetes rbac") })
	if g.w.impatient.Load() {
		t.Error("the Services have waited for the routes")
	}
}

func FuzzRoutes(f *testing.F) {
	f.Add("Host(`a.local`) && Path(`/x`)", "b.local", "/y")
	f.Add("HostRegexp(`{a:.+}.local`)", "-.local.", "/(\x00")
	f.Add(`Host("", "\x1b.local")`, ".local", "")
	f.Fuzz(func(t *testing.T, rule, host, path string) {
		var traefik apiIngressRoute
		traefik.Spec.Routes = []struct{ Match string }{{rule}}
		other := Route{Kind: "Ingress", Namespace: "default", Name: "r"}
		other.addPage(Page{Host: host}, path)
		routes := []Route{convertIngressRoute(kindIngressRoute, traefikGroup, &traefik), other}
		routes[0].Annotations = map[string]string{"relevo.dev/host": "asked"}
		offers, _ := Translate(View{Routes: routes, AllServices: []Service{balancer("traefik", "192.168.1.200")}}, annotated, atVIP)
		for _, o := range offers {
			if o.Barred {
				if o.Why == "" || o.Name == "" {
					t.Errorf("%+v is left out without a name or a reason", o)
				}
				continue
			}
			s := avahi.Service{Name: o.Name, Type: o.Type, Port: o.Port, TXT: o.TXT, Host: o.Host, Addr: o.Addrs[0]}
			if err := s.Check(); err != nil || !slices.Equal(o.Names, []string{o.Host}) {
				t.Errorf("%+v: %v", o, err)
			}
		}
	})
}

func TestOldestObjectKeepsAName(t *testing.T) {
	route := func(name string, created int64, tls bool) Route {
		return Route{Kind: "Ingress", Namespace: "default", Name: name, Created: time.Unix(created, 0), Pages: []Page{{Host: "wiki.local", TLS: tls}},
			Addrs: []netip.Addr{atVIP.Addr}}
	}
	service := edited(t, `"relevo.dev/publish": "true"`, `"relevo.dev/host": "wiki"`)
	service.Type, service.LoadBalancer = "LoadBalancer", balancer("", "192.168.1.200").LoadBalancer
	for created, loser := range map[int64]string{1: "default/secure", 3: "default/web"} {
		service.Created = time.Unix(created, 0)
		v := view(service)
		v.Routes = []Route{route("plain", 2, false), route("secure", 4, true)}
		if _, problems := Translate(v, annotated, atVIP); len(problems) != 1 || !strings.HasPrefix(problems[0], loser+": wiki.local belongs to") {
			t.Errorf("%s should lose the name: %q", loser, problems)
		}
	}
}

func TestMistypedOptOutAnnouncesNothing(t *testing.T) {
	v := view(edited(t, `"relevo.dev/publish": "true"`, `"relevo.dev/publish": "flase"`))
	v.Routes = []Route{convertIngress(decoded[apiIngress](t, object(`"relevo.dev/publish": "nope"`, `"rules": [{"host": "wiki.local"}]`, "")))}
	if offers, problems := Translate(v, Settings{Mode: All}, atVIP); len(offers) != 0 || len(problems) != 2 {
		t.Errorf("it offers %+v, and reports %q", offers, problems)
	}
}
