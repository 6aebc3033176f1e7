// Package services shows what the LAN offers: this agent's own services, those in the folder of
// service files, the Services of Kubernetes, and those of the community's ring (Cloudy).
//
// Each source declares its entries in this host's catalog. The catalog exchanges them with those of
// the other members, DNS-SD announces this host's own, and people ask for the list. The room touches
// announcements, the catalog, and the addresses of LoadBalancer Services.
// It also sees what other clusters announce on the same network.
package services

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/hashicorp/memberlist"
	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/agent/wired"
)

// PathCatalog is the call with which a member asks for this host's part of the catalog.
const PathCatalog = "/v1/catalog"

// Announcer runs the sources, the catalog and the announcements.
type Announcer struct {
	Catalog *catalog.Catalog

	cluster      *cluster.Directory
	node         string
	log          *slog.Logger
	gossipOn     func(ip string, port int) (memberlist.NodeAwareTransport, error)
	host         *host.Host
	openServices func(cfg config.Kubernetes, api config.KubernetesAPI) (Source, func(), error)
	simulated    bool
	changed      func()
	foreign      func() []api.Service
	gossipTags   func(ctx context.Context)
	httpError    func() error
	phase        func() lease.Phase
	role         func() api.Role

	// Each of these channels holds one wake-up, see wake.
	phaseChanged   chan struct{} // for what this agent announces
	dutyChanged    chan struct{} // the same, for the Services of Kubernetes
	browseAsked    chan struct{} // a person asked what the LAN offers
	catalogChanged chan struct{} // for Cloudy's ring

	ringAddr   atomic.Pointer[string] // of this host in Cloudy's ring; nil = it takes no part
	neighbours atomic.Pointer[[]api.Neighbour]

	balancerProblems atomic.Pointer[[]catalog.Problem]
}

// Config holds what an [Announcer] needs.
type Config struct {
	Cluster *cluster.Directory
	// GossipOn opens a transport for Cloudy's ring; nil = the real network.
	GossipOn func(ip string, port int) (memberlist.NodeAwareTransport, error) `wired:"optional"`
	Host     *host.Host                                                       `wired:"optional"` // nil = this host is no candidate
	// OpenServices follows the Services of Kubernetes. It returns the source and what closes it; nil =
	// client-go.
	OpenServices func(cfg config.Kubernetes, api config.KubernetesAPI) (Source, func(), error) `wired:"optional"`
	Simulated    bool                                                                          // the host has no real Kubernetes API
	Changed      func()                                                                        // is told that Living may have changed
	Foreign      func() []api.Service                                                          // the services of other domains
	GossipTags   func(ctx context.Context)                                                     // gossips this host's tags anew
	HTTPError    func() error                                                                  // why the metrics are not served; nil = they are
	Phase        func() lease.Phase
	Role         func() api.Role
}

// New makes an Announcer.
func New(c Config) *Announcer {
	wired.Check(c)
	a := &Announcer{
		cluster:      c.Cluster,
		node:         c.Cluster.Config.Node,
		log:          c.Cluster.Log,
		gossipOn:     c.GossipOn,
		host:         c.Host,
		openServices: c.OpenServices,
		simulated:    c.Simulated,
		changed:      c.Changed,
		foreign:      c.Foreign,
		gossipTags:   c.GossipTags,
		httpError:    c.HTTPError,
		phase:        c.Phase,
		role:         c.Role,

		phaseChanged: make(chan struct{}, 1), dutyChanged: make(chan struct{}, 1), browseAsked: make(chan struct{}, 1), catalogChanged: make(chan struct{}, 1),
	}
	a.noteBalancer(nil)
	a.Catalog = catalog.New(catalog.Config{
		Node: a.node, Log: a.log, Members: a.catalogMembers,
		Fetch: func(ctx context.Context, node string, have catalog.Have) (out catalog.Answer, err error) {
			return out, a.cluster.Port.PostJSON(ctx, node, PathCatalog, have, &out)
		},
	})
	return a
}

// Register mounts PathCatalog, which guests may call, too.
func (a *Announcer) Register(mux *rpc.Mux) {
	rpc.HandleGuests(mux, PathCatalog, func(_ context.Context, _ string, have catalog.Have) (catalog.Answer, error) {
		return a.Catalog.Answer(have), nil
	})
}

// Run runs the sources, the catalog and the announcements until ctx ends.
func (a *Announcer) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, part := range []func(context.Context) error{a.Catalog.Run, a.announceServices, a.watchFiles, a.followKubernetes, a.balance, a.runBridge, a.browseOnDemand, a.watchNeighbours} {
		g.Go(func() error { return part(ctx) })
	}
	return g.Wait()
}

// CatalogTag returns the tag that names this host's part of the catalog in gossip.
func (a *Announcer) CatalogTag() string { return a.Catalog.Tag() }

// CatalogProblems returns what is wrong with the services of all members.
func (a *Announcer) CatalogProblems() []catalog.Problem { return a.Catalog.Problems() }

// PhaseChanged has the services of a master announced, or withdrawn, at once.
func (a *Announcer) PhaseChanged() {
	wake(a.phaseChanged)
	wake(a.dutyChanged)
}

// wake leaves a wake-up in a channel that has room for one.
func wake(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// catalogMembers tells the catalog which members there are, and which have something new.
func (a *Announcer) catalogMembers() []catalog.Member {
	var out []catalog.Member
	for _, m := range a.cluster.Pool.Members() {
		out = append(out, catalog.Member{Node: m.Node, Alive: m.Status == gossip.Alive, Left: m.Status == gossip.Left, Tag: m.Tags[cluster.TagCatalog]})
	}
	return out
}
