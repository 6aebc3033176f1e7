package kubesvc

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"relevo.dev/relevo/avahi"
)

// Prefixes of annotations. relevo's are relevo.dev/publish, name, name.PORT, type, type.PORT,
// ports, txt.KEY, description, host, domains and cloudy. The meaning of the others is taken from the
// sources of their programs:
//
//   - kubelish: kubelish/service-name and service-type, both needed, and txt, one
//     string; of several ports it applies to the one with the service's name.
//   - external-mdns: external-mdns.blakecovarrubias.com/hostnames, a list in place of the
//     Service's name, and without-namespace. It answers for NAME-NAMESPACE.local, too.
//     In ssiegel's fork: external-mdns.blake.github.io/publish, hostname, service-instance and
//     service-txt, a JSON object of objects by port name.
//   - external-dns: hostname, a list; target, a list; access; controller. They are for
//     DNS at large: only a hostname below .local asks for an announcement.
//
// Of the others' annotations only those of external-dns apply to routes.
const (
	ours        = "relevo.dev/"
	kubelish    = "kubelish/"
	mdns        = "external-mdns.blakecovarrubias.com/"
	mdnsFork    = "external-mdns.blake.github.io/"
	externalOld = "external-dns.alpha.kubernetes.io/"
	externalNew = "external-dns.kubernetes.io/" // since 0.22
)

// Limits on what is kept of a Service's annotations, in bytes; far above what can be
// announced.
const (
	maxAnnotation  = 1024
	maxAnnotations = 64 // in number
)

// keepAnnotations returns the annotations that relevo understands, within the limits.
func keepAnnotations(all map[string]string) map[string]string {
	var out map[string]string
	for _, k := range slices.Sorted(maps.Keys(all)) {
		if v := all[k]; len(v) <= maxAnnotation && len(out) < maxAnnotations && readable(k) {
			if out == nil {
				out = map[string]string{}
			}
			out[k] = v
		}
	}
	return out
}

// readable reports whether relevo understands annotations like key.
func readable(key string) bool {
	return slices.ContainsFunc([]string{ours, kubelish, mdns, mdnsFork, externalOld, externalNew}, func(p string) bool { return strings.HasPrefix(key, p) })
}

// wishes holds what the annotations of a Service ask for.
type wishes struct {
	unclear      bool // relevo.dev/publish has an unknown value, which may be meant to opt out
	never, asked bool
	name         string
	names        map[string]string // by port
	typ          string
	types        map[string]string
	ports        []string // names or numbers; empty = all
	txt          []string
	txts         map[string][]string // by port, beside txt
	description  string
	hosts        []string // host names without .local, the main one first; not all can be announced
	public       bool
	marked       bool // for other domains
	withheld     bool
	targets      []netip.Addr // in place of the addresses that Kubernetes knows
	external     bool         // prefer external addresses of Nodes
	complaints   []string
}

func (w *wishes) complain(key, format string, args ...any) {
	w.complaints = append(w.complaints, "annotation "+key+": "+fmt.Sprintf(format, args...))
}

// readWishes reads the annotations of other programs first, so relevo's override them.
func readWishes(sv *Service) wishes {
	w := wishes{names: map[string]string{}, types: map[string]string{}, txts: map[string][]string{}}
	if len(sv.Annotations) == 0 {
		return w
	}
	w.readExternalDNS(sv.Annotations)
	w.readExternalMDNS(sv)
	w.readKubelish(sv)
	w.readOurs(sv.Annotations)
	return w
}

// readRouteWishes leaves the name of a route's page to its host, unless an annotation of relevo sets it.
func readRouteWishes(r *Route) wishes {
	w := wishes{names: map[string]string{}, types: map[string]string{}}
	w.readExternalDNS(r.Annotations)
	w.name = ""
	w.readOurs(r.Annotations)
	return w
}

func (w *wishes) readOurs(a map[string]string) {
	for _, key := range slices.Sorted(maps.Keys(a)) {
		name, ok := strings.CutPrefix(key, ours)
		if !ok || name == "local-traffic" { // That one is for package localtraffic, and asks for no announcement.
			continue
		}
		v := a[key]
		if name != "publish" && name != "domains" {
			w.asked = true
		}
		what, port, _ := strings.Cut(name, ".")
		switch {
		case name == "publish":
			switch strings.ToLower(strings.TrimSpace(v)) {
			case "true", "yes":
				w.asked = true
			case "false", "no":
				w.never = true
			default:
				w.asked, w.unclear = true, true
				w.complain(key, `%q: "true" or "false" is allowed, and it is not announced meanwhile`, v)
			}
		case what == "name":
			if n := cleanName(v); n == "" {
				w.complain(key, "%q can be no name", v)
			} else if port == "" {
				w.name = n
			} else {
				w.names[port] = n
			}
		case what == "type":
			if port == "" {
				w.typ = v
			} else {
				w.types[port] = v
			}
		case name == "ports":
			w.ports = list(v)
		case what == "txt" && port != "":
			w.txt = append(w.txt, port+"="+v)
		case name == "description":
			w.description = v
		case name == "host":
			if host := hostOf(v); avahi.CheckHost(host) != nil {
				w.complain(key, "%q: letters, digits and hyphens within are allowed", v)
			} else {
				w.hosts = append([]string{host}, slices.DeleteFunc(w.hosts, func(other string) bool { return other == host })...)
			}
		case name == "domains":
			word := strings.ToLower(strings.TrimSpace(v))
			w.marked = word == "true" || word == "yes"
			w.withheld, w.asked = !w.marked, w.asked || w.marked
			if w.withheld && word != "false" && word != "no" {
				w.complain(key, `%q: "true" or "false" is allowed`, v)
			}
		case name == "cloudy":
			w.public = strings.EqualFold(strings.TrimSpace(v), "true")
		default:
			w.complain(key, "relevo knows no such annotation: there are publish, name, type, ports, txt.KEY, description, host, domains, cloudy and local-traffic")
		}
	}
}

func (w *wishes) readKubelish(sv *Service) {
	name, typ := cleanName(sv.Annotations[kubelish+"service-name"]), sv.Annotations[kubelish+"service-type"]
	if name == "" || typ == "" {
		return
	}
	w.asked, w.name = true, name
	if t := sv.Annotations[kubelish+"txt"]; t != "" {
		w.txt = append(w.txt, t)
	}
	for _, p := range sv.Ports {
		if len(sv.Ports) == 1 || strings.EqualFold(p.Name, name) {
			w.types[p.key()] = typ
		}
	}
}

func (w *wishes) readExternalMDNS(sv *Service) {
	a := sv.Annotations
	hosts := list(a[mdns+"hostnames"])
	if len(hosts) == 0 && strings.EqualFold(a[mdns+"without-namespace"], "true") {
		hosts = []string{sv.Name}
	}
	for _, h := range hosts {
		w.addHost(h)
	}
	for _, h := range hosts {
		if long := hostOf(h) + "-" + sv.Namespace; avahi.CheckHost(long) == nil {
			w.addHost(long)
		}
	}
	_, publish := a[mdnsFork+"publish"]
	w.asked = w.asked || publish
	if h := a[mdnsFork+"hostname"]; h != "" {
		w.addHost(h)
	}
	if n := cleanName(a[mdnsFork+"service-instance"]); n != "" {
		w.asked, w.name = true, n
	}
	text := a[mdnsFork+"service-txt"]
	if text == "" {
		return
	}
	w.asked = true
	var byPort map[string]map[string]string
	if err := json.Unmarshal([]byte(text), &byPort); err != nil {
		w.complain(mdnsFork+"service-txt", "is no JSON object of objects: %v", err)
		return
	}
	for port, kv := range byPort {
		for _, k := range slices.Sorted(maps.Keys(kv)) {
			w.txts[port] = append(w.txts[port], k+"="+kv[k])
		}
	}
}

func (w *wishes) readExternalDNS(a map[string]string) {
	get := func(name string) string { return cmp.Or(a[externalNew+name], a[externalOld+name]) }
	if c := get("controller"); c != "" && c != "dns-controller" {
		return
	}
	for _, h := range list(get("hostname")) {
		if avahi.WithoutLocal(h) != strings.TrimSuffix(h, ".") {
			w.addHost(h)
		}
	}
	w.external = get("access") == "public"
	for _, t := range list(get("target")) {
		if ip, err := netip.ParseAddr(t); err == nil && usable(ip) {
			w.targets = append(w.targets, ip.Unmap())
		}
	}
}

// addHost asks for a host name. The first one also gives the instance name.
func (w *wishes) addHost(name string) {
	host := hostOf(name)
	if w.asked = true; len(w.hosts) == 0 {
		first, _, _ := strings.Cut(avahi.WithoutLocal(strings.TrimSpace(name)), ".")
		w.name = cleanName(first)
	}
	if !slices.Contains(w.hosts, host) {
		w.hosts = append(w.hosts, host)
	}
}

// hostOf makes shop of what people write: Shop, shop.local, shop.local. with a final dot.
func hostOf(name string) string { return strings.ToLower(avahi.WithoutLocal(strings.TrimSpace(name))) }

// list splits "a, b,c".
func list(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
}

// txtOf returns the TXT strings of a port.
func (w *wishes) txtOf(p ServicePort) []string {
	return append(slices.Clone(w.txt), w.txts[p.key()]...)
}
