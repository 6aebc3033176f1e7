package dns

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// TTL is how long an answer may be kept, also the answer that a name does not exist.
const TTL = 5 * time.Second

// maxPlaces limits the places in an answer, so that addresses fit into a packet.
const maxPlaces = 12

// Answer answers a question from an address. Places that are equally near take turns by the question's ID.
func (z *Zone) Answer(req *dns.Msg, from netip.Addr, left Left) *dns.Msg {
	m := new(dns.Msg).SetRcode(req, dns.RcodeRefused)
	if req.Opcode != dns.OpcodeQuery || len(req.Question) != 1 {
		return m
	}
	q := req.Question[0]
	name := strings.ToLower(q.Name)
	start, _ := dns.PrevLabel(name, 2)
	domain, ours := strings.CutSuffix(name[start:], "."+top+".")
	if !ours || z.nodes[apex(domain)] == nil || q.Qclass != dns.ClassINET || q.Qtype == dns.TypeANY || q.Qtype == dns.TypeAXFR || q.Qtype == dns.TypeIXFR {
		return m
	}
	m.Rcode, m.Authoritative = dns.RcodeSuccess, true
	a := answer{z, from, int(req.Id), left}
	switch n := z.nodes[name]; {
	case name == apex(domain):
		if q.Qtype == dns.TypeSOA {
			m.Answer = soa(domain)
		}
	case n == nil || a.ttl(domain) <= 0:
		m.Rcode = dns.RcodeNameError
	default:
		m.Answer = a.records(n, q, a.ttl(domain))
	}
	if len(m.Answer) == 0 {
		m.Ns = soa(domain)
	}
	return m
}

// answer holds what the records for one question depend on.
type answer struct {
	zone *Zone
	from netip.Addr
	turn int
	left Left
}

// ttl lets no cache keep a name beyond the end of its list.
func (a answer) ttl(domain string) time.Duration {
	if domain == a.zone.own || domain == Any {
		return TTL
	}
	return min(TTL, a.left(domain))
}

func (a answer) records(n *node, q dns.Question, ttl time.Duration) (out []dns.RR) {
	places := a.places(n, q.Qtype)
	for _, p := range places {
		ttl = min(ttl, max(0, a.ttl(p.domain)))
	}
	h := header(q.Name, q.Qtype, ttl)
	for _, p := range places {
		switch q.Qtype {
		case dns.TypeA:
			out = append(out, &dns.A{Hdr: h, A: p.addr.AsSlice()})
		case dns.TypeAAAA:
			out = append(out, &dns.AAAA{Hdr: h, AAAA: p.addr.AsSlice()})
		case dns.TypeSRV:
			out = append(out, &dns.SRV{Hdr: h, Priority: a.distance(p), Weight: 1, Port: p.port, Target: p.target})
		}
	}
	if q.Qtype == dns.TypePTR {
		for _, to := range n.pointers {
			out = append(out, &dns.PTR{Hdr: h, Ptr: to})
		}
	}
	if q.Qtype == dns.TypeTXT && n.texts != nil {
		out = append(out, &dns.TXT{Hdr: h, Txt: n.texts})
	}
	return out
}

// places returns the living places for a type of record, each once, the nearest first.
func (a answer) places(n *node, qtype uint16) (out []*place) {
	all, srv := n.hosts, qtype == dns.TypeSRV
	if srv {
		all = n.services
	}
	var byDistance [farthest + 1][]*place
	for _, p := range all {
		if (srv || qtype == dns.TypeA && p.addr.Is4() || qtype == dns.TypeAAAA && p.addr.Is6()) && a.ttl(p.domain) > 0 {
			d := a.distance(p)
			byDistance[d] = append(byDistance[d], p)
		}
	}
	for _, equal := range byDistance {
		for i := 0; i < len(equal) && len(out) < maxPlaces; i++ {
			p := equal[(i+a.turn)%len(equal)]
			if !slices.ContainsFunc(out, func(o *place) bool { return o.addr == p.addr && (!srv || o.port == p.port) }) {
				out = append(out, p)
			}
		}
	}
	return out
}

const farthest = 2

// distance is 0 for the asking host itself, 1 for the rest of this domain, and 2 for other domains.
func (a answer) distance(p *place) uint16 {
	switch {
	case p.domain != a.zone.own:
		return farthest
	case p.addr != a.from:
		return 1
	}
	return 0
}

func header(name string, kind uint16, ttl time.Duration) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: kind, Class: dns.ClassINET, Ttl: uint32(ttl / time.Second)}
}

// soa tells caches how long to remember that something is missing. Nobody copies the zone, so the other
// numbers mean nothing.
func soa(domain string) []dns.RR {
	h := header(apex(domain), dns.TypeSOA, TTL)
	return []dns.RR{&dns.SOA{Hdr: h, Ns: h.Name, Mbox: h.Name, Serial: 1, Refresh: h.Ttl, Retry: h.Ttl, Expire: h.Ttl, Minttl: h.Ttl}}
}
