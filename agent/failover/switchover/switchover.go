// Package switchover carries out the planned change of the master, without loss. It knows what the master
// and its successor check before the change. It may ask the master's lease to step down. It starts
// and stops no control plane: mastership does.
//
// The order of a switchover:
//
//	plan      the master checks itself (plan.go) and asks the standby to check itself (target.go)
//	prepare   the standby reads its replica and its programs into memory
//	step down the control plane stops
//	drain     a standby proves that it has everything, before the term is given back (package drain)
//
// A shutdown of the master's host (shutdown.go) goes the same way, without a plan. It does not wait for members
// that are gone (gone.go).
package switchover

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/failover/drain"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
)

// Switcher is the master's part in a planned change.
type Switcher struct {
	cluster    *cluster.Directory
	node       string
	log        *slog.Logger
	host       *host.Host // nil = this host is no candidate
	mastership *mastership.Supervisor
	readiness  *readiness.Checker
	drain      *drain.Drainer
	timeline   *timeline.Log
	addonCheck func(ctx context.Context, to string) []api.Finding // may be nil
}

// New makes a Switcher.
func New(c *cluster.Directory, h *host.Host, m *mastership.Supervisor, r *readiness.Checker, d *drain.Drainer, t *timeline.Log) *Switcher {
	return &Switcher{
		cluster:    c,
		node:       c.Config.Node,
		log:        c.Log,
		host:       h,
		mastership: m,
		readiness:  r,
		drain:      d,
		timeline:   t,
	}
}

// CheckTargetWith sets an add-on's check of the standby, for the plan of each switchover. check must limit its own run
// time, and must not report an obstacle for ever. Call CheckTargetWith before the agent runs.
func (s *Switcher) CheckTargetWith(check func(ctx context.Context, to string) []api.Finding) {
	s.addonCheck = check
}

// Orders lists the operator's requests that this package carries out on the master.
func (s *Switcher) Orders() []api.Action {
	return []api.Action{
		{Verb: api.VerbSwitchover, On: api.OnMaster, Do: s.Switchover},
		{Verb: api.VerbStepDown, On: api.OnMaster, Do: s.Switchover},
	}
}

// Switchover begins a switchover or a step-down from this host, or only plans it. A step-down with Force
// stops the master whatever the checks find, and promises nothing.
func (s *Switcher) Switchover(ctx context.Context, request api.Order, done api.Done) (api.Done, error) {
	if s.host == nil || s.cluster.Phase() != lease.Master {
		return done, fmt.Errorf("%s is not the master", s.node)
	}
	if request.To == s.node {
		return done, fmt.Errorf("%s is the master already", request.To)
	}
	if p := s.cluster.Quorum.State().Pause.Phase; p != quorum.Running && !request.DryRun {
		return done, fmt.Errorf("the cluster is %s, so no host would follow: `relevo resume` first", p)
	}
	why := string(request.Verb) + " asked for by " + request.By
	if request.Why != "" {
		why += ": " + request.Why
	}
	if request.Force && request.Verb == api.VerbStepDown {
		done.Text = fmt.Sprintf("%s gives term %d back, as soon as a standby has everything, or after %v", s.node, done.Term, lease.DrainLimit)
		s.mastership.Post(ctx, lease.StepDown{Term: done.Term, Why: why, To: request.To})
		return done, nil
	}
	prepareCtx, cancel := context.WithTimeout(ctx, prepareLimit)
	defer cancel()
	plan := s.plan(ctx, request.To)
	done.Plan = &plan
	if request.DryRun {
		return done, nil
	}
	if !plan.Possible {
		return done, fmt.Errorf("not switched over: %s; `relevo switchover --dry-run` lists every check", strings.Join(plan.Wrong(), "; "))
	}
	// The preparation is optional: a standby that is too slow for it still takes over.
	if err := s.cluster.Port.PostJSON(prepareCtx, plan.To, PathPrepare, prepareRequest{plan.Term}, &cluster.Empty{}); err != nil {
		s.log.Info("the standby has not read ahead, so its takeover may take longer", "node", plan.To, "err", err)
	}
	s.refuseLateClients(ctx)
	if err := ctx.Err(); err != nil {
		return done, fmt.Errorf("not switched over: the order was called off while %s prepared: %w", plan.To, err)
	}
	done.Text = fmt.Sprintf("%s stops and gives term %d to %s, as soon as that has everything", s.node, done.Term, plan.To)
	s.drain.BeginLossless(done.Term, plan.Checked)
	s.mastership.Post(ctx, lease.StepDown{Term: done.Term, Why: why, To: plan.To})
	return done, nil
}

// refuseClientsLimit limits refuseLateClients, which only saves clients a second.
const refuseClientsLimit = time.Second

// refuseLateClients has this host refuse connections that still reach it after it gives the virtual IP up. Unanswered,
// they would wait a second for TCP's retransmission. It does nothing without a hot standby.
func (s *Switcher) refuseLateClients(ctx context.Context) {
	if s.host.BeforeSwitchover == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, refuseClientsLimit)
	defer cancel()
	if err := s.host.BeforeSwitchover(ctx); err != nil {
		s.log.Info("clients that connect during the switchover may wait a second longer", "err", err)
	}
}
