package domains

import (
	"bytes"
	"context"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/services/dns"
	"relevo.dev/relevo/agent/util/wait"
)

// view holds the living services of all domains. A change makes a new one.
type view struct {
	own       dns.Domain
	others    []dns.Domain
	published []byte // as other domains get it
	digest    string // of that
	zone      func() *dns.Zone
}

func newView(own dns.Domain, others []dns.Domain, published []byte) *view {
	return &view{own, others, published, peering.Digest(published), sync.OnceValue(func() *dns.Zone { return dns.NewZone(own, others) })}
}

// refreshViewOnChange makes a new view after every change and at the end of a list, until ctx ends.
func (e *Manager) refreshViewOnChange(ctx context.Context) {
	var told []string
	wasUp := map[string]bool{}
	for next := settling; wait.ForOr(ctx, next, e.changed); {
		next = lease.Forever
		if len(e.book()) > 0 {
			next = 5 * time.Second // a list that is only renewed moves its deadlines without a signal
		}
		var others []dns.Domain
		for _, r := range e.book().Active() {
			services, up := e.liveServices(r.ID)
			others = append(others, dns.Domain{Name: r.Name, Services: services})
			if up {
				next = min(next, e.peers.get(r.ID).end-e.cluster.Clock())
			}
			if left := e.peers.get(r.ID).directUntil - e.cluster.Clock(); left > 0 { // then the tag changes
				next = min(next, left)
			}
			if up != wasUp[r.ID] {
				wasUp[r.ID] = up
				e.log.Info("the state of another domain has changed", "domain", r.Name, "connected", up)
			}
		}
		all, published := e.services.Living()
		own, text := dns.Domain{Name: e.domain, Services: all}, e.encodePublished(published)
		if v := e.view.Load(); !reflect.DeepEqual(v.own, own) || !reflect.DeepEqual(v.others, others) || !bytes.Equal(v.published, text) {
			v = newView(own, others, text)
			e.view.Store(v)
			if len(others) > 0 || e.cluster.Config.DNS.Listen != "" {
				e.noteProblem("names", own.Clash(), "rename one; or spell both alike, if they are places of one service")
			} else {
				e.noteProblem("names", nil, "")
			}
			if now := v.serviceLocations(); !slices.Equal(now, told) {
				told = now
				e.hooks.Post(hooks.Event{Event: hooks.Services, Node: e.node, Subject: "the services have changed", Term: e.cluster.Term.Load()})
			}
		}
		e.cluster.SetTag(cluster.TagDomains, e.gossipTag())
		rest := min(next, e.services.Catalog.Pace())
		wait.For(ctx, rest)
		next -= rest
	}
}

func (e *Manager) encodePublished(published []dns.Service) []byte {
	text, left := peering.EncodeServices(published)
	var err error
	if left > 0 {
		err = fmt.Errorf("%d services are not published: a domain may publish %d, in %d KiB", left, peering.MaxServices, peering.MaxSize>>10)
	}
	e.noteProblem("publish", err, "set domains.publish to marked, and mark fewer")
	return text
}

// serviceLocations lists what hooks hear about: where each service is. They have other events for agents and masters.
func (v *view) serviceLocations() (out []string) {
	for _, d := range append([]dns.Domain{v.own}, v.others...) {
		for _, s := range d.Services {
			if s.Type != cluster.AgentType && s.Type != cluster.KubernetesType {
				out = append(out, fmt.Sprintln(d.Name, s.Name, s.Type, s.Addrs, s.Port))
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}
