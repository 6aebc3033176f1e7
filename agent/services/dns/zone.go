package dns

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Domain holds the services of one domain.
type Domain struct {
	Name     string
	Services []Service
}

// Zone holds all names that are answered. It does not change.
type Zone struct {
	own   string
	nodes map[string]*node // by name, in small letters; also those that only have names below them
}

// node is what one name stands for.
type node struct {
	hosts    []*place // A and AAAA
	services []*place // SRV
	pointers []string
	texts    []string
}

// place is one address of a service.
type place struct {
	domain string
	addr   netip.Addr
	port   uint16
	target string // a name for addr alone
}

// Left returns for how long the services of a domain still count.
type Left func(domain string) time.Duration

// NewZone makes the names of this domain and of the others.
func NewZone(own Domain, others []Domain) *Zone {
	z := &Zone{own: own.Name, nodes: map[string]*node{}}
	z.at(apex(Any))
	for _, d := range append([]Domain{own}, others...) {
		for _, list := range []string{"b", "lb"} { // RFC 6763, 11: where to browse
			z.point(list+"._dns-sd._udp."+apex(own.Name), apex(d.Name))
			z.point(list+"._dns-sd._udp."+apex(d.Name), apex(d.Name))
		}
		for _, s := range d.Services {
			if s.Name != "" && ValidType(s.Type) && len(s.Addrs) > 0 {
				z.add(d.Name, s)
			}
		}
	}
	return z
}

func apex(domain string) string { return domain + "." + top + "." }

var addrLabel = strings.NewReplacer(".", "-", ":", "-")

func (z *Zone) add(domain string, s Service) {
	label, kind := Label(s.Name), strings.ToLower(s.Type)+"."+apex(domain)
	instance := escape(s.Name) + kind
	z.point("_services._dns-sd._udp."+apex(domain), kind)
	z.point(kind, instance)
	for _, sub := range s.Subtypes {
		if sub, _, _ = strings.Cut(sub, "._sub."); sub != "" {
			z.point(escape(sub)+"_sub."+kind, instance)
		}
	}
	if n := z.at(instance); n.texts == nil {
		for _, t := range s.TXT {
			n.texts = append(n.texts, strings.ReplaceAll(t, `\`, `\\`))
		}
		if n.texts == nil {
			n.texts = []string{""} // RFC 6763, 6.1: every instance has a TXT record
		}
	}
	host, anywhere := label+"."+apex(domain), label+"."+apex(Any)
	for _, a := range s.Addrs {
		p := &place{domain, a, s.Port, addrLabel.Replace(a.StringExpanded()) + "." + host}
		for _, n := range []*node{z.at(host), z.at(anywhere), z.at(p.target)} {
			n.hosts = append(n.hosts, p)
		}
		for _, n := range []*node{z.at(host), z.at(anywhere), z.at(instance), z.at(s.Type + "." + host), z.at(s.Type + "." + anywhere)} {
			n.services = append(n.services, p)
		}
	}
}

// escape makes one label of a text, with the dot after it, in the form in which the library presents a question.
func escape(text string) string {
	text = sanitize.Cut(strings.ToValidUTF8(text, "?"), maxLabel)
	label, _, _ := dns.UnpackDomainName(slices.Concat([]byte{byte(len(text))}, []byte(text), []byte{0}), 0) // it is well formed
	return label
}

// at returns the node of a name. It makes that and those above it, if they are missing.
func (z *Zone) at(name string) *node {
	name = strings.ToLower(name)
	for _, i := range dns.Split(name) {
		if z.nodes[name[i:]] == nil {
			z.nodes[name[i:]] = &node{}
		}
	}
	return z.nodes[name]
}

func (z *Zone) point(from, to string) {
	if n := z.at(from); !slices.ContainsFunc(n.pointers, func(p string) bool { return strings.EqualFold(p, to) }) {
		n.pointers = append(n.pointers, to)
	}
}
