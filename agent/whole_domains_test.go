package agent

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
)

// newDomain founds another cluster in the network 10.0.N.0, and waits until its members are enrolled.
func (w *world) newDomain(name string, network int, nodes ...string) (hosts []*testHost) {
	for i, node := range nodes {
		h := w.newBoard(node, fmt.Sprintf("10.0.%d.%d", network, i+1))
		hosts = append(hosts, h)
		h.cfg.Join = []string{hosts[0].ip + ":7946"}
		if err := os.MkdirAll(h.dir, 0o700); err != nil {
			w.t.Fatal(err)
		}
		if i == 0 {
			h.initCluster(name)
		} else {
			h.acceptInvitation(hosts[0])
		}
		h.boot()
	}
	w.until(2*time.Minute, name+" is founded", func() bool {
		return !slices.ContainsFunc(hosts, func(h *testHost) bool { return len(h.roster().Members) != len(nodes) })
	})
	return hosts
}

// alone runs a test with home as a cluster of the host v1.
func alone(t *testing.T, f func(t *testing.T, w *world, home *testHost)) {
	whole(t, "v1", func(t *testing.T, w *world) {
		w.start()
		w.enrolled(1)
		f(t, w, w.hosts[0])
	})
}

func (h *testHost) mustOrder(o api.Order) api.Done {
	h.w.t.Helper()
	d, err := h.order(o)
	if err != nil {
		h.w.t.Fatalf("%s on %s: %v", o.Verb, h.name, err)
	}
	return d
}

func (h *testHost) refusesOrder(o api.Order, why string) {
	h.w.t.Helper()
	if _, err := h.order(o); err == nil || !strings.Contains(err.Error(), why) {
		h.w.t.Errorf("%s on %s: %v, want %q", o.Verb, h.name, err, why)
	}
}

// inviteDomain returns the order with which another domain accepts.
func (h *testHost) inviteDomain(as string) api.Order {
	h.w.t.Helper()
	d := h.mustOrder(api.Order{Verb: api.VerbDomainInvite, To: as, Domain: &api.DomainSpec{TTL: 60}})
	return api.Order{Verb: api.VerbDomainAccept, Domain: &api.DomainSpec{Line: d.Token}}
}

func markedPage(name string) catalog.Entry {
	return catalog.Entry{ID: name, Name: name, Type: "_http._tcp", Port: 80, Marked: true}
}

func (h *testHost) offerFiles(entries ...catalog.Entry) { h.catalog().Set(catalog.File, entries, nil) }

// foreign returns the names of the services that h lists of other domains, without .internal.
func (h *testHost) foreign() string {
	list, _ := h.ask().Services(h.w.t.Context())
	var names []string
	for _, s := range list.Services {
		if s.Origin == "domain" && s.Domain != "" {
			names = append(names, strings.TrimSuffix(s.DNSName, ".internal"))
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func (w *world) listForeign(limit time.Duration, want string, hosts ...*testHost) {
	w.t.Helper()
	w.until(limit, fmt.Sprintf("%s and its fellows list %q", hosts[0].name, want), func() bool {
		return !slices.ContainsFunc(hosts, func(h *testHost) bool { return h.foreign() != want })
	})
}

// keepsForeign fails the test if the list of h is another at any time during a while.
func (h *testHost) keepsForeign(during time.Duration, want string) {
	h.w.t.Helper()
	for end := time.Now().Add(during); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		if got := h.foreign(); got != want {
			h.w.t.Fatalf("%s lists %q, want %q", h.name, got, want)
		}
	}
}

// saysOfDomains waits until `relevo domain` on h has a text.
func (h *testHost) saysOfDomains(text string) {
	h.w.t.Helper()
	h.w.until(time.Minute, h.name+" says "+text, func() bool {
		d, _ := component[*domains.Manager](h).Domains(h.w.t.Context())
		return strings.Contains(fmt.Sprint(d.Peerings), text)
	})
}

// sample returns a metric with these values of its labels; -1 = there is none.
func (h *testHost) sample(name string, labels ...string) float64 {
	for _, m := range h.ask().Metrics() {
		for _, s := range m.Samples {
			if m.Name == name && slices.EqualFunc(s.Labels, labels, func(l api.Label, v string) bool { return l.Value == v }) {
				return s.Value
			}
		}
	}
	return -1
}

func (w *world) cutBetween(these, those []*testHost, cut bool) {
	for _, a := range these {
		for _, b := range those {
			w.cut(a, b, cut)
		}
	}
}
