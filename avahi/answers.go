package avahi

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// records holds the DNS records to answer with, by their name in lower case.
type records map[string][]dns.RR

// add stores a record under its name in lower case.
func (rs records) add(record dns.RR) {
	name := foldName(record.Header().Name)
	rs[name] = append(rs[name], record)
}

// addressRecords returns the A and AAAA records for hosts, whose keys are host labels in lower case.
func addressRecords(hosts map[string][]netip.Addr) records {
	rs := records{}
	for label, addrs := range hosts {
		name := label + ".local."
		for _, addr := range addrs {
			header := dns.RR_Header{Name: name, Rrtype: dns.TypeA, Class: dns.ClassINET | flushBit, Ttl: hostTTL}
			if addr.Is4() {
				rs[name] = append(rs[name], &dns.A{Hdr: header, A: addr.AsSlice()})
			} else {
				header.Rrtype = dns.TypeAAAA
				rs[name] = append(rs[name], &dns.AAAA{Hdr: header, AAAA: addr.AsSlice()})
			}
		}
	}
	return rs
}

// subtypeRecords returns the PTR records from subtypes, such as _universal._sub._ipp._tcp, to their instances.
// Other hosts may have more instances, so the answers are not complete: they have no flushBit.
func subtypeRecords(instancesBySubtype map[string][]string) records {
	rs := records{}
	for subtype, instances := range instancesBySubtype {
		for _, instance := range instances {
			rs.add(ptrRecord(subtype, instance, ptrTTL))
		}
	}
	return rs
}

// serviceRecords returns the SRV, TXT and PTR records of services. They are needed for queries that spell a name in
// another letter case, which the library does not answer.
func serviceRecords(services []offer) records {
	rs := records{}
	for _, o := range services {
		header := dns.RR_Header{Name: o.instance() + ".local.", Rrtype: dns.TypeSRV, Class: dns.ClassINET | flushBit, Ttl: hostTTL}
		rs.add(&dns.SRV{Hdr: header, Port: uint16(o.Port), Target: o.Host + ".local."})
		header.Rrtype = dns.TypeTXT
		header.Ttl = ptrTTL
		rs.add(&dns.TXT{Hdr: header, Txt: wireTXT(o.TXT)})
		rs.add(ptrRecord(o.Type, o.instance(), ptrTTL))
	}
	return rs
}

// libraryAnswers reports whether the zeroconf library already answers question with record. It answers with the
// records of services if the letter case matches, and never with addresses or subtypes.
func libraryAnswers(question dns.Question, record dns.RR) bool {
	header := record.Header()
	isOfHost := header.Rrtype == dns.TypeA || header.Rrtype == dns.TypeAAAA || header.Rrtype == dns.TypeNSEC
	isSubtype := strings.Contains(header.Name, "._sub.")
	return question.Name == header.Name && !isOfHost && !isSubtype
}

// subtypeName returns the name under which a subtype is looked for.
func subtypeName(sub, typ string) string { return sub + "._sub." + typ }

// instance returns the name of the service in DNS, without .local.
func (o offer) instance() string { return escapeLabel(o.Name) + "." + o.Type }

// ptrRecord returns a PTR record between two names in the domain .local.
func ptrRecord(from, to string, ttl uint32) *dns.PTR {
	return &dns.PTR{Hdr: dns.RR_Header{Name: from + ".local.", Rrtype: dns.TypePTR, Class: dns.ClassINET, Ttl: ttl}, Ptr: to + ".local."}
}

// without returns copies of the records that others does not have, in the order of their names.
func (rs records) without(others records) (missing []dns.RR) {
	for _, name := range slices.Sorted(maps.Keys(rs)) {
		for _, r := range rs[name] {
			if !slices.ContainsFunc(others[name], func(o dns.RR) bool { return dns.IsDuplicate(r, o) }) {
				missing = append(missing, dns.Copy(r))
			}
		}
	}
	return missing
}

// changesSince returns the records that announce the change from previous to rs. The removed records come first, with a TTL of 0.
func (rs records) changesSince(previous records) []dns.RR {
	gone := previous.without(rs)
	for _, r := range gone {
		r.Header().Ttl = 0
	}
	return append(gone, rs.without(previous)...)
}

// answer returns the response to a packet, or nil if there is none. It limits the rate of multicast answers by
// lastAnswered, which it updates for each name and type. A legacy client, which uses unicast DNS, is always answered.
func (rs records) answer(packet []byte, legacy bool, lastAnswered map[string]time.Time, now time.Time) []byte {
	query, ok := parseQuery(packet)
	if !ok {
		return nil
	}
	response := newResponse(nil)
	if legacy {
		response.Id = query.Id
		response.Question = query.Question
	}
	minInterval := answerInterval
	if len(query.Ns) > 0 { // a probe: another host is about to take the name
		minInterval = probeAnswerInterval
	}
	answered := map[string]bool{}
	for _, question := range query.Question {
		if question.Qclass&^flushBit != dns.ClassINET {
			continue
		}
		// Resolvers ask for A and AAAA at once, so the answer to one must not hold back the other.
		matches := slices.DeleteFunc(rs.matching(question, query.Answer, legacy), func(record dns.RR) bool {
			tooSoon := !legacy && now.Sub(lastAnswered[setKey(record)]) < minInterval
			return tooSoon || answered[setKey(record)]
		})
		for _, record := range matches {
			answered[setKey(record)] = true
			if !legacy {
				lastAnswered[setKey(record)] = now
			}
		}
		response.Answer = append(response.Answer, matches...)
	}
	if len(response.Answer) == 0 {
		return nil
	}
	packed, err := response.Pack()
	if err != nil {
		return nil
	}
	return packed
}

// setKey is the same for all records of one name and type.
func setKey(record dns.RR) string {
	return foldName(record.Header().Name) + dns.Type(record.Header().Rrtype).String()
}

// responseBit is in the third byte of a packet.
const responseBit = 0x80

// parseQuery parses a packet, and reports whether it is a standard DNS query.
func parseQuery(packet []byte) (query dns.Msg, ok bool) {
	const headerSize = 12
	// Most packets in a LAN are responses. Do not waste time on parsing them.
	if len(packet) < headerSize || packet[2]&responseBit != 0 {
		return query, false
	}
	ok = query.Unpack(packet) == nil && query.Opcode == dns.OpcodeQuery
	return query, ok
}

func newResponse(answers []dns.RR) *dns.Msg {
	return &dns.Msg{Response: true, Authoritative: true, Compress: true, Answer: answers}
}

// matching returns the records that answer question, except those that the library sends. A multicast client does
// not get the records that it lists as known. A legacy client gets all, with a short TTL and without flushBit.
func (rs records) matching(question dns.Question, known []dns.RR, legacy bool) (matches []dns.RR) {
	for _, record := range rs[foldName(question.Name)] {
		if !answersType(record, question.Qtype) || libraryAnswers(question, record) {
			continue
		}
		if legacy {
			record = dns.Copy(record)
			record.Header().Ttl = legacyTTL
			record.Header().Class = dns.ClassINET
		} else if isKnownAnswer(record, known) {
			continue
		}
		matches = append(matches, record)
	}
	return matches
}

// answersType reports whether a record answers a question for a type. An NSEC record does so for the types that it denies.
func answersType(record dns.RR, typ uint16) bool {
	if denial, ok := record.(*dns.NSEC); ok {
		return typ != dns.TypeANY && !slices.Contains(denial.TypeBitMap, typ)
	}
	return typ == dns.TypeANY || typ == record.Header().Rrtype
}

// isKnownAnswer reports whether record is among the answers that a client has, with at least half of its TTL left.
func isKnownAnswer(record dns.RR, known []dns.RR) bool {
	ours := record.Header()
	return slices.ContainsFunc(known, func(cached dns.RR) bool {
		theirs := cached.Header()
		if theirs.Rrtype != ours.Rrtype || theirs.Ttl < ours.Ttl/2 || !strings.EqualFold(theirs.Name, ours.Name) {
			return false
		}
		switch cached := cached.(type) {
		case *dns.A:
			return cached.A.Equal(record.(*dns.A).A)
		case *dns.AAAA:
			return cached.AAAA.Equal(record.(*dns.AAAA).AAAA)
		case *dns.PTR:
			return strings.EqualFold(cached.Ptr, record.(*dns.PTR).Ptr)
		case *dns.NSEC:
			return slices.Equal(cached.TypeBitMap, record.(*dns.NSEC).TypeBitMap)
		}
		return false
	})
}
