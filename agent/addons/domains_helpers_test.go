package addons_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/domains"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/test/testcluster"
)

// newDomain founds another cluster in the network 10.0.N.0, and waits until its members are enrolled.
func newDomain(w *testcluster.World, name string, network int, nodes ...string) (hosts []*testcluster.Host) {
	for i, node := range nodes {
		h := w.NewBoard(node, fmt.Sprintf("10.0.%d.%d", network, i+1))
		hosts = append(hosts, h)
		h.Config.Join = []string{hosts[0].IP + ":7946"}
		if err := os.MkdirAll(h.Dir, 0o700); err != nil {
			w.T.Fatal(err)
		}
		if i == 0 {
			h.InitCluster(name)
		} else {
			h.AcceptInvitation(hosts[0])
		}
		h.Boot()
	}
	w.Until(2*time.Minute, name+" is founded", func() bool {
		return !slices.ContainsFunc(hosts, func(h *testcluster.Host) bool { return len(h.Roster().Members) != len(nodes) })
	})
	return hosts
}

// alone runs a test with home as a cluster of the host v1.
func alone(t *testing.T, f func(t *testing.T, w *testcluster.World, home *testcluster.Host)) {
	run(t, "v1", func(t *testing.T, w *testcluster.World) {
		w.Start()
		w.Enrolled(1)
		f(t, w, w.Hosts[0])
	})
}

// inviteDomain returns the order with which another domain accepts.
func inviteDomain(h *testcluster.Host, as string) api.Order {
	h.World.T.Helper()
	d := h.MustOrder(api.Order{Verb: api.VerbDomainInvite, To: as, Domain: &api.DomainSpec{TTL: 60}})
	return api.Order{Verb: api.VerbDomainAccept, Domain: &api.DomainSpec{Line: d.Token}}
}

func markedPage(name string) catalog.Entry {
	return catalog.Entry{ID: name, Name: name, Type: "_http._tcp", Port: 80, Marked: true}
}

func offerFiles(h *testcluster.Host, entries ...catalog.Entry) {
	h.Catalog().Set(catalog.File, entries, nil)
}

// foreignServices returns the names of the services that h lists of other domains, without .internal.
func foreignServices(h *testcluster.Host) string {
	list, _ := h.Ask().Services(h.World.T.Context())
	var names []string
	for _, s := range list.Services {
		if s.Origin == "domain" && s.Domain != "" {
			names = append(names, strings.TrimSuffix(s.DNSName, ".internal"))
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func listForeign(w *testcluster.World, limit time.Duration, want string, hosts ...*testcluster.Host) {
	w.T.Helper()
	w.Until(limit, fmt.Sprintf("%s and its fellows list %q", hosts[0].Name, want), func() bool {
		return !slices.ContainsFunc(hosts, func(h *testcluster.Host) bool { return foreignServices(h) != want })
	})
}

// keepsForeign fails the test if the list of h is another at any time during a while.
func keepsForeign(h *testcluster.Host, during time.Duration, want string) {
	h.World.T.Helper()
	for end := time.Now().Add(during); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		if got := foreignServices(h); got != want {
			h.World.T.Fatalf("%s lists %q, want %q", h.Name, got, want)
		}
	}
}

// saysOfDomains waits until `relevo domain` on h has a text.
func saysOfDomains(h *testcluster.Host, text string) {
	h.World.T.Helper()
	h.World.Until(time.Minute, h.Name+" says "+text, func() bool {
		d, _ := testcluster.Component[*domains.Manager](h).Domains(h.World.T.Context())
		return strings.Contains(fmt.Sprint(d.Peerings), text)
	})
}

// sample returns a metric with these values of its labels; -1 = there is none.
func sample(h *testcluster.Host, name string, labels ...string) float64 {
	for _, m := range h.Ask().Metrics() {
		for _, s := range m.Samples {
			if m.Name == name && slices.EqualFunc(s.Labels, labels, func(l api.Label, v string) bool { return l.Value == v }) {
				return s.Value
			}
		}
	}
	return -1
}
