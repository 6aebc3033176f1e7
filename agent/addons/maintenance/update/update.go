// Package update is the agent's part in `relevo update`, `reboot` and `upgrade k3s`. It asks the boards, lets package plan
// decide, and hands the steps to package jobs. It installs nothing itself.
package update

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	deployplan "relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/maintenance/update/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/workloads"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/util/wait"
)

// Planner plans updates, and begins them.
type Planner struct {
	cluster   *cluster.Directory
	jobs      *jobs.Runner
	storage   *storage.Service
	workloads *workloads.Service
	stepSeen  <-chan struct{}
	looking   wait.Mutex // so that no board runs apt many times at once
}

// New makes a Planner.
func New(c *cluster.Directory, j *jobs.Runner, s *storage.Service, w *workloads.Service) *Planner {
	return &Planner{
		cluster:   c,
		jobs:      j,
		storage:   s,
		workloads: w,
		stepSeen:  j.WatchSteps(),
	}
}

// Orders lists the orders. The board that is asked leads.
func (p *Planner) Orders() (out []api.Action) {
	for _, verb := range []api.Verb{api.VerbUpdates, api.VerbUpdate, api.VerbReboot, api.VerbUpgrade} {
		out = append(out, api.Action{Verb: verb, On: api.OnThisHost, Do: func(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
			return p.handleOrder(ctx, o, d, time.Time{})
		}})
	}
	return out
}

func (p *Planner) handleOrder(ctx context.Context, o api.Order, d api.Done, until time.Time) (api.Done, error) {
	o.DryRun = o.DryRun || o.Verb == api.VerbUpdates
	busy := p.jobs.MayLead(ctx)
	if busy != nil && o.Verb != api.VerbUpdates {
		return d, busy
	}
	c, err := p.gatherFacts(ctx, o.Verb == api.VerbUpdates || o.Verb == api.VerbUpdate)
	if err != nil {
		return d, err
	}
	if o.DryRun && (o.Verb == api.VerbReboot || o.Verb == api.VerbUpdate) {
		c.Services, _ = p.storage.Departures(ctx, strings.ToLower(o.To)) // Without an answer the plan promises no move.
		listed, _ := p.workloads.List(ctx)                               // Without a master the list is empty.
		c.Workloads = listed.Workloads
	}
	var promises plan.Promises
	if o.Digest, promises = plan.CutPromises(o.Digest); len(promises) > 0 && !o.DryRun {
		forecasts, _ := p.storage.Departures(ctx, strings.ToLower(o.To)) // Without an answer no promise is known to be broken.
		if err := promises.Check(forecasts); err != nil {
			return d, err
		}
	}
	switch spec := *cmp.Or(o.Update, &api.UpdateSpec{}); o.Verb {
	case api.VerbReboot:
		return p.jobs.Submit(ctx, o, d, plan.WithPromises(plan.Reboots(c, spec, o.To)))
	case api.VerbUpgrade:
		wanted := *cmp.Or(o.Deploy, &api.DeploySpec{})
		to, why := p.findRelease(ctx, c, wanted)
		return p.jobs.Submit(ctx, o, d, plan.Upgrade(c, spec, wanted.K3sSource, to, why))
	default:
		job := plan.WithPromises(plan.Update(c, spec, until))
		if busy != nil { // a person only looks
			job.Obstacles = []string{"a job runs, so this is changing: `relevo update status` shows how far it is"}
		}
		return p.jobs.Submit(ctx, o, d, job)
	}
}

// findRelease finds the version that is named; or else that of an upgrade which has begun, or the next on the way to the
// stable one.
func (p *Planner) findRelease(ctx context.Context, c plan.Cluster, spec api.DeploySpec) (r deployplan.Release, why string) {
	if c.MasterVersion() == "" {
		return r, ""
	}
	version := cmp.Or(spec.Version, c.PendingVersion())
	ask := func(version string) error {
		r = deployplan.Release{Version: version}
		if len(c.Arches(version)) == 0 { // all boards have it
			return nil
		}
		r.Version = ""
		return p.jobs.Ask(ctx, c.Here, deployplan.AskRelease, deployplan.Args{Version: version, Source: spec.K3sSource, Arches: c.Arches(version)}, &r)
	}
	err := ask(version)
	if channel := c.NextChannel(r.Version); err == nil && version == "" && channel != "" && !filepath.IsAbs(spec.From) {
		err = ask(channel)
	}
	if err != nil {
		return deployplan.Release{}, err.Error()
	}
	return r, ""
}

func (p *Planner) gatherFacts(ctx context.Context, packages bool) (c plan.Cluster, err error) {
	p.looking.Lock()
	defer p.looking.Unlock()
	if err := p.cluster.Arbiter.Await(ctx); err != nil {
		return c, err
	}
	v, err := p.cluster.AgreedView(ctx)
	if err != nil {
		return c, err
	}
	members := p.cluster.KnownMembers()
	c = plan.Cluster{Here: p.cluster.Config.Node, Now: p.cluster.Now(), Paused: v.Pause.Phase != "", Boards: make([]plan.Board, len(members))}
	var wg sync.WaitGroup
	for i, m := range members {
		b := &c.Boards[i]
		b.Node, b.Role, b.Voter = m.Node, p.cluster.RoleOf(m, v), slices.ContainsFunc(v.Servers, func(s quorum.Server) bool { return s.Node == m.Node && s.Voter })
		switch {
		case b.Role == api.RoleGuest:
			b.Role, b.SkipReason = api.RoleMember, "it is a guest, and takes no steps" // as released in the job's JSON
		case m.Status != gossip.Alive:
			b.SkipReason, b.Unreachable = "it does not answer", true
		default:
			wg.Go(func() {
				if err := p.jobs.Ask(ctx, b.Node, plan.AskFacts, plan.Args{Packages: packages}, &b.Facts); err != nil {
					b.Facts, b.SkipReason, b.Unreachable = plan.Facts{}, err.Error(), errors.Is(err, jobs.ErrSilent)
				}
				b.ClockSkewed = p.cluster.ClockAhead(b.Node).Abs() > time.Hour
			})
		}
	}
	wg.Wait()
	return c, ctx.Err()
}
