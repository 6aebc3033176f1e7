package avahi

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/miekg/dns"
)

// probes is how often the LAN is asked for a name, probeAnswerInterval apart; RFC 6762, 8.1.
const probes = 3

// hostProbe collects the answers to a probe for host labels.
type hostProbe struct {
	ours records

	mu    sync.Mutex
	taken map[string]bool // by label
}

// probe asks the LAN for host labels, and returns those to which another device gives another address.
func (r *socketResponder) probe(ctx context.Context, hosts map[string]netip.Addr) (taken map[string]bool) {
	p := newHostProbe(hosts)
	r.probing.Store(p)
	defer r.probing.Store(nil)
	for range probes {
		for names := range slices.Chunk(slices.Sorted(maps.Keys(p.ours)), recordsPerPacket) {
			r.multicast(p.query(names))
		}
		sleep(ctx, probeAnswerInterval)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.taken)
}

func newHostProbe(hosts map[string]netip.Addr) *hostProbe {
	return &hostProbe{ours: addressRecords(asLists(hosts)), taken: map[string]bool{}}
}

func asLists(hosts map[string]netip.Addr) map[string][]netip.Addr {
	lists := make(map[string][]netip.Addr, len(hosts))
	for label, addr := range hosts {
		lists[label] = []netip.Addr{addr}
	}
	return lists
}

// query returns the probe for some of the names. Its authority section has the records that are about to be announced.
func (p *hostProbe) query(names []string) *dns.Msg {
	query := &dns.Msg{Compress: true}
	for _, name := range names {
		proposed := dns.Copy(p.ours[name][0])
		proposed.Header().Class = dns.ClassINET
		query.Question = append(query.Question, dns.Question{Name: name, Qtype: dns.TypeANY, Qclass: dns.ClassINET})
		query.Ns = append(query.Ns, proposed)
	}
	return query
}

// hear notes the labels that a packet contradicts. An equal record is no contradiction; RFC 6762, 9.
func (p *hostProbe) hear(packet []byte) {
	var response dns.Msg
	if response.Unpack(packet) != nil || !response.Response {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, theirs := range slices.Concat(response.Answer, response.Extra) {
		header := theirs.Header()
		name := foldName(header.Name)
		header.Class |= flushBit // as ours have it
		if ours := p.ours[name]; ours != nil && header.Ttl > 0 && header.Rrtype == ours[0].Header().Rrtype && !dns.IsDuplicate(ours[0], theirs) {
			p.taken[WithoutLocal(name)] = true
		}
	}
}
