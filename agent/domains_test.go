package agent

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
)

// TestWholeDomains: a peering with a domain behind NAT goes through a failover and a cut link without a write, and
// its end reaches a board that was off.
func TestWholeDomains(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		w.enrolled(3)
		w.keyed(3)
		home := slices.Clone(w.hosts)
		n1, n2, v3 := home[0], home[1], home[2]
		school := w.newDomain("school", behindNAT, "vs1", "ms2") // ms2 calls, and has no key of the CA
		school[0].offerFiles(markedPage("Timetable"))
		school[1].mustOrder(n1.inviteDomain(""))
		w.listForeign(10*time.Second, "timetable.school", home...)
		v3.offerFiles(markedPage("Photos"))
		w.listForeign(10*time.Second, "photos.home", school...)
		if up, n := n2.sample("relevo_domain_up", "school"), n2.sample("relevo_domain_services", "school"); up != 1 || n != 1 {
			t.Errorf("the metrics say up: %v, services: %v", up, n)
		}
		school[0].keepsForeign(15*time.Second, "photos.home")
		book := filepath.Join(school[0].dir, "domains.json")
		before, err := os.Stat(book)
		if err != nil || before.Mode().Perm() != 0o600 {
			t.Fatalf("the book: %v, %v", before, err)
		}

		n1.crash() // it has the connection
		w.cutBetween(home[:1], school, true)
		school[0].keepsForeign(peering.Life+5*time.Second, "photos.home")
		w.follows("n1", 2)

		w.cutBetween(home, school, true)
		w.listForeign(peering.Life, "", n2, v3, school[0], school[1])
		n2.saysOfDomains("school silent")
		if text := n2.says(); !strings.Contains(text, "the domain school is silent") {
			t.Errorf("status: %s", text)
		}
		w.cutBetween(home, school, false)
		w.listForeign(time.Minute, "photos.home", school...)
		if after, err := os.Stat(book); err != nil || !after.ModTime().Equal(before.ModTime()) {
			t.Errorf("the book was written though no peering changed (%v)", err)
		}

		w.until(time.Minute, "the arbiter is not on the master", v3.isArbiter)
		n2.mustOrder(api.Order{Verb: api.VerbDomainRevoke, To: "School"})
		w.listForeign(0, "", n2, v3)
		w.until(time.Minute, "the arbiter has written it down", func() bool {
			a, _ := v3.ask().Audit(t.Context())
			return slices.ContainsFunc(a.Records, func(r api.AuditRecord) bool { return r.Action == "peering ends" && r.Target == "school" })
		})
		school[0].saysOfDomains(string(peering.RevokedThere))
		n1.boot()
		n1.saysOfDomains(string(peering.RevokedHere))
	})
}

// TestWholeDomainsPublish: another domain gets what was chosen and lives, and nothing of a guest or of a third domain.
func TestWholeDomainsPublish(t *testing.T) {
	alone(t, func(t *testing.T, w *world, home *testHost) {
		guest := w.newBoard("m2", "10.0.0.2")
		guest.joinAndBoot(w.token("v1", api.TokenSpec{Guest: true}), "v1")
		w.enrolled(2)
		school, town := w.newDomain("school", 1, "vs1")[0], w.newDomain("town", 2, "vt1")[0]
		school.mustOrder(home.inviteDomain(""))
		guest.refusesOrder(api.Order{Verb: api.VerbDomainRevoke, To: "school"}, "is a guest")
		home.mustOrder(town.inviteDomain(""))
		town.offerFiles(markedPage("Library"))
		guest.offerFiles(markedPage("Photos"), markedPage("Kiosk"))
		plain, private, failing := markedPage("Plain"), markedPage("Private"), markedPage("Failing")
		plain.Marked, private.Marked, private.Withheld, failing.Health = false, false, true, catalog.Failing
		home.offerFiles(markedPage("Photos"), plain, private, failing)
		w.listForeign(time.Minute, "library.town", home, guest)
		for publish, want := range map[config.Publish]string{config.PublishMarked: "photos.home", config.PublishAll: "photos.home plain.home", config.PublishNone: ""} {
			cfg := *home.cfg
			cfg.Domains.Publish = publish
			home.agent.cluster.Live.Store(&cfg)
			time.Sleep(15 * time.Second)
			school.keepsForeign(5*time.Second, want)
		}
		all, _ := home.agent.services.Living()
		var ofGuest []string
		for _, s := range all {
			if s.Addrs[0] == netip.MustParseAddr(guest.ip) {
				ofGuest = append(ofGuest, s.Name)
			}
		}
		if !slices.Equal(ofGuest, []string{"Kiosk", "m2"}) {
			t.Errorf("the guest has the names %v in DNS", ofGuest)
		}
	})
}

func TestWholeDomainsInvitations(t *testing.T) {
	alone(t, func(t *testing.T, w *world, home *testHost) {
		school, twin := w.newDomain("school", 1, "vs1")[0], w.newDomain("home", 2, "vh1")[0]
		as := func(o api.Order, name string) api.Order { o.To = name; return o }
		late, revoked := home.inviteDomain(""), home.inviteDomain("nobody")
		home.refusesOrder(late, "made the invitation itself")
		home.mustOrder(api.Order{Verb: api.VerbDomainRevoke, To: "nobody"})
		school.refusesOrder(revoked, "was revoked")
		time.Sleep(time.Minute)
		school.refusesOrder(late, "has expired")

		good := home.inviteDomain("")
		twin.refusesOrder(good, "choose another with --as")
		twin.refusesOrder(as(good, "ann"), "invite --as NAME")
		school.mustOrder(good)
		school.mustOrder(good)
		school.refusesOrder(as(home.inviteDomain("college"), "house"), "revoke home` in school")
		twin.refusesOrder(as(good, "ann"), "used already")
		twin.mustOrder(as(home.inviteDomain("bob"), "ann"))
		home.offerFiles(markedPage("Photos"))
		twin.offerFiles(markedPage("Music"))
		w.listForeign(time.Minute, "photos.ann", twin)
		w.listForeign(time.Minute, "music.bob", home)
		w.listForeign(time.Minute, "photos.home", school) // only a domain that is connected hears of the end

		home.refusesOrder(api.Order{Verb: api.VerbDomainRevoke, To: "shcool"}, "`relevo domain` lists them")
		school.mustOrder(api.Order{Verb: api.VerbDomainRevoke, To: "home"})
		home.saysOfDomains(string(peering.RevokedThere))
		school.refusesOrder(good, "has ended")
		school.mustOrder(home.inviteDomain(""))
		w.listForeign(time.Minute, "photos.home", school)
	})
}

// TestWholeDomainsRotate: a peering outlasts a change of the CA, two more that the other domain misses, and a power cut
// of both domains. The former CA counts no more.
func TestWholeDomainsRotate(t *testing.T) {
	alone(t, func(t *testing.T, w *world, home *testHost) {
		school := w.newDomain("school", 1, "vs1")[0]
		accept := school.inviteDomain("")
		home.mustOrder(accept)
		former := newMockDomain(w, home.cfg.Peer.PKIDir, accept)
		home.offerFiles(markedPage("Photos"))
		w.listForeign(time.Minute, "photos.home", school)
		if m := former.call(nil); m.List == nil {
			t.Fatalf("before the change its CA gets %+v", m)
		}
		rotate := func() {
			was := home.identity().IssuingCA()
			w.rotateCA(api.Order{})
			w.oneCA(was, home)
		}
		rotate()
		school.keepsForeign(peering.Life+5*time.Second, "photos.home")
		if m := former.call(nil); m.List != nil || m.Error == "" {
			t.Errorf("the former CA gets %+v", m)
		}
		school.crash()
		rotate()
		rotate()
		home.crash()
		w.start()
		home.offerFiles(markedPage("Photos"))
		w.listForeign(time.Minute, "photos.home", school)
	})
}
