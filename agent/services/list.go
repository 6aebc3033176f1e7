package services

import (
	"context"
	"net/url"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/agent/services/dns"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/avahi"
)

// browseFor limits the search for services of all types after a call of Browse.
const browseFor = 20 * time.Second

// List lists what the cluster offers, and what is wrong with it.
func (a *Announcer) List() api.Services {
	out := api.Services{Services: []api.Service{}}
	for _, e := range a.locate() {
		s := api.Service{Name: e.Shown(), Type: e.Type, Node: e.Node, Host: e.ShownHost(), Addresses: []string{}, URLs: urlsOf(e.Entry), Port: e.Port, TXT: e.TXT, Origin: string(e.Origin), Since: cluster.InClusterTime(a.cluster, e.Owner, e.Since),
			Description: e.Description, Health: string(e.Health), Why: e.Why, Domain: e.Domain, MicroCloud: e.MicroCloud, Public: e.Public, Published: e.Published}
		if e.As != "" {
			s.Wanted = e.Name
		}
		for _, ad := range e.Addrs {
			s.Addresses = append(s.Addresses, ad.String())
		}
		if e.named {
			s.DNSName = dns.Host(e.Name, a.cluster.Identity.Cluster())
		}
		out.Services = append(out.Services, s)
	}
	out.Backend = a.cluster.Announcements.Backend()
	for _, p := range a.Catalog.Problems() {
		out.Problems = append(out.Problems, api.Problem{Severity: api.Warning, Code: api.CodeServiceMistake, Values: api.Values{Node: p.Node}, What: p.Node + ": " + p.Text, Do: p.Advice()})
	}
	return out
}

// urlsOf returns how people reach an entry under each of its host names.
func urlsOf(e catalog.Entry) (urls []string) {
	scheme, usualPort := "", 0
	switch strings.ToLower(e.Type) {
	case "_http._tcp":
		scheme, usualPort = "http", 80
	case "_https._tcp":
		scheme, usualPort = "https", 443
	}
	path := "/" + strings.TrimPrefix(avahi.Entry{TXT: e.TXT}.Value("path"), "/")
	for _, name := range e.HeldNames() {
		place := name + ".local"
		if e.Port != usualPort {
			place += ":" + strconv.Itoa(e.Port)
		}
		if link, err := url.Parse(scheme + "://" + place + path); err == nil {
			place = link.String()
		}
		urls = append(urls, place)
	}
	return urls
}

// Browse lists what others announce in the LAN. It answers at once with what is known, and has all types
// looked for during the next seconds: a second call sees more.
func (a *Announcer) Browse(context.Context) (api.Services, error) {
	wait.Wake(a.browseAsked)
	out := api.Services{Services: []api.Service{}, Backend: a.cluster.Announcements.Backend()}
	ours := map[[2]string]bool{}
	for _, e := range append(a.Catalog.All(), a.Catalog.Lost()...) { // a lost host says no goodbye, so caches keep its services
		if e.Announced() {
			ours[[2]string{e.Type, e.Shown()}] = true
		}
	}
	for _, e := range a.cluster.Announcements.Found() {
		if !ours[[2]string{e.Type, e.Name}] {
			out.Services = append(out.Services, api.Service{Name: e.Name, Type: e.Type, Host: e.Host, Addresses: []string{e.Addr.String()}, Port: e.Port, TXT: e.TXT, Origin: "browsed"})
		}
	}
	return out, nil
}

// browseOnDemand looks for services of all types for a while after each call of Browse, until ctx ends. Not all
// the time, since on a busy LAN there is much to hear.
func (a *Announcer) browseOnDemand(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-a.browseAsked:
		}
		stop := a.cluster.Announcements.Browse(avahi.AllTypes)
		t := time.NewTimer(browseFor)
		for on := true; on; {
			select {
			case <-ctx.Done():
				on = false
			case <-a.browseAsked:
				t.Reset(browseFor)
			case <-t.C:
				on = false
			}
		}
		t.Stop()
		stop()
	}
}

// Problems returns the conflicts with other clusters on this network, and the mistakes in the services of all members.
func (a *Announcer) Problems() []api.Problem {
	out := NeighbourProblems(a.Neighbours(), a.cluster.Identity.Cluster(), a.cluster.VIP())
	for _, p := range a.Catalog.Problems() {
		problem := api.Problem{Severity: api.Warning, Code: api.CodeServiceMistake, Values: api.Values{Node: p.Node},
			What: "there is a mistake in the services of " + p.Node, Why: p.Text, Do: p.Advice()}
		if p.API {
			problem.Case = api.CaseAPI
		}
		out = append(out, problem)
	}
	return out
}

// NeighbourFinding describes the other clusters on this network for `relevo doctor`.
func (a *Announcer) NeighbourFinding() api.Finding {
	return Finding(a.Neighbours(), a.cluster.Identity.Cluster(), a.cluster.VIP())
}
