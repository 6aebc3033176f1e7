// Package switchover carries out the planned change of the master, without loss. It knows what the master
// and its successor check before the change. It may ask the master's lease to step down. It starts
// and stops no control plane: mastership does.
//
// The order of a switchover:
//
//	plan      the master checks itself (plan.go) and asks the standby to check itself (target.go)
//	prepare   the standby reads its copy and its programs into memory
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
}

// New makes a Switcher.
func New(c *cluster.Directory, h *host.Host, m *mastership.Supervisor, r *readiness.Checker, d *drain.Drainer, t *timeline.Log) *Switcher {
	return &Switcher{cluster: c, node: c.Config.Node, log: c.Log, host: h, mastership: m, readiness: r, drain: d, timeline: t}
}

// Orders lists what people may order of the master.
func (s *Switcher) Orders() []api.Action {
	return []api.Action{{Verb: api.VerbSwitchover, On: api.OnMaster, Do: s.Switchover}, {Verb: api.VerbStepDown, On: api.OnMaster, Do: s.Switchover}}
}

// Switchover begins a switchover or a step-down from this host, or only plans it. A step-down with Force
// stops the master whatever the checks find, and promises nothing.
func (s *Switcher) Switchover(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	if s.host == nil || s.cluster.Phase() != lease.Master {
		return d, fmt.Errorf("%s is not the master", s.node)
	}
	if o.To == s.node {
		return d, fmt.Errorf("%s is the master already", o.To)
	}
	if p := s.cluster.Quorum.State().Pause.Phase; p != quorum.Running && !o.DryRun {
		return d, fmt.Errorf("the cluster is %s, so no host would follow: `relevo resume` first", p)
	}
	why := string(o.Verb) + " asked for by " + o.By
	if o.Why != "" {
		why += ": " + o.Why
	}
	if o.Force && o.Verb == api.VerbStepDown {
		d.Text = fmt.Sprintf("%s gives term %d back, as soon as a standby has everything, or after %v", s.node, d.Term, lease.DrainLimit)
		s.mastership.Post(ctx, lease.StepDown{Term: d.Term, Why: why, To: o.To})
		return d, nil
	}
	preparing, cancel := context.WithTimeout(ctx, prepareLimit)
	defer cancel()
	p := s.plan(ctx, o.To)
	d.Plan = &p
	if o.DryRun {
		return d, nil
	}
	if !p.Possible {
		return d, fmt.Errorf("not switched over: %s; `relevo switchover --dry-run` lists every check", strings.Join(p.Wrong(), "; "))
	}
	// A standby that is too slow, or has an older relevo, takes over all the same.
	if err := s.cluster.Port.PostJSON(preparing, p.To, PathPrepare, prepareRequest{p.Term}, &cluster.Empty{}); err != nil {
		s.log.Info("the standby has not read ahead, so its takeover may take longer", "node", p.To, "err", err)
	}
	s.leaving(ctx)
	if err := ctx.Err(); err != nil {
		return d, fmt.Errorf("not switched over: the order was called off while %s prepared: %w", p.To, err)
	}
	d.Text = fmt.Sprintf("%s stops and gives term %d to %s, as soon as that has everything", s.node, d.Term, p.To)
	s.drain.BeginLossless(d.Term, p.Checked)
	s.mastership.Post(ctx, lease.StepDown{Term: d.Term, Why: why, To: p.To})
	return d, nil
}

// leavingLimit limits what only saves clients a second.
const leavingLimit = time.Second

// leaving has this host refuse the clients that will still come to it after the stop.
func (s *Switcher) leaving(ctx context.Context) {
	if s.host.Leaving == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, leavingLimit)
	defer cancel()
	if err := s.host.Leaving(ctx); err != nil {
		s.log.Info("clients that connect during the switchover may wait a second longer", "err", err)
	}
}
