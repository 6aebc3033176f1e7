package avahi

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/grandcat/zeroconf"
	"github.com/miekg/dns"
	"github.com/vishvananda/netlink"
)

var ourHosts = addressRecords(map[string][]netip.Addr{"pi1-relevo": {netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("fd00::1")}})

// knownFor returns the answers that a client already has, for some seconds more.
func knownFor(ttl uint32, answers []dns.RR) (out []dns.RR) {
	for _, r := range answers {
		r = dns.Copy(r)
		r.Header().Ttl, r.Header().Class = ttl, dns.ClassINET
		out = append(out, r)
	}
	return out
}

func ask(t *testing.T, change func(*dns.Msg), questions ...dns.Question) []byte {
	t.Helper()
	m := &dns.Msg{Question: questions}
	m.Id = 77
	if change != nil {
		change(m)
	}
	p, err := m.Pack()
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// answers returns the records of a packet, one word each.
func answers(t *testing.T, p []byte) string {
	t.Helper()
	if p == nil {
		return ""
	}
	var m dns.Msg
	if err := m.Unpack(p); err != nil {
		t.Fatal(err)
	}
	if !m.Response || !m.Authoritative {
		t.Errorf("this is no answer: %v", m.MsgHdr)
	}
	var out []string
	for _, r := range m.Answer {
		f := strings.Fields(r.String())
		out = append(out, f[len(f)-1]+fmt.Sprintf("/%d/%x", r.Header().Ttl, r.Header().Class))
	}
	if len(m.Question) > 0 {
		out = append(out, fmt.Sprintf("id=%d", m.Id))
	}
	return strings.Join(out, " ")
}

func TestAnswerHosts(t *testing.T) {
	q := func(name string, typ uint16) dns.Question {
		return dns.Question{Name: name, Qtype: typ, Qclass: dns.ClassINET}
	}
	now := time.Now()
	for what, c := range map[string]struct {
		packet []byte
		legacy bool
		want   string
	}{
		"A":              {ask(t, nil, q("pi1-relevo.local.", dns.TypeA)), false, "10.0.0.1/120/8001"},
		"other case":     {ask(t, nil, q("PI1-Relevo.Local.", dns.TypeA)), false, "10.0.0.1/120/8001"},
		"AAAA":           {ask(t, nil, q("pi1-relevo.local.", dns.TypeAAAA)), false, "fd00::1/120/8001"},
		"ANY":            {ask(t, nil, q("pi1-relevo.local.", dns.TypeANY)), false, "10.0.0.1/120/8001 fd00::1/120/8001"},
		"twice in one":   {ask(t, nil, q("pi1-relevo.local.", dns.TypeA), q("pi1-relevo.local.", dns.TypeA)), false, "10.0.0.1/120/8001"},
		"legacy":         {ask(t, nil, q("pi1-relevo.local.", dns.TypeA)), true, "10.0.0.1/10/1 id=77"},
		"another host":   {ask(t, nil, q("pi2-relevo.local.", dns.TypeA)), false, ""},
		"another domain": {ask(t, nil, q("pi1-relevo.lan.", dns.TypeA)), false, ""},
		"another type":   {ask(t, nil, q("pi1-relevo.local.", dns.TypeSRV)), false, ""},
		"an answer":      {ask(t, func(m *dns.Msg) { m.Response = true }, q("pi1-relevo.local.", dns.TypeA)), false, ""},
		"known": {ask(t, func(m *dns.Msg) {
			m.Answer = knownFor(100, ourHosts["pi1-relevo.local."])
		}, q("pi1-relevo.local.", dns.TypeA)), false, ""},
		"known, but not for long": {ask(t, func(m *dns.Msg) {
			m.Answer = knownFor(10, ourHosts["pi1-relevo.local."])
		}, q("pi1-relevo.local.", dns.TypeA)), false, "10.0.0.1/120/8001"},
		"nonsense": {[]byte("not a packet at all"), false, ""},
	} {
		if got := answers(t, ourHosts.answer(c.packet, c.legacy, map[string]time.Time{}, now)); got != c.want {
			t.Errorf("%s: %q, want %q", what, got, c.want)
		}
	}

	last := map[string]time.Time{}
	p := ask(t, nil, q("pi1-relevo.local.", dns.TypeA))
	probe := ask(t, func(m *dns.Msg) {
		m.Ns = addressRecords(map[string][]netip.Addr{"pi1-relevo": {netip.MustParseAddr("10.0.0.66")}}).without(nil)
	}, q("pi1-relevo.local.", dns.TypeANY))
	for i, c := range []struct {
		packet []byte
		at     time.Duration
		want   bool
	}{{p, 0, true}, {p, time.Second / 2, false}, {probe, time.Second / 2, true}, {p, 2 * time.Second, true}} {
		if got := ourHosts.answer(c.packet, false, last, now.Add(c.at)); (got != nil) != c.want {
			t.Errorf("%d: answered %t, want %t", i, got != nil, c.want)
		}
	}
}

// TestAnswerSubtypes checks that a phone which looks for AirPrint finds the printers, and others find
// nothing more than before.
func TestAnswerSubtypes(t *testing.T) {
	o := offer{Name: "Büro 1.OG", Type: "_ipp._tcp"}
	ours := subtypeRecords(map[string][]string{subtypeName("_universal", "_ipp._tcp"): {o.instance(), "Other._ipp._tcp"}})
	q := func(name string) dns.Question {
		return dns.Question{Name: name, Qtype: dns.TypePTR, Qclass: dns.ClassINET | flushBit}
	}
	const airprint = "_universal._sub._ipp._tcp.local."
	const office = `B\195\188ro\ 1\.OG._ipp._tcp.local.`
	for what, c := range map[string]struct {
		packet []byte
		legacy bool
		want   []string
	}{
		"AirPrint":        {ask(t, nil, q(airprint)), false, []string{office, "Other._ipp._tcp.local."}},
		"other case":      {ask(t, nil, q("_Universal._SUB._ipp._tcp.local.")), false, []string{office, "Other._ipp._tcp.local."}},
		"known":           {ask(t, func(m *dns.Msg) { m.Answer = knownFor(4000, ours[airprint][:1]) }, q(airprint)), false, []string{"Other._ipp._tcp.local."}},
		"known, but old":  {ask(t, func(m *dns.Msg) { m.Answer = knownFor(2000, ours[airprint][1:]) }, q(airprint)), false, []string{office, "Other._ipp._tcp.local."}},
		"legacy":          {ask(t, nil, q(airprint)), true, []string{office, "Other._ipp._tcp.local."}},
		"another subtype": {ask(t, nil, q("_cups._sub._ipp._tcp.local.")), false, nil},
		"the type itself": {ask(t, nil, q("_ipp._tcp.local.")), false, nil}, // the library answers
	} {
		var m dns.Msg
		if p := ours.answer(c.packet, c.legacy, map[string]time.Time{}, time.Now()); p != nil {
			if err := m.Unpack(p); err != nil {
				t.Fatal(err)
			}
		}
		var got []string
		for _, r := range m.Answer {
			got = append(got, r.(*dns.PTR).Ptr)
			want := uint32(ptrTTL)
			if c.legacy {
				want = legacyTTL
			}
			if r.Header().Class != dns.ClassINET || r.Header().Ttl != want {
				t.Errorf("%s: other hosts' printers would be forgotten: %v", what, r)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", what, got, c.want)
		}
	}
}

// TestSubtypesSince checks that others hear of new services of a subtype and forget old ones, and
// hear nothing while nothing changes.
func TestSubtypesSince(t *testing.T) {
	of := func(instances ...string) records {
		return subtypeRecords(map[string][]string{"_universal._sub._ipp._tcp": instances})
	}
	var got []string
	for _, r := range of("B", "C").changesSince(of("A", "B")) {
		got = append(got, fmt.Sprint(r.(*dns.PTR).Ptr, r.Header().Ttl))
	}
	wantList(t, "changes", got, "A.local.0", "C.local.4500")
	if same := of("A").changesSince(of("A")); len(same) > 0 {
		t.Errorf("%v is sent where nothing changed", same)
	}
}

func FuzzAnswerHosts(f *testing.F) {
	for _, typ := range []uint16{dns.TypeA, dns.TypeANY, dns.TypePTR} {
		m := &dns.Msg{Question: []dns.Question{{Name: "pi1-relevo.local.", Qtype: typ, Qclass: dns.ClassINET}}, Answer: ourHosts.without(nil)}
		p, _ := m.Pack()
		f.Add(p, true)
		f.Add(p[:len(p)-3], false)
	}
	f.Fuzz(func(t *testing.T, packet []byte, legacy bool) {
		last := map[string]time.Time{}
		p := ourHosts.answer(packet, legacy, last, time.Now())
		if len(last) > typesPerName*len(ourHosts) {
			t.Errorf("strangers fill our memory: %v", last)
		}
		if p == nil {
			return
		}
		var m dns.Msg
		if err := m.Unpack(p); err != nil || len(m.Answer) == 0 || len(m.Answer) > 2 || !legacy && len(p) > 200 {
			t.Errorf("%d bytes for %d: %v, %v", len(p), len(packet), m.Answer, err)
		}
	})
}

// Anything that the library reads from the network becomes something that can be shown, or
// nothing.
func FuzzAnswer(f *testing.F) {
	f.Add(`C\195\161mara`, "pi.local.", "k=v\x00", 80, []byte{10, 0, 0, 1})
	f.Add("\x00", ".", "=", -1, []byte{})
	f.Add(`\999\`, strings.Repeat("x.", 200), strings.Repeat(`\255`, 300), 1<<20, []byte{127, 0, 0, 1})
	f.Add("evil\u202e", "host", "", 443, make([]byte, 16))
	f.Fuzz(func(t *testing.T, instance, host, txt string, port int, ip []byte) {
		a := zeroconf.NewServiceEntry(instance, "_http._tcp", "local.")
		a.HostName, a.Port = host, port
		for range 100 {
			a.Text, a.AddrIPv4 = append(a.Text, txt), append(a.AddrIPv4, net.IP(ip))
		}
		found := newFoundServices()
		n := 0
		readAnswer("_http._tcp", a, func(e Entry) {
			n++
			found.add(fmt.Sprint(n), e)
		})
		readAnswer(AllTypes, a, func(e Entry) {
			if !ValidType(e.Type) {
				t.Errorf("type %q", e.Type)
			}
		})
		if n > maxAddrs {
			t.Errorf("%d addresses are believed", n)
		}
		for _, e := range found.all() {
			size := len(e.Name) + len(e.Host)
			for _, s := range append(e.TXT, e.Name, e.Host) {
				size += len(s)
				if Printable(s, 1<<20) != s {
					t.Errorf("%q is not fit to be shown", s)
				}
			}
			if size > 4*maxShownName+maxTotalTextSize || len(e.TXT) > maxTexts || e.Port < 0 || e.Port > 65535 || e.Addr.IsLoopback() {
				t.Errorf("%d bytes: %+v", size, e)
			}
		}
	})
}

func TestWireTXT(t *testing.T) {
	for _, txt := range []string{`a=\b`, `a=\065`, "bin=\x00\xff\"", "é"} {
		rr := &dns.TXT{Hdr: dns.RR_Header{Name: "x.local.", Rrtype: dns.TypeTXT, Class: dns.ClassINET}, Txt: wireTXT([]string{txt})}
		m := &dns.Msg{Answer: []dns.RR{rr}}
		p, err := m.Pack()
		if err != nil {
			t.Fatal(err)
		}
		if err := m.Unpack(p); err != nil {
			t.Fatal(err)
		}
		if got := unescape(m.Answer[0].(*dns.TXT).Txt[0]); got != txt {
			t.Errorf("%q comes back as %q", txt, got)
		}
	}
	if got := wireTXT(nil); len(got) != 1 || got[0] != "" {
		t.Errorf("no texts: %q", got)
	}
}

func TestLibraryPort(t *testing.T) {
	for _, port := range []int{0, 1, 65535} {
		if p := libraryPort(port); p == 0 || int(uint16(p)) != port {
			t.Errorf("%d becomes %d", port, p)
		}
	}
}

func TestMulticast(t *testing.T) {
	both := net.FlagUp | net.FlagMulticast
	var all []netlink.Link
	for i, flags := range []net.Flags{both, net.FlagMulticast, net.FlagUp, both | net.FlagBroadcast} {
		all = append(all, &netlink.Device{Index: i, Flags: flags})
	}
	if got := multicastInterfaces(all); len(got) != 2 || got[0].Index != 0 || got[1].Index != 3 {
		t.Errorf("%+v", got)
	}
}

// TestAnswerOtherCase: a question for a service in another letter case is answered. The library answers the others.
func TestAnswerOtherCase(t *testing.T) {
	ours := serviceRecords([]offer{{Name: "Living Room", Type: "_http._tcp", Host: "pi1", Port: 80, TXT: []string{"path=/"}}})
	for _, c := range []struct {
		name string
		kind uint16
		want string
	}{
		{`living\ room._http._tcp.local.`, dns.TypeSRV, "80 pi1.local."},
		{`LIVING\ ROOM._HTTP._TCP.LOCAL.`, dns.TypeTXT, `"path=/"`},
		{`_HTTP._tcp.local.`, dns.TypePTR, `Living\ Room._http._tcp.local.`},
		{`Living\ Room._http._tcp.local.`, dns.TypeSRV, ""},
		{`_http._tcp.local.`, dns.TypePTR, ""},
	} {
		var m dns.Msg
		p := ours.answer(ask(t, nil, dns.Question{Name: c.name, Qtype: c.kind, Qclass: dns.ClassINET}), false, map[string]time.Time{}, time.Now())
		if (p == nil) != (c.want == "") || p != nil && (m.Unpack(p) != nil || len(m.Answer) != 1 || !strings.HasSuffix(m.Answer[0].String(), c.want)) {
			t.Errorf("%s: %v", c.name, m.Answer)
		}
	}
}
