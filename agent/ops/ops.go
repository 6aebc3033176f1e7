// Package ops carries out what people ask for, and manages the accesses with which people on
// other machines may ask.
//
// An order comes in from the API of any member, which has checked the sender's role. It goes to the
// host that can carry it out: the master for a switchover, the standbys for a comparison or a rehearsal,
// this host for itself, the arbiter for everything else. There the room that knows how is called, through a function in [Config]. The
// result goes back to the person, and into the audit. The package itself changes only accesses,
// tokens and pauses, by agreement of the voters.
package ops

import (
	"context"
	"log/slog"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/status"
	"relevo.dev/relevo/agent/wired"
)

// Handler takes orders. It implements a part of [api.Source], and [api.Grants]. See [Config] for its
// functions.
type Handler struct {
	cluster      *cluster.Directory
	node         string
	log          *slog.Logger
	audit        *audit.Auditor
	host         *host.Host
	agreed       func(ctx context.Context) (cluster.View, error)
	askAll       func(ctx context.Context) (answers map[string]status.Summary, failed map[string]error)
	caKeys       func() []string
	cancelCA     orderFunc
	depose       func(ctx context.Context, node, by string) error
	dial         func(ctx context.Context, addr string, limit time.Duration) error
	endpoint     func() string
	failover     orderFunc
	hasNewest    func() bool
	handleCheck  func(_ context.Context, _ string, in readiness.CheckRequest) (readiness.CheckReply, error)
	leave        func(ctx context.Context, o api.Order) (api.Done, error)
	mayLeave     func() error
	memberStates func(ctx context.Context, members []quorum.Enrolled) (states map[string]cluster.MemberState, silent []string)
	orderDomain  func(ctx context.Context, o api.Order) (api.Done, error)
	orderRotate  orderFunc
	orderToken   orderFunc
	remove       orderFunc
	replace      orderFunc
	switchover   orderFunc

	Lookups   lookups
	logins    logins
	recovery  recovery
	failovers chan orderedFailover // buffered by one, see Run
}

// orderFunc carries out one kind of order. d has the present term, and the function adds the rest.
type orderFunc = func(ctx context.Context, o api.Order, d api.Done) (api.Done, error)

// Config holds what a [Handler] needs.
type Config struct {
	Cluster *cluster.Directory
	Audit   *audit.Auditor
	Host    *host.Host `wired:"optional"` // nil = this host is no candidate

	// Agreed returns what the voters agreed on, also on a host that raft does not tell.
	Agreed func(ctx context.Context) (cluster.View, error)
	AskAll func(ctx context.Context) (answers map[string]status.Summary, failed map[string]error)
	// CAKeys returns the fingerprints of the CAs whose keys are on this host.
	CAKeys func() []string
	// Depose lets the voters elect another arbiter, if node is the arbiter.
	Depose func(ctx context.Context, node, by string) error
	Dial   func(ctx context.Context, addr string, limit time.Duration) error
	// Endpoint returns where others reach the API while this host is the master; "" = nowhere.
	Endpoint    func() string
	HandleCheck func(_ context.Context, _ string, in readiness.CheckRequest) (readiness.CheckReply, error)
	// HasNewest reports whether this candidate's own datastore is the newest of the cluster.
	HasNewest func() bool
	Leave     func(ctx context.Context, o api.Order) (api.Done, error)
	// MayLeave returns why this host cannot leave.
	MayLeave func() error
	// MemberStates asks members what their relevo can do; silent lists those that do not answer.
	MemberStates func(ctx context.Context, members []quorum.Enrolled) (states map[string]cluster.MemberState, silent []string)
	// OrderDomain carries out an order about other domains, on this host.
	OrderDomain func(ctx context.Context, o api.Order) (api.Done, error)

	// The master carries out Switchover, and the arbiter the others.
	Switchover  orderFunc
	Failover    orderFunc
	Remove      orderFunc
	Replace     orderFunc
	OrderRotate orderFunc
	CancelCA    orderFunc
	OrderToken  orderFunc
}

// New makes a Handler.
func New(c Config) *Handler {
	wired.Check(c)
	return &Handler{
		cluster:      c.Cluster,
		node:         c.Cluster.Config.Node,
		log:          c.Cluster.Log,
		audit:        c.Audit,
		host:         c.Host,
		agreed:       c.Agreed,
		askAll:       c.AskAll,
		caKeys:       c.CAKeys,
		cancelCA:     c.CancelCA,
		depose:       c.Depose,
		dial:         c.Dial,
		endpoint:     c.Endpoint,
		failover:     c.Failover,
		hasNewest:    c.HasNewest,
		handleCheck:  c.HandleCheck,
		leave:        c.Leave,
		mayLeave:     c.MayLeave,
		memberStates: c.MemberStates,
		orderDomain:  c.OrderDomain,
		orderRotate:  c.OrderRotate,
		orderToken:   c.OrderToken,
		remove:       c.Remove,
		replace:      c.Replace,
		switchover:   c.Switchover,

		recovery:  recovery{order: make(chan quorum.Recovery, 1)},
		failovers: make(chan orderedFailover, 1),
	}
}
