// Package trust keeps the roster in force on this host, and hands out certificates, tokens and keys.
//
// It knows the roster: the members with their keys, the removed hosts, the gossip keys and the CAs. It
// changes the files below, the rules by which this host accepts others (peer.Rules), and the keys of
// the gossip pool. What all members must agree on, it proposes to the quorum.
//
// Data comes in from the quorum's replicated state, from the calls of other members (see
// [Registrar.Register]), from hosts that want to join, and from people's orders. It goes out as
// commands to the quorum and as answers to those calls.
//
// # Files
//
//	trust.json    the roster, so that an agent that has just started refuses removed hosts, too
//	pki/          this host's certificate; the trusted CAs; on servers also their keys
//	gossip.key    the keys of the gossip pool
package trust

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/util/wait"
)

// Registrar enrols members, and keeps this host's roster, certificate and keys up to date.
type Registrar struct {
	cluster  *cluster.Directory
	node     string
	log      *slog.Logger
	host     *host.Host // nil: this host is no candidate
	audit    *audit.Auditor
	timeline *timeline.Log

	// Promoted is closed when this host has become a server, and has the CA's key.
	Promoted chan struct{}

	wake        chan struct{} // wakes maintain
	wrongProofs wrongProofs
	caKeys      caKeyCache
	enforcing   wait.Mutex // held while a roster is put in force

	// Only maintain uses these.
	enrolTries int       // how often this host asked to be enrolled
	enrolledAt time.Time // when it last asked
	enrolledBy string    // the arbiter that it knew then
	shownRank  peer.Rank // in the certificate that its open connections have shown

	mu        sync.Mutex
	signed    cluster.SignedRoster // the newest one that this host signed
	askedAt   time.Time            // when this host last asked for a newer roster
	renewedAt time.Time            // when it last asked for a certificate
	guests    guestDeadline
}

// New makes a Registrar.
func New(c *cluster.Directory, h *host.Host, a *audit.Auditor, t *timeline.Log) *Registrar {
	return &Registrar{
		cluster:   c,
		node:      c.Config.Node,
		log:       c.Log,
		host:      h,
		audit:     a,
		timeline:  t,
		Promoted:  make(chan struct{}),
		wake:      make(chan struct{}, 1),
		shownRank: c.Identity.CertifiedRank(),
	}
}

// Orders lists what people may order about tokens, keys and ranks.
func (r *Registrar) Orders() []api.Action {
	return []api.Action{{Verb: api.VerbTokenCreate, Do: r.OrderToken}, {Verb: api.VerbTokenRevoke, Do: r.OrderToken},
		{Verb: api.VerbRotate, Do: r.OrderRotate}, {Verb: api.VerbRotateCancel, Do: r.CancelCA},
		{Verb: api.VerbPromote, On: api.OnThisHost, Do: r.promote}, {Verb: api.VerbDemote, On: api.OnThisHost, Do: r.demote},
		{Verb: api.VerbRestrict, On: api.OnThisHost, Do: r.restrict}}
}

// Register mounts the calls about certificates, tokens and keys.
func (r *Registrar) Register(mux *rpc.Mux) {
	mux.Port.Join = r.HandleJoin
	rpc.Handle(mux, PathRoster, rpc.Anybody, r.HandleRoster)
	rpc.Handle(mux, cluster.PathMemberState, rpc.Anybody, r.handleMemberState)
	rpc.Handle(mux, PathRotation, rpc.Anybody, r.handleRotation)
	rpc.Handle(mux, PathCertify, rpc.Anybody, r.handleCertify)
	rpc.Handle(mux, PathToken, rpc.Servers, r.handleToken)
	rpc.Handle(mux, PathTokens, rpc.Servers, r.handleTokens)
	rpc.Handle(mux, PathAdmit, rpc.Servers, r.handleAdmit)
	rpc.Handle(mux, PathCandidacy, rpc.AmongServers, r.handleCandidacy)
	rpc.Handle(mux, PathEnrol, rpc.Members, r.HandleEnrol)
	rpc.Handle(mux, PathCAKey, rpc.AmongServers, r.handleCAKey)
	rpc.Handle(mux, PathNextCA, rpc.MemberToServer, r.handleNextCA)
	rpc.Handle(mux, PathRanks, rpc.Servers, r.handleRanks)
	rpc.Handle(mux, PathDuties, rpc.Servers, r.handleDuties)
	rpc.Handle(mux, PathPromote, rpc.Servers, r.handlePromote)
}

// Run follows the voters' agreement about the roster, and looks after this host's keys, until ctx ends.
func (r *Registrar) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, part := range []func(context.Context) error{r.followRoster, r.maintain} {
		g.Go(func() error { return part(ctx) })
	}
	return g.Wait()
}

const maintainInterval = 5 * time.Second

// maintain keeps this host's roster, certificate and keys up to date until ctx ends. On the arbiter it
// also takes the next steps of rotations.
func (r *Registrar) maintain(ctx context.Context) error {
	t := time.NewTicker(maintainInterval)
	defer t.Stop()
	awaitsPromotion := r.shownRank == peer.Member
	for {
		changed := r.cluster.Changed()
		r.askForRoster(ctx)
		r.enrol(ctx)
		r.renewCertificate(ctx)
		r.showNewRank()
		r.keepCAKey(ctx)
		if awaitsPromotion && r.shownRank == peer.Server && r.cluster.HasCAKey() {
			awaitsPromotion = false
			close(r.Promoted)
		}
		r.rotateGossipKey(ctx)
		r.rotateCA(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-r.cluster.UnknownCaller:
			r.fetchRoster(ctx, 0, false)
		case <-changed:
		case <-r.wake:
		case <-t.C:
		}
	}
}
