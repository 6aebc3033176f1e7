// Package services shows what the LAN offers: this agent's own services, those in the directory of
// service files, and the Services and routes of Kubernetes.
//
// Each source declares its entries in this host's catalog. The catalog exchanges them with those of
// the other members, DNS-SD announces this host's own, and people ask for the list. The package touches
// announcements, the catalog, and the addresses of LoadBalancer Services.
// It also sees what other clusters announce on the same network.
package services

import (
	"context"
	"log/slog"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/services/catalog"
)

// PathCatalog is the call with which a member asks for this host's part of the catalog.
const PathCatalog = "/v1/catalog"

// Announcer runs the sources, the catalog and the announcements.
type Announcer struct {
	Catalog *catalog.Catalog

	cluster      *cluster.Directory
	node         string
	log          *slog.Logger
	host         *host.Host
	openServices func(cfg config.Kubernetes, api config.KubernetesAPI) (Source, func(), error)

	// Each of these channels holds one wake-up.
	phaseChanged <-chan struct{}   // for what this agent announces
	dutyChanged  <-chan struct{}   // the same, for the Services of Kubernetes
	watchers     []chan<- struct{} // see Watch
	browseAsked  chan struct{}     // a person asked what the LAN offers

	neighbours atomic.Pointer[[]api.Neighbour]

	keptNames atomic.Pointer[[]catalog.Entry] // the master's entries that have host names; empty unless this host is a candidate

	balancerProblems atomic.Pointer[[]catalog.Problem]
}

// Overrides replaces what an [Announcer] uses outside the agent, in tests. A function that is nil is the real one.
type Overrides struct {
	// OpenServices follows the Services of Kubernetes. It returns the source and what closes it.
	OpenServices func(cfg config.Kubernetes, api config.KubernetesAPI) (Source, func(), error)
}

// New makes an Announcer. h is nil on a host that is no candidate.
func New(c *cluster.Directory, h *host.Host, o Overrides) *Announcer {
	a := &Announcer{cluster: c, node: c.Config.Node, log: c.Log, host: h, openServices: o.OpenServices,
		phaseChanged: c.WatchPhase(), dutyChanged: c.WatchPhase(), browseAsked: make(chan struct{}, 1)}
	a.noteBalancer(nil)
	a.keptNames.Store(new([]catalog.Entry))
	a.Catalog = catalog.New(catalog.Config{
		Node: a.node, Log: a.log, Members: a.catalogMembers,
		Fetch: func(ctx context.Context, node string, have catalog.Have) (out catalog.Answer, err error) {
			err = a.cluster.Port.PostJSON(ctx, node, PathCatalog, have, &out)
			return out, err
		},
	})
	c.SetTag(cluster.TagCatalog, a.Catalog.Tag())
	return a
}

// Register mounts PathCatalog, which guests may call, too.
func (a *Announcer) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathCatalog, rpc.Anybody, func(_ context.Context, _ string, have catalog.Have) (catalog.Answer, error) {
		return a.Catalog.Answer(have), nil
	})
}

// Run runs the sources, the catalog and the announcements until ctx ends.
func (a *Announcer) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, part := range []func(context.Context) error{a.Catalog.Run, a.announceServices, a.watchFiles, a.followKubernetes, a.balance, a.browseOnDemand, a.watchNeighbours} {
		g.Go(func() error { return part(ctx) })
	}
	return g.Wait()
}

// Watch has a wake-up left in changed after each change of the catalog. Call it before Run.
func (a *Announcer) Watch(changed chan<- struct{}) { a.watchers = append(a.watchers, changed) }

// catalogMembers tells the catalog which members there are, and which have something new.
func (a *Announcer) catalogMembers() []catalog.Member {
	var out []catalog.Member
	for _, m := range a.cluster.Pool.Members() {
		out = append(out, catalog.Member{Node: m.Node, Addr: m.Addr, Alive: m.Status == gossip.Alive, Left: m.Status == gossip.Left, Tag: m.Tags[cluster.TagCatalog]})
	}
	return out
}
