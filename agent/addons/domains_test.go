package addons_test

import (
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/test/testcluster"
)

// TestDomains: a peering with a domain behind NAT goes through a failover and a cut link without a write, and
// its end reaches a board that was off.
func TestDomains(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(3)
		w.Keyed()
		home := slices.Clone(w.Hosts)
		n1, n2, v3 := home[0], home[1], home[2]
		school := newDomain(w, "school", testcluster.BehindNAT, "vs1", "ms2")
		school[0].MustOrder(api.Order{Verb: api.VerbPromote, To: "ms2"}) // It calls.
		offerFiles(school[0], markedPage("Timetable"))
		school[1].MustOrder(inviteDomain(n1, ""))
		listForeign(w, 10*time.Second, "timetable.school", home...)
		offerFiles(v3, markedPage("Photos"))
		listForeign(w, 10*time.Second, "photos.home", school...)
		if up, n := sample(n2, "relevo_domain_up", "school"), sample(n2, "relevo_domain_services", "school"); up != 1 || n != 1 {
			t.Errorf("the metrics say up: %v, services: %v", up, n)
		}
		keepsForeign(school[0], 15*time.Second, "photos.home")
		book := filepath.Join(school[0].Dir, "domains.json")
		before, err := os.Stat(book)
		if err != nil || before.Mode().Perm() != 0o600 {
			t.Fatalf("the book: %v, %v", before, err)
		}

		n1.Crash() // it has the connection
		w.CutBetween(home[:1], school, true)
		keepsForeign(school[0], peering.Life+5*time.Second, "photos.home")
		w.Follows("n1", 2)

		w.CutBetween(home, school, true)
		listForeign(w, peering.Life, "", n2, v3, school[0], school[1])
		saysOfDomains(n2, "school silent")
		if text := n2.Says(); !strings.Contains(text, "the domain school is silent") {
			t.Errorf("status: %s", text)
		}
		w.CutBetween(home, school, false)
		listForeign(w, time.Minute, "photos.home", school...)
		listForeign(w, time.Minute, "timetable.school", n2, v3)
		if after, err := os.Stat(book); err != nil || !after.ModTime().Equal(before.ModTime()) {
			t.Errorf("the book was written though no peering changed (%v)", err)
		}

		w.Until(time.Minute, "the arbiter is not on the master", v3.IsArbiter)
		n2.MustOrder(api.Order{Verb: api.VerbDomainRevoke, To: "School"})
		listForeign(w, 0, "", n2, v3)
		w.Until(time.Minute, "the arbiter has written it down", func() bool {
			a, _ := v3.Ask().Audit(t.Context())
			return slices.ContainsFunc(a.Records, func(r api.AuditRecord) bool { return r.Action == "peering ends" && r.Target == "school" })
		})
		saysOfDomains(school[0], string(peering.RevokedThere))
		n1.Boot()
		saysOfDomains(n1, string(peering.RevokedHere))
	})
}

// TestDomainsPublish: another domain gets what was chosen and lives, and nothing of a guest or of a third domain.
func TestDomainsPublish(t *testing.T) {
	alone(t, func(t *testing.T, w *testcluster.World, home *testcluster.Host) {
		guest := w.NewBoard("m2", "10.0.0.2")
		guest.JoinAndBoot(w.Token("v1", api.TokenSpec{Guest: true}), "v1")
		w.Enrolled(2)
		school, town := newDomain(w, "school", 1, "vs1")[0], newDomain(w, "town", 2, "vt1")[0]
		school.MustOrder(inviteDomain(home, ""))
		guest.RefusesOrder(api.Order{Verb: api.VerbDomainRevoke, To: "school"}, "is a guest")
		home.MustOrder(inviteDomain(town, ""))
		offerFiles(town, markedPage("Library"))
		offerFiles(guest, markedPage("Photos"), markedPage("Kiosk"))
		plain, private, failing := markedPage("Plain"), markedPage("Private"), markedPage("Failing")
		plain.Marked, private.Marked, private.Withheld, failing.Health = false, false, true, catalog.Failing
		offerFiles(home, markedPage("Photos"), plain, private, failing)
		listForeign(w, time.Minute, "library.town", home, guest)
		for publish, want := range map[config.Publish]string{config.PublishMarked: "photos.home", config.PublishAll: "photos.home plain.home", config.PublishNone: ""} {
			cfg := *home.Config
			cfg.Domains.Publish = publish
			home.Agent.Cluster.Live.Store(&cfg)
			time.Sleep(15 * time.Second)
			keepsForeign(school, 5*time.Second, want)
		}
		all, _ := home.Agent.Services.Living()
		var ofGuest []string
		for _, s := range all {
			if s.Addrs[0] == netip.MustParseAddr(guest.IP) {
				ofGuest = append(ofGuest, s.Name)
			}
		}
		if !slices.Equal(ofGuest, []string{"Kiosk", "m2"}) {
			t.Errorf("the guest has the names %v in DNS", ofGuest)
		}
	})
}

func TestDomainsInvitations(t *testing.T) {
	alone(t, func(t *testing.T, w *testcluster.World, home *testcluster.Host) {
		school, twin := newDomain(w, "school", 1, "vs1")[0], newDomain(w, "home", 2, "vh1")[0]
		as := func(o api.Order, name string) api.Order { o.To = name; return o }
		late, revoked := inviteDomain(home, ""), inviteDomain(home, "nobody")
		home.RefusesOrder(late, "made the invitation itself")
		home.MustOrder(api.Order{Verb: api.VerbDomainRevoke, To: "nobody"})
		school.RefusesOrder(revoked, "was revoked")
		time.Sleep(time.Minute)
		school.RefusesOrder(late, "has expired")

		good := inviteDomain(home, "")
		twin.RefusesOrder(good, "choose another with --as")
		twin.RefusesOrder(as(good, "ann"), "invite --as NAME")
		school.MustOrder(good)
		school.MustOrder(good)
		school.RefusesOrder(as(inviteDomain(home, "college"), "house"), "revoke home` in school")
		twin.RefusesOrder(as(good, "ann"), "used already")
		twin.MustOrder(as(inviteDomain(home, "bob"), "ann"))
		offerFiles(home, markedPage("Photos"))
		offerFiles(twin, markedPage("Music"))
		listForeign(w, time.Minute, "photos.ann", twin)
		listForeign(w, time.Minute, "music.bob", home)
		listForeign(w, time.Minute, "photos.home", school) // only a domain that is connected hears of the end

		home.RefusesOrder(api.Order{Verb: api.VerbDomainRevoke, To: "shcool"}, "`relevo domain` lists them")
		school.MustOrder(api.Order{Verb: api.VerbDomainRevoke, To: "home"})
		saysOfDomains(home, string(peering.RevokedThere))
		school.RefusesOrder(good, "has ended")
		school.MustOrder(inviteDomain(home, ""))
		listForeign(w, time.Minute, "photos.home", school)
	})
}

// TestDomainsRotate: a peering outlasts a change of the CA, two more that the other domain misses, and a power cut
// of both domains. The former CA counts no more.
func TestDomainsRotate(t *testing.T) {
	alone(t, func(t *testing.T, w *testcluster.World, home *testcluster.Host) {
		school := newDomain(w, "school", 1, "vs1")[0]
		accept := inviteDomain(school, "")
		home.MustOrder(accept)
		former := newMockDomain(w, home.Config.Peer.PKIDir, accept)
		offerFiles(home, markedPage("Photos"))
		listForeign(w, time.Minute, "photos.home", school)
		if m := former.call(nil); m.List == nil {
			t.Fatalf("before the change its CA gets %+v", m)
		}
		rotate := func() {
			was := home.Identity().IssuingCA()
			w.RotateCA(api.Order{})
			w.OneCA(was, home)
		}
		rotate()
		keepsForeign(school, peering.Life+5*time.Second, "photos.home")
		if m := former.call(nil); m.List != nil || m.Error == "" {
			t.Errorf("the former CA gets %+v", m)
		}
		school.Crash()
		rotate()
		rotate()
		home.Crash()
		w.Start()
		offerFiles(home, markedPage("Photos"))
		listForeign(w, time.Minute, "photos.home", school)
	})
}
