// Package domains connects this cluster with others, and gives the services of all of them names.
//
// Every member keeps the book of peerings. Any full member calls another domain when nobody has heard of it for a
// while, or is called; package peering describes that exchange. The other members fetch what it heard. What is
// known goes out to DNS, to hooks, and into Kubernetes.
//
//	store.go     the book on this host's disk
//	orders.go    invite, accept, revoke
//	signer.go    certificates and lists, from a member with the CA's key
//	call.go      when this agent calls another domain
//	serve.go     calls from other domains
//	exchange.go  the turns on a connection
//	heard.go     the lists that this agent has
//	members.go   books and lists between the members
//	view.go      the services of all domains, for dns.go, imports.go and hooks
//	report.go    what people and Prometheus see
package domains

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/agent/services/dns"
)

// Paths of the calls between members.
const (
	PathNews    = "/v1/domains/news"
	PathRecord  = "/v1/domains/record"
	PathCertify = "/v1/domains/certify"
	PathSign    = "/v1/domains/sign"
)

// Manager does this agent's part in the peerings of its domain.
type Manager struct {
	audit    *audit.Auditor
	hooks    *hooks.Runner // nil = no hook may run
	services *services.Announcer
	cluster  *cluster.Directory
	node     string
	domain   string // the name of this one
	log      *slog.Logger

	store      store
	peers      peerStates
	signer     signerCache
	view       atomic.Pointer[view]
	changed    chan struct{} // the view is out of date; holds one wake-up
	unsaved    chan struct{} // the same for the book's file
	wakeCaller chan struct{} // the same for the peerings that callDomains looks after

	admitting sync.Mutex // held from the look at an invitation until its use is noted

	mu        sync.Mutex
	problems  map[string]api.Problem // by the part that has it
	questions map[string]int         // of DNS, by result
}

// New makes a Manager with the book that this host has stored.
func New(c *cluster.Directory, a *audit.Auditor, h *hooks.Runner, s *services.Announcer) *Manager {
	e := &Manager{audit: a, hooks: h, services: s, cluster: c, node: c.Config.Node, domain: c.Identity.Cluster(), log: c.Log,
		changed: make(chan struct{}, 1), unsaved: make(chan struct{}, 1), wakeCaller: make(chan struct{}, 1),
		problems: map[string]api.Problem{}, questions: map[string]int{}}
	e.view.Store(newView(dns.Domain{Name: e.domain}, nil, nil))
	e.noteProblem("book", e.store.open(c.Config.DataDir, c.Identity.ClusterID()),
		"another member brings them back; if there is none, begin again with `sudo relevo domain invite`")
	s.Watch(e.changed)
	c.SetTag(cluster.TagDomains, e.gossipTag())
	return e
}

// Orders lists what people may order about other domains.
func (e *Manager) Orders() []api.Action {
	return []api.Action{{Verb: api.VerbDomainInvite, On: api.OnThisHost, Do: e.handleOrder}, {Verb: api.VerbDomainAccept, On: api.OnThisHost, Do: e.handleOrder},
		{Verb: api.VerbDomainRevoke, On: api.OnThisHost, Do: e.handleOrder}}
}

// Register mounts the calls of other domains, of people and of members. Only servers change or serve a peering.
func (e *Manager) Register(mux *rpc.Mux) {
	mux.Port.Domains = e
	mux.Questions = append(mux.Questions, server.Answer(api.PathDomains, e.Domains))
	rpc.Handle(mux, PathNews, rpc.Anybody, e.handleNews)
	rpc.Handle(mux, PathRecord, rpc.Servers, e.handleRecord)
	rpc.Handle(mux, PathCertify, rpc.AmongServers, e.handleCertify)
	rpc.Handle(mux, PathSign, rpc.AmongServers, e.handleSign)
}

// Run runs all parts until ctx ends.
func (e *Manager) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	for _, part := range []func(context.Context){e.saveBookOnChange, e.followMembers, e.callDomains, e.refreshViewOnChange, e.serveDNS, e.syncImports} {
		wg.Go(func() { part(ctx) })
	}
	wg.Wait()
	return nil
}

// noteProblem sets the problem of a part, or ends it if err is nil.
func (e *Manager) noteProblem(part string, err error, advice string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if err == nil {
		delete(e.problems, part)
		return
	}
	if _, known := e.problems[part]; !known {
		e.log.Warn("a problem with domains", "err", err)
	}
	e.problems[part] = api.Problem{Severity: api.Warning, Code: api.CodeDomains, Values: api.Values{Node: e.node}, What: e.node + ": " + err.Error(), Do: advice}
}

// Problems returns what a person has to mend on this host, and the domains that are silent.
func (e *Manager) Problems() (out []api.Problem) {
	for _, r := range e.book().Active() {
		if _, up := e.liveServices(r.ID); !up && time.Since(e.cluster.Started) > peering.Life { // else its first list may be on the way
			l := e.peers.get(r.ID)
			out = append(out, api.Problem{Severity: api.Warning, Code: api.CodeDomainSilent, Values: api.Values{Name: r.Name}, What: "the domain " + r.Name + " is silent, so its services are not shown", Why: cmp.Or(l.refusal, l.failure, "no list has come"),
				Do: "ask its people whether it runs, and whether port " + strconv.Itoa(e.cluster.Config.Peer.Port) + " is open between you; `sudo relevo domain revoke " + r.Name + "` ends the peering"})
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, part := range slices.Sorted(maps.Keys(e.problems)) {
		out = append(out, e.problems[part])
	}
	return out
}
