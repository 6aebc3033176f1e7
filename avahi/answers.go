package avahi

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// records holds what is answered for, by the folded name in the question.
type records map[string][]dns.RR

// hostAnswersOf returns the addresses of hosts, by their folded labels.
func hostAnswersOf(hosts map[string][]netip.Addr) records {
	out := records{}
	for label, addrs := range hosts {
		name := label + ".local."
		for _, addr := range addrs {
			h := dns.RR_Header{Name: name, Rrtype: dns.TypeA, Class: dns.ClassINET | flushBit, Ttl: hostTTL}
			if addr.Is4() {
				out[name] = append(out[name], &dns.A{Hdr: h, A: addr.AsSlice()})
			} else {
				h.Rrtype = dns.TypeAAAA
				out[name] = append(out[name], &dns.AAAA{Hdr: h, AAAA: addr.AsSlice()})
			}
		}
	}
	return out
}

// subtypeAnswersOf returns the instances of subtypes such as _universal._sub._ipp._tcp. Other hosts
// may have more of them, so the answers are not complete: they have no flushBit.
func subtypeAnswersOf(instances map[string][]string) records {
	out := records{}
	for subtype, all := range instances {
		for _, instance := range all {
			r := pointer(subtype, instance, ptrTTL)
			name := foldName(r.Hdr.Name)
			out[name] = append(out[name], r)
		}
	}
	return out
}

// serviceAnswersOf returns the records of services. The library answers for them, but only if a question has the same
// letter case; see answer.
func serviceAnswersOf(services []offer) records {
	out := records{}
	add := func(r dns.RR) { out[foldName(r.Header().Name)] = append(out[foldName(r.Header().Name)], r) }
	for _, o := range services {
		h := dns.RR_Header{Name: o.instance() + ".local.", Rrtype: dns.TypeSRV, Class: dns.ClassINET | flushBit, Ttl: hostTTL}
		add(&dns.SRV{Hdr: h, Port: uint16(o.Port), Target: o.Host + ".local."})
		h.Rrtype, h.Ttl = dns.TypeTXT, ptrTTL
		add(&dns.TXT{Hdr: h, Txt: wireTXT(o.TXT)})
		add(pointer(o.Type, o.instance(), ptrTTL))
	}
	return out
}

// ofLibrary reports whether the library answers a question with a record: one of a service, spelt as it is.
func ofLibrary(q dns.Question, r dns.RR) bool {
	h := r.Header()
	return q.Name == h.Name && h.Rrtype != dns.TypeA && h.Rrtype != dns.TypeAAAA && !strings.Contains(h.Name, "._sub.")
}

// subtypeName returns the name under which a subtype is looked for.
func subtypeName(sub, typ string) string { return sub + "._sub." + typ }

// instance returns the name of the service in DNS, without .local.
func (o offer) instance() string { return presentation(o.Name) + "." + o.Type }

func pointer(from, to string, ttl uint32) *dns.PTR {
	return &dns.PTR{Hdr: dns.RR_Header{Name: from + ".local.", Rrtype: dns.TypePTR, Class: dns.ClassINET, Ttl: ttl}, Ptr: to + ".local."}
}

// without returns copies of the records that others does not have, in the order of their names.
func (all records) without(others records) (out []dns.RR) {
	for _, name := range slices.Sorted(maps.Keys(all)) {
		for _, r := range all[name] {
			if !slices.ContainsFunc(others[name], func(o dns.RR) bool { return dns.IsDuplicate(r, o) }) {
				out = append(out, dns.Copy(r))
			}
		}
	}
	return out
}

// since returns the records that tell other hosts what has changed: first those to forget.
func (all records) since(was records) []dns.RR {
	gone := was.without(all)
	for _, r := range gone {
		r.Header().Ttl = 0
	}
	return append(gone, all.without(was)...)
}

// answer returns the answer to a packet, nil if there is none. last holds when each name was last
// answered for. A legacy client gets its own answer.
func (all records) answer(packet []byte, legacy bool, last map[string]time.Time, now time.Time) []byte {
	// Most packets in a LAN are answers. Do not waste time on parsing them.
	if len(packet) < 12 || packet[2]&0x80 != 0 {
		return nil
	}
	var q dns.Msg
	if q.Unpack(packet) != nil || q.Opcode != dns.OpcodeQuery {
		return nil
	}
	a := dns.Msg{Compress: true}
	a.Response, a.Authoritative = true, true
	if legacy {
		a.Id, a.Question = q.Id, q.Question
	}
	pause := hostPause
	if len(q.Ns) > 0 { // another host is about to take the name
		pause = probeWait
	}
	told := map[string]bool{}
	for _, question := range q.Question {
		name := foldName(question.Name)
		if told[name] || question.Qclass&^flushBit != dns.ClassINET || !legacy && now.Sub(last[name]) < pause {
			continue
		}
		var found []dns.RR
		for _, r := range all[name] {
			switch {
			case question.Qtype != dns.TypeANY && question.Qtype != r.Header().Rrtype, ofLibrary(question, r):
			case legacy:
				r = dns.Copy(r)
				r.Header().Ttl, r.Header().Class = legacyTTL, dns.ClassINET
				found = append(found, r)
			case !knownAnswer(r, q.Answer):
				found = append(found, r)
			}
		}
		if len(found) == 0 {
			continue
		}
		told[name] = true
		if !legacy {
			last[name] = now
		}
		a.Answer = append(a.Answer, found...)
	}
	if len(a.Answer) == 0 {
		return nil
	}
	p, err := a.Pack()
	if err != nil {
		return nil
	}
	return p
}

// knownAnswer reports whether the client already has this answer, and will keep it for a while.
func knownAnswer(r dns.RR, known []dns.RR) bool {
	return slices.ContainsFunc(known, func(k dns.RR) bool {
		kh, rh := k.Header(), r.Header()
		if kh.Rrtype != rh.Rrtype || kh.Ttl < rh.Ttl/2 || !strings.EqualFold(kh.Name, rh.Name) {
			return false
		}
		switch k := k.(type) {
		case *dns.A:
			return k.A.Equal(r.(*dns.A).A)
		case *dns.AAAA:
			return k.AAAA.Equal(r.(*dns.AAAA).AAAA)
		case *dns.PTR:
			return strings.EqualFold(k.Ptr, r.(*dns.PTR).Ptr)
		}
		return false
	})
}
