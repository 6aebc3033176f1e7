// Package ops carries out what people ask for, and manages the credentials with which people on
// other machines may ask.
//
// A request, an [api.Order], comes in from the API of any member, which has checked the sender's role. It goes to the
// host that can carry it out: the master for a switchover, the standbys for a comparison or a rehearsal,
// this host for itself, the arbiter for everything else. There the component that has listed its verb in its
// method Orders carries it out. The result goes back to the person, and into the audit. The package itself changes
// only credentials, tokens and pauses, by agreement of the voters.
package ops

import (
	"context"
	"log/slog"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/failover/losses"
	"relevo.dev/relevo/agent/failover/pair"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/agent/membership/trust"
	"relevo.dev/relevo/agent/status"
)

// Handler routes and carries out people's requests. It implements a part of [api.Source], and [api.Grants].
type Handler struct {
	cluster    *cluster.Directory
	node       string
	log        *slog.Logger
	audit      *audit.Auditor
	host       *host.Host
	losses     *losses.Ledger
	membership *membership.Manager
	bonder     *pair.Bonder
	readiness  *readiness.Checker
	status     *status.Reporter
	trust      *trust.Registrar
	actions    map[api.Verb]api.Action
	afterPause []func(context.Context) error

	Lookups     lookups
	logins      logins
	logged      loggedCredentials
	provisional provisionalCredentials
	failovers   chan manualFailover // buffered by one, see Run
}

// Config holds what a [Handler] needs.
type Config struct {
	Cluster    *cluster.Directory
	Audit      *audit.Auditor
	Host       *host.Host // nil = this host is no candidate
	Losses     *losses.Ledger
	Membership *membership.Manager
	Bonder     *pair.Bonder
	Readiness  *readiness.Checker
	Status     *status.Reporter
	Trust      *trust.Registrar
	Actions    []api.Action // of all components below
	// AfterPause is called in order once the voters have agreed on a pause. The first error is the answer.
	AfterPause []func(context.Context) error
}

// New returns a Handler that knows the actions in c and those of this package.
func New(c Config) *Handler {
	h := &Handler{
		cluster:    c.Cluster,
		node:       c.Cluster.Config.Node,
		log:        c.Cluster.Log,
		audit:      c.Audit,
		host:       c.Host,
		afterPause: c.AfterPause,
		losses:     c.Losses,
		membership: c.Membership,
		readiness:  c.Readiness,
		status:     c.Status,
		trust:      c.Trust,
		actions:    map[api.Verb]api.Action{},
		bonder:     c.Bonder,
		failovers:  make(chan manualFailover, 1),
	}
	builtIn := []api.Action{
		{Verb: api.VerbPause, Do: h.pause},
		{Verb: api.VerbResume, Do: h.resume},
		{Verb: api.VerbAcknowledge, Do: h.acknowledge},
		{Verb: api.VerbRecover, On: api.OnThisHost, Do: h.recoverQuorum},
		{Verb: api.VerbVerify, On: api.OnThisHost, Do: h.checkStandbys},
		{Verb: api.VerbRehearse, On: api.OnThisHost, Do: h.checkStandbys},
	}
	for _, action := range slices.Concat(c.Actions, builtIn) {
		h.actions[action.Verb] = action
	}
	h.actions[api.VerbRecover] = sealed(h.actions[api.VerbRecover], h.planRecoveryWithWait)
	h.actions[api.VerbFailover] = sealed(h.actions[api.VerbFailover], h.planFailover)
	return h
}
