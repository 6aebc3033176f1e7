package domains

import (
	"cmp"
	"context"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/services/dns"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Domains lists the peerings, the open invitations, and the last peering of each domain that is known no more.
func (e *Manager) Domains(context.Context) (api.Domains, error) {
	_, published := e.services.Living()
	out := api.Domains{Domain: e.domain, Published: len(published), Peerings: []api.Peering{}}
	book := e.book()
	shown := book.Active()
	for _, r := range book {
		p := api.Peering{ID: r.ID[:shortID], Domain: r.Name}
		switch {
		case r.Open(e.cluster.Now(), e.cluster.Identity.IssuingCA()) == nil:
			p.State, p.Until = api.PeeringInvited, sanitize.Time(time.Unix(r.Expires, 0))
		case !r.Accepted(), r.Ended != "" && shown.Has(r.Name):
			continue
		case r.Ended != "":
			p.State, p.Why = api.PeeringEnded, string(r.Ended)
			shown = append(shown, r)
		default:
			l := e.peers.get(r.ID)
			services, up := e.liveServices(r.ID)
			p.State, p.Services, p.Why = api.PeeringConnected, len(services), l.refusal
			if !up {
				p.State, p.Why = api.PeeringSilent, cmp.Or(l.refusal, l.failure, "no list has come yet")
			}
			if l.end != 0 {
				p.Heard = e.cluster.Now().Add(l.end - peering.Life - e.cluster.Clock()).UTC().Truncate(time.Second)
			}
		}
		out.Peerings = append(out.Peerings, p)
	}
	slices.SortStableFunc(out.Peerings, func(a, b api.Peering) int { return cmp.Compare(a.Domain, b.Domain) })
	return out, nil
}

// Services lists what the other domains publish.
func (e *Manager) Services() (out []api.Service) {
	for _, r := range e.book().Active() {
		services, _ := e.liveServices(r.ID)
		for _, s := range services {
			v := api.Service{Name: s.Name, Type: s.Type, Port: int(s.Port), TXT: s.TXT, Description: s.Description, Origin: "domain", Domain: r.Name, DNSName: dns.Host(s.Name, r.Name)}
			for _, a := range s.Addrs {
				v.Addresses = append(v.Addresses, a.String())
			}
			out = append(out, v)
		}
	}
	return out
}

// Metrics adds those of the peerings and of DNS.
func (e *Manager) Metrics(s *api.Set) {
	active := e.book().Active()
	s.Add("relevo_domains", float64(len(active)))
	for _, r := range active {
		services, up := e.liveServices(r.ID)
		s.Bool("relevo_domain_up", up, r.Name)
		s.Add("relevo_domain_services", float64(len(services)), r.Name)
		for _, reason := range peering.Reasons {
			s.Add("relevo_domain_lists_refused_total", float64(e.peers.get(r.ID).refusals[reason]), r.Name, string(reason))
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, result := range dns.Results {
		s.Add("relevo_dns_questions_total", float64(e.questions[result]), result)
	}
}
