// Package renumber is the agent's part in `relevo vip set`. It asks the hosts, lets package plan decide, and hands the steps
// to package jobs. It parks the master for a step, and starts a deferred move when the network has changed.
package renumber

import (
	"context"
	"errors"
	"io"
	"net/netip"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/maintenance/renumber/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/failover/switchover"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// PathState is the call that returns a member's [plan.State].
const PathState = "/v1/vip/state"

// pollInterval applies only while a move is deferred.
const pollInterval = 10 * time.Second

// gatherTime is how long a deferred move waits for hosts that have not found the others in the new network.
const gatherTime = 2 * time.Minute

// Planner plans moves of the virtual IP, and starts them.
type Planner struct {
	cluster  *cluster.Directory
	host     *host.Host // nil = no candidate
	jobs     *jobs.Runner
	switcher *switchover.Switcher
	stepSeen <-chan struct{}
}

// New returns a Planner.
func New(c *cluster.Directory, h *host.Host, j *jobs.Runner, s *switchover.Switcher) *Planner {
	return &Planner{cluster: c, host: h, jobs: j, switcher: s, stepSeen: j.WatchSteps()}
}

// Register mounts the call, and the stream of the step [plan.Restart].
func (p *Planner) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathState, rpc.Servers, p.handleState)
	p.jobs.Offer(mux, api.PathVIPPark, rpc.Members, p.handlePark)
}

// Orders lists the request. The host that receives it leads.
func (p *Planner) Orders() []api.Action {
	return []api.Action{{Verb: api.VerbVIPSet, On: api.OnThisHost, Do: p.handleOrder}}
}

func (p *Planner) handleState(context.Context, string, cluster.Empty) (s plan.State, err error) {
	if c := p.cluster.Config.Candidate; c != nil {
		s.Kind = c.ControlPlane.Kind
		if c.VIP != nil {
			s.VIP = c.VIP.Address
		}
	}
	s.Holder = p.cluster.Phase() != lease.Standby
	s.Marker, err = ReadMarker(p.cluster.Config.DataDir)
	return s, err
}

func (p *Planner) handlePark(ctx context.Context, _ io.Writer, req jobs.Request) error {
	if req.From != p.cluster.Config.Node {
		return errors.New("only a step on this host may stop its control plane")
	}
	err := p.switcher.Park(ctx, "the virtual IP changes")
	if errors.Is(err, switchover.ErrNotHolder) {
		return nil
	}
	return err
}

func (p *Planner) handleOrder(ctx context.Context, req api.Order, res api.Done) (api.Done, error) {
	address, err := plan.ParseAddress(req.To)
	if err != nil {
		return res, err
	}
	c, err := p.gatherFacts(ctx, address)
	if err != nil {
		return res, err
	}
	return p.jobs.Submit(ctx, req, res, c.Job())
}

// gatherFacts asks the agents for the addresses in use, and then the root units where these occur.
func (p *Planner) gatherFacts(ctx context.Context, address netip.Addr) (plan.Cluster, error) {
	c := plan.Cluster{Address: address}
	if err := p.jobs.MayLead(ctx); err != nil {
		return c, err
	}
	if err := p.cluster.Arbiter.Await(ctx); err != nil {
		return c, err
	}
	view, err := p.cluster.AgreedView(ctx)
	if err != nil {
		return c, err
	}
	for _, m := range p.cluster.KnownMembers() {
		if m.Status == gossip.Left {
			continue
		}
		h := plan.Host{Node: m.Node, Role: p.cluster.RoleOf(m, view), LastMaster: m.Node == view.Holder}
		if h.Role == api.RoleGuest {
			h.SkipReason = "it is a guest"
		}
		if m.Status != gossip.Alive {
			h.SkipReason, h.Unreachable = "it is unreachable", true
		}
		c.Hosts = append(c.Hosts, h)
	}
	c.Hosts = askEach(c.Hosts, func(h *plan.Host) error {
		err := p.cluster.Ask(ctx, h.Node, PathState, cluster.Empty{}, &h.State)
		sanitize.All(&h.State, sanitize.MaxItems)
		if h.Holder && view.Holder == "" { // just after a boot, raft has not replayed its log
			h.Role = api.RoleMaster
		}
		return err
	})
	c.Hosts = askEach(c.Hosts, func(h *plan.Host) error { return p.jobs.Ask(ctx, h.Node, plan.AskFacts, c.Args(h.Node), &h.Facts) })
	return c, ctx.Err()
}

// askEach returns a copy of hosts that ask has filled in concurrently. A host for which it fails is skipped from then on.
func askEach(hosts []plan.Host, ask func(*plan.Host) error) []plan.Host {
	hosts = slices.Clone(hosts)
	var wg sync.WaitGroup
	for i := range hosts {
		h := &hosts[i]
		if h.SkipReason != "" {
			continue
		}
		wg.Go(func() {
			if err := ask(h); err != nil {
				h.SkipReason = err.Error()
			}
		})
	}
	wg.Wait()
	return hosts
}

// Run starts a deferred move. Every host tries that, so one that boots late catches up.
func (p *Planner) Run(ctx context.Context) error {
	var started plan.Deferred // a job that has failed is left to the operator
	unchangedAt := time.Now()
	retry := wait.Backoff{First: pollInterval, Longest: 2 * time.Minute}
	for ctx.Err() == nil {
		m, _ := ReadMarker(p.cluster.Config.DataDir) // the command reports this error
		if !m.Next.Address.IsValid() || m.Next == started || p.cluster.RequireServer() != nil {
			wait.On(ctx, p.stepSeen)
			continue
		}
		if !p.networkChanged(m.Next) {
			unchangedAt = time.Now()
			wait.For(ctx, pollInterval)
			continue
		}
		if err := p.startDeferred(ctx, m.Next, time.Since(unchangedAt)); err != nil {
			p.cluster.WarnOnce("the virtual IP does not move yet", err)
			wait.For(ctx, retry.Next())
			continue
		}
		started = m.Next
	}
	return nil
}

func (p *Planner) networkChanged(next plan.Deferred) bool {
	if p.cluster.Addr.Load().String() != next.Own {
		return true
	}
	// The agents may use another network than the virtual IP.
	return p.host != nil && p.host.Address != nil && len(p.host.Address.Troubles()) > 0
}

func (p *Planner) startDeferred(ctx context.Context, next plan.Deferred, waited time.Duration) error {
	c, err := p.gatherFacts(ctx, next.Address)
	if err != nil {
		return err
	}
	if waited < gatherTime && slices.ContainsFunc(c.Hosts, func(h plan.Host) bool { return h.Unreachable }) {
		return errors.New("waiting for all hosts to appear in the new network")
	}
	if !c.Due() {
		return errors.New("the master has not changed to the network of " + next.Address.String())
	}
	_, err = p.jobs.Submit(ctx, api.Order{By: next.By + "@" + p.cluster.Config.Node}, api.Done{}, c.Job())
	return err
}
