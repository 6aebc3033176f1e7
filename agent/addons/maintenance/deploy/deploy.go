// Package deploy is the agent's part in `relevo deploy`. It asks the boards, lets package plan decide, and hands the
// steps to package jobs. give.go has what a board gets from another meanwhile. It installs nothing itself.
package deploy

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/util/wait"
)

// Planner plans deployments, and begins them.
type Planner struct {
	cluster *cluster.Directory
	audit   *audit.Auditor
	jobs    *jobs.Runner
}

// New makes a Planner.
func New(c *cluster.Directory, a *audit.Auditor, j *jobs.Runner) *Planner { return &Planner{c, a, j} }

// Orders lists the orders. The board that is asked leads, since it has the stick.
func (p *Planner) Orders() []api.Action {
	return []api.Action{{Verb: api.VerbDeploy, On: api.OnThisHost, Do: p.handleOrder}, {Verb: api.VerbDeployUndo, On: api.OnThisHost, Do: p.handleOrder}}
}

func (p *Planner) handleOrder(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	if err := p.jobs.MayLead(ctx); err != nil {
		return d, err
	}
	c, err := p.gatherFacts(ctx)
	if err != nil {
		return d, err
	}
	if o.Verb == api.VerbDeployUndo {
		return p.jobs.Submit(ctx, o, d, plan.Undo(c, o.To))
	}
	return p.jobs.Submit(ctx, o, d, p.plan(ctx, c, *cmp.Or(o.Deploy, &api.DeploySpec{})))
}

func (p *Planner) gatherFacts(ctx context.Context) (c plan.Cluster, err error) {
	if err := p.cluster.Arbiter.Await(ctx); err != nil {
		return c, err
	}
	v, err := p.cluster.AgreedView(ctx)
	if err != nil {
		return c, err
	}
	c = plan.Cluster{Here: p.cluster.Config.Node, Served: v.Term > 0, Paused: v.Pause.Phase != ""}
	if !v.Released {
		c.Master = v.Holder
	}
	for _, m := range p.members(ctx) {
		b := plan.Board{Node: m.Node, Standby: m.Tags[cluster.TagCandidate] != "", Member: !p.hasServerRights(m)}
		switch {
		case p.cluster.Port.Guest(m.Node) || m.Tags[cluster.TagRole] == string(api.RoleGuest):
			b.Absent = "it is a guest, and gets no key of the cluster"
		case m.Status != gossip.Alive:
			b.Absent, b.Silent = "it does not answer", true
		}
		c.Boards = append(c.Boards, b)
	}
	var wg sync.WaitGroup
	for i := range c.Boards {
		if b := &c.Boards[i]; b.Absent == "" {
			wg.Go(func() {
				if err := p.jobs.Ask(ctx, b.Node, plan.AskFacts, plan.Args{}, &b.Facts); err != nil {
					b.Facts, b.Absent, b.Silent = plan.Facts{}, err.Error(), errors.Is(err, jobs.ErrSilent)
				}
			})
		}
	}
	wg.Wait()
	for i := range c.Boards { // the calls have read the clocks
		c.Boards[i].Ahead = p.cluster.ClockAhead(c.Boards[i].Node)
	}
	return c, nil
}

// hasServerRights is also false for a host whose promotion was interrupted, so that the plan repeats it.
func (p *Planner) hasServerRights(m gossip.Member) bool {
	lacksCertificate := p.cluster.Identity.Restricted() && m.Node != p.cluster.Config.Node && m.Tags[cluster.TagServer] == ""
	return p.cluster.IsServer(m.Node) && !lacksCertificate
}

// gossipLimit is how long gossip may take to bring a board that has just joined.
const gossipLimit = 8 * time.Second

func (p *Planner) members(ctx context.Context) []gossip.Member {
	unheard := func(m gossip.Member) bool { _, heard := p.cluster.Member(m.Node); return !heard }
	for begin := time.Now(); ; {
		all := p.cluster.KnownMembers()
		if !slices.ContainsFunc(all, unheard) || time.Since(begin) > gossipLimit || !wait.For(ctx, gossipLimit/40) {
			return all
		}
	}
}

func (p *Planner) plan(ctx context.Context, c plan.Cluster, spec api.DeploySpec) api.Job {
	draft := plan.Cast(c, spec)
	ask := func(name string, q plan.Question, answer any) {
		if q.Node == "" {
			return
		}
		if err := p.jobs.Ask(ctx, q.Node, name, q.Args, answer); err != nil {
			draft.Refuse(q.Node + ": " + err.Error())
		}
	}
	var files plan.Release
	var vip netip.Prefix
	forFiles, forAddress := draft.Needs()
	ask(plan.AskRelease, forFiles, &files)
	ask(plan.AskAddress, forAddress, &vip)
	return draft.Job(files, vip)
}

// Problems tells of a deployment that has begun on this board and has not ended.
func (p *Planner) Problems() []api.Problem {
	m, _ := ReadMarker(p.cluster.Config.DataDir) // the next deployment tells
	if !m.Half() {
		return nil
	}
	node := p.cluster.Config.Node
	code, what, command := api.CodeDeployHalf, node+" has not finished its part in the deployment of k3s", "sudo relevo deploy k3s"
	if m.Undoing {
		code, what, command = api.CodeUndoHalf, "k3s on "+node+" is half taken back", "sudo relevo deploy undo "+node
	}
	return []api.Problem{{Severity: api.Warning, Code: code, What: what, Do: "`relevo deploy status` shows whether it still runs; if not, `" + command + "` goes on from there"}}
}
