package dns

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
)

var asker = netip.MustParseAddr("10.0.0.2")

func page(name, addr string) Service {
	return Service{Name: name, Type: "_http._tcp", Port: 80, Addrs: []netip.Addr{netip.MustParseAddr(addr)}}
}

func testZone() *Zone {
	camera := page("Cámara v1.2", "2001:db8::")
	camera.TXT, camera.Subtypes = []string{`path=\x`}, []string{"_eye"}
	big := Domain{Name: "big"}
	for i := range 100 {
		big.Services = append(big.Services, page(fmt.Sprint("Page ", i), "10.3.0.1"))
	}
	return NewZone(Domain{"home", []Service{page("Photos", "10.0.0.1"), page("photos", "10.0.0.2"), page("Photos", "10.0.0.3")}},
		[]Domain{{"school", []Service{page("Photos", "10.1.0.1"), camera}}, {"dead", []Service{page("Photos", "10.2.0.1")}}, big})
}

func left(domain string) time.Duration {
	return map[string]time.Duration{"school": 2500 * time.Millisecond, "big": time.Minute}[domain]
}

func question(name string, kind uint16) *dns.Msg {
	m := new(dns.Msg).SetQuestion(name, kind)
	m.Id = 0
	return m
}

func TestAnswers(t *testing.T) {
	z := testZone()
	const camera = `C\195\161mara\ v1\.2._http._tcp.school.internal.`
	const target = "2001-0db8-0000-0000-0000-0000-0000-0000.camara-v1-2.school.internal."
	for q, want := range map[string]string{
		"A PHOTOS.Home.internal.":                   "NOERROR 5 10.0.0.2 5 10.0.0.1 5 10.0.0.3",
		"A photos.any.internal.":                    "NOERROR 2 10.0.0.2 2 10.0.0.1 2 10.0.0.3 2 10.1.0.1",
		"AAAA photos.home.internal.":                "NOERROR SOA",
		"A _tcp.home.internal.":                     "NOERROR SOA",
		"A nothing.home.internal.":                  "NXDOMAIN SOA",
		"A photos.dead.internal.":                   "NXDOMAIN SOA",
		"PTR _services._dns-sd._udp.home.internal.": "NOERROR 5 _http._tcp.home.internal.",
		"PTR _http._tcp.home.internal.":             "NOERROR 5 Photos._http._tcp.home.internal.",
		"PTR _eye._sub._http._tcp.school.internal.": "NOERROR 2 " + camera,
		"TXT " + camera:                             `NOERROR 2 "path=\\x"`,
		"SRV " + camera:                             "NOERROR 2 2 1 80 " + target,
		"AAAA " + target:                            "NOERROR 2 2001:db8::",
		"A photos.town.internal.":                   "REFUSED",
		`A photos\.home.internal.`:                  "REFUSED",
		"A example.org.":                            "REFUSED",
		"NS .":                                      "REFUSED",
		"ANY photos.home.internal.":                 "REFUSED",
		"AXFR home.internal.":                       "REFUSED",
	} {
		kind, name, _ := strings.Cut(q, " ")
		m := z.Answer(question(name, dns.StringToType[kind]), asker, left)
		got := dns.RcodeToString[m.Rcode] + strings.Repeat(" SOA", len(m.Ns))
		for _, rr := range m.Answer {
			got += fmt.Sprintf(" %d %s", rr.Header().Ttl, strings.TrimPrefix(rr.String(), rr.Header().String()))
		}
		if got != want || m.RecursionAvailable {
			t.Errorf("%s: %s, want %s", q, got, want)
		}
	}
	next := question("photos.home.internal.", dns.TypeA)
	next.Id++
	if m := z.Answer(next, asker, left); m.Answer[1].(*dns.A).A.String() != "10.0.0.3" {
		t.Errorf("equal places do not take turns: %v", m.Answer)
	}
}

func TestNoAmplification(t *testing.T) {
	z, g, now := testZone(), newGuard([]byte("secret")), time.Unix(1e9, 0)
	req := question("_http._tcp.big.internal.", dns.TypePTR).SetEdns0(4096, false)
	cookie := &dns.EDNS0_COOKIE{Code: dns.EDNS0COOKIE, Cookie: "0123456789abcdef"}
	req.IsEdns0().Option = []dns.EDNS0{cookie}
	ask := func(c client) *dns.Msg {
		return g.reply(req, c, now, func() *dns.Msg { return z.Answer(req, asker, left) })
	}
	udp := client{addr: asker, allowed: true}
	first := ask(udp)
	if first.Len() > dns.MinMsgSize || !first.Truncated {
		t.Errorf("an unproved address gets %d bytes", first.Len())
	}
	for range unprovedBurst {
		ask(udp)
	}
	if m := ask(udp); m.Len() > req.Len() || !m.Truncated {
		t.Errorf("beyond its rate it gets %d bytes for %d", m.Len(), req.Len())
	}
	if m := ask(client{asker, true, true}); len(m.Answer) != 100 {
		t.Errorf("TCP gets %d records", len(m.Answer))
	}
	cookie.Cookie = first.IsEdns0().Option[0].String()
	if own, other := ask(udp).Len(), ask(client{addr: asker.Next(), allowed: true}).Len(); own <= dns.MinMsgSize || own > provedSize || other > dns.MinMsgSize {
		t.Errorf("with its cookie it gets %d bytes, and another address %d", own, other)
	}
	if m := ask(client{addr: asker}); m.Rcode != dns.RcodeRefused || m.Len() > req.Len() {
		t.Errorf("another network gets %v", m)
	}
}

func TestServe(t *testing.T) {
	udp, err := net.ListenPacket("udp", "127.0.0.1:0")
	tcp, tcpErr := net.Listen("tcp", "127.0.0.1:0")
	if err != nil || tcpErr != nil {
		t.Fatal(err, tcpErr)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	done, results := make(chan error, 1), make(chan string, 2)
	go func() {
		done <- Server{testZone, left, netip.Addr.IsLoopback, func(r string) { results <- r }}.Serve(ctx, udp, tcp)
	}()
	for _, at := range []net.Addr{udp.LocalAddr(), tcp.Addr()} {
		m, _, err := (&dns.Client{Net: at.Network(), Timeout: time.Minute}).Exchange(question("photos.home.internal.", dns.TypeA), at.String())
		if err != nil || len(m.Answer) != 3 || <-results != "answered" {
			t.Errorf("%s: %v, %v", at.Network(), m, err)
		}
	}
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestLabel(t *testing.T) {
	for name, want := range map[string]string{"Cámara (2)": "camara-2", " web (lan) ": "web-lan", "a.b": "a-b", "Пример": "xn--e1afmkfd"} {
		if got := Label(name); got != want {
			t.Errorf("%q: %q, want %q", name, got, want)
		}
	}
}

// FuzzName: whatever a service is called, a client finds it by browsing, and its host name is one.
func FuzzName(f *testing.F) {
	for _, name := range []string{"🍓", `a.b\046 "c"`, strings.Repeat("é", 100), "*", "\xff\n", "\u0301 ß"} {
		f.Add(name)
	}
	label := regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)
	f.Fuzz(func(t *testing.T, name string) {
		if !label.MatchString(Label(name)) {
			t.Fatalf("the label is %q", Label(name))
		}
		if name == "" {
			return
		}
		z, next := NewZone(Domain{"home", []Service{page(name, "10.0.0.1")}}, nil), "_http._tcp.home.internal."
		for _, kind := range []uint16{dns.TypePTR, dns.TypeSRV, dns.TypeA} {
			var m dns.Msg
			wire, err := z.Answer(question(next, kind), asker, left).Pack()
			if err != nil || m.Unpack(wire) != nil || len(m.Answer) != 1 {
				t.Fatalf("%s: %v, %v", next, &m, err)
			}
			next = dns.Field(m.Answer[0], dns.NumField(m.Answer[0]))
		}
	})
}

func FuzzQuestion(f *testing.F) {
	z := testZone()
	seed, _ := question("_http._tcp.big.internal.", dns.TypePTR).SetEdns0(4096, true).Pack()
	f.Add(seed)
	f.Fuzz(func(t *testing.T, packet []byte) {
		var req dns.Msg
		if req.Unpack(packet) != nil {
			return
		}
		m := newGuard(nil).reply(&req, client{addr: asker, allowed: true}, time.Unix(1e9, 0), func() *dns.Msg { return z.Answer(&req, asker, left) })
		if wire, err := m.Pack(); err != nil || len(wire) > dns.MinMsgSize {
			t.Errorf("%d bytes, %v", len(wire), err)
		}
	})
}
