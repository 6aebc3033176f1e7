package avahi

import (
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/miekg/dns"
)

func TestNegativeAnswers(t *testing.T) {
	at := []netip.Addr{netip.MustParseAddr("10.0.0.1")}
	r := &socketResponder{hosts: addressRecords(map[string][]netip.Addr{"wiki": at, systemLabel(): at})}
	r.mergeRecords()
	builtIn := *r.all.Load()
	besideAvahi := denials(r.hosts, systemLabel())
	q := func(label string, typ uint16) dns.Question {
		return dns.Question{Name: label + ".local.", Qtype: typ, Qclass: dns.ClassINET}
	}
	const address, onlyA = "10.0.0.1/120/8001", "A/120/8001"
	known := func(m *dns.Msg) { m.Answer = knownFor(100, besideAvahi["wiki.local."]) }
	for what, c := range map[string]struct {
		packet               []byte
		builtIn, besideAvahi string
	}{
		"AAAA":              {ask(t, nil, q("Wiki", dns.TypeAAAA)), onlyA, onlyA},
		"A":                 {ask(t, nil, q("wiki", dns.TypeA)), address, ""},
		"both in one":       {ask(t, nil, q("wiki", dns.TypeA), q("wiki", dns.TypeAAAA)), address + " " + onlyA, onlyA},
		"two that it lacks": {ask(t, nil, q("wiki", dns.TypeHTTPS), q("wiki", dns.TypeAAAA)), onlyA, onlyA},
		"a probe":           {ask(t, nil, q("wiki", dns.TypeANY)), address, ""},
		"known":             {ask(t, known, q("wiki", dns.TypeAAAA)), "", ""},
		"another device":    {ask(t, nil, q("printer", dns.TypeAAAA)), "", ""},
		"the system's name": {ask(t, nil, q(systemLabel(), dns.TypeAAAA)), "", ""},
	} {
		answer := func(rs records) string {
			return answers(t, rs.answer(c.packet, false, map[string]time.Time{}, time.Now()))
		}
		if answer(builtIn) != c.builtIn || answer(besideAvahi) != c.besideAvahi {
			t.Errorf("%s: %q, and beside avahi-daemon %q", what, answer(builtIn), answer(besideAvahi))
		}
	}

	last := map[string]time.Time{}
	now := time.Now()
	var got []string
	for _, typ := range []uint16{dns.TypeA, dns.TypeAAAA, dns.TypeAAAA} {
		got = append(got, answers(t, builtIn.answer(ask(t, nil, q("wiki", typ)), false, last, now)))
	}
	wantList(t, "three packets at once", got, address, onlyA, "")
}

func TestDenialsFollowTheHeldNames(t *testing.T) {
	network := &fakeMDNS{}
	denied := func() (names []string) {
		network.set(func() {
			if network.denials != nil {
				names = append(slices.Sorted(maps.Keys(network.denials())), "listens")
			}
		})
		return names
	}
	fake(t, "avahi", func(t *testing.T, av *fakeAvahi, b *Announcements) {
		av.start()
		after(5 * time.Second)
		wantList(t, "without names", denied())
		for _, label := range []string{"wiki", "shop"} {
			b.PublishHosts(map[string]netip.Addr{label: netip.MustParseAddr("10.0.0.1")})
			after(5 * time.Second)
			wantList(t, label, denied(), label+".local.", "listens")
		}
		av.stop()
		after(5 * time.Second)
		wantList(t, "without avahi-daemon", denied())
	}, func(cfg *Config) { cfg.mdns = network })
}
