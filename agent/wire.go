package agent

import (
	"cmp"
	"context"
	"net"
	"os"
	"sync/atomic"

	"github.com/hashicorp/memberlist"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/services/domains"
	"relevo.dev/relevo/agent/events"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/agent/ops"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/agent/status"
	"relevo.dev/relevo/agent/failover/switchover"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/membership/trust"
	"relevo.dev/relevo/agent/membership/rolling"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/systemd"
)

// agent holds the rooms and what several of them use.
type agent struct {
	cluster    *cluster.Directory
	trust      *trust.Registrar
	services   *services.Announcer
	domains    *domains.Envoy
	readiness  *readiness.Checker
	mastership *mastership.Supervisor
	switcher   *switchover.Switcher
	target     *switchover.Target
	membership *membership.Manager
	events     *events.Notifier
	status     *status.Reporter
	orders     *ops.Handler
	turns      *rolling.Queue
	opts       Options
	removed    atomic.Pointer[membership.RemovedAgent] // what is left of the agent of a host that was removed; nil = it was not
	mux        *rpc.Mux
	monitor    *health.Monitor
	hooks      *hooks.Runner // nil where none may run
	notify     *systemd.Notifier
	host       *host.Host
	journal    *takeover.Journal
	api        *api.Server
	audit      *audit.Auditor
	timeline   *timeline.Log
	recovers   quorum.Recovery
	configFile configFile
}

// joinRooms makes the rooms, and gives each what it needs of the others. A room that is made further
// down is called through a closure.
func (a *agent) joinRooms() {
	exit := a.opts.Exit
	if exit == nil {
		exit = os.Exit
	}
	dial, transport := (&net.Dialer{}).DialContext, (func(string, int) (memberlist.NodeAwareTransport, error))(nil)
	if a.opts.Net != nil {
		dial, transport = a.opts.Net.Dial, a.opts.Net.Gossip
	}
	a.trust = trust.New(trust.Config{
		Cluster:  a.cluster,
		Host:     a.host,
		Audit:    a.audit,
		Timeline: a.timeline,
	})
	a.services = services.New(services.Config{
		Cluster:      a.cluster,
		GossipOn:     transport,
		Host:         a.host,
		OpenServices: a.opts.Services,
		Changed:      func() { a.domains.Refresh() },
		Foreign:      func() []api.Service { return a.domains.Services() },
		Simulated:    a.opts.Host != nil,
		GossipTags:   func(ctx context.Context) { a.status.GossipTags(ctx) },
		HTTPError:    func() error { return a.httpError() },
		Phase:        func() lease.Phase { return a.mastership.Phase() },
		Role:         func() api.Role { return a.mastership.Role() },
	})
	a.domains = domains.New(domains.Config{
		Cluster:        a.cluster,
		Audit:          a.audit,
		Hooks:          a.hooks,
		Dial:           dial,
		GossipTags:     func(ctx context.Context) { a.status.GossipTags(ctx) },
		Living:         a.services.Living,
		KubernetesDuty: a.services.KubernetesDuty,
	})
	a.readiness = readiness.New(readiness.Config{
		Cluster:     a.cluster,
		Host:        a.host,
		Journal:     a.journal,
		Monitor:     a.monitor,
		DidNotStart: func() string { return a.mastership.Failures.DidNotStart() },
		Hindered:    func(now lease.Time) string { return a.mastership.Hindered(now) },
		Phase:       func() lease.Phase { return a.mastership.Phase() },
	})
	a.mastership = mastership.New(mastership.Config{
		Recovering:         func() bool { return a.orders.Recovering() },
		Cluster:            a.cluster,
		Audit:              a.audit,
		Exit:               exit,
		Fence:              a.opts.Fence,
		Host:               a.host,
		Journal:            a.journal,
		Monitor:            a.monitor,
		Notify:             a.notify,
		ProbeAPI:           a.opts.Probe,
		Timeline:           a.timeline,
		Drain:              func(ctx context.Context, r lease.Release) (lease.Release, bool) { return a.switcher.Drain(ctx, r) },
		MayRequestLease:    func() bool { return a.membership.MayRequestLease() },
		HoldsTerm:          func(term uint64) bool { return a.switcher.HoldsTerm(term) },
		LastOwnRevision:    a.readiness.LastOwnRevision,
		PhaseChanged:       a.services.PhaseChanged,
		RefreshOwnRevision: a.readiness.RefreshOwnRevision,
		Report:             a.readiness.Report,
		Successor: func(ctx context.Context) string {
			f, _ := a.status.ForecastSettled(ctx, "")
			return f.To
		},
		TimeHandOver: func(p lease.Phase) { a.switcher.TimeHandOver(p) },
	})
	a.switcher = switchover.New(switchover.Config{
		Cluster:  a.cluster,
		Host:     a.host,
		Timeline: a.timeline,
		APIError: a.mastership.APIError,
		ForecastSettled: func(ctx context.Context, to string) (switchover.Forecast, error) {
			return a.status.ForecastSettled(ctx, to)
		},
		OwnRevision:     a.readiness.OwnRevision,
		KeepOwnRevision: a.readiness.KeepOwnRevision,
		LastOwnRevision: a.readiness.LastOwnRevision,
		Phase:           a.mastership.Phase,
		Post:            a.mastership.Post,
		ServedTerm:      a.mastership.ServedTerm,
	})
	a.target = switchover.NewTarget(switchover.TargetConfig{
		Cluster:  a.cluster,
		Host:     a.host,
		Monitor:  a.monitor,
		Programs: a.readiness.Programs,
		Prepare:  a.readiness.Prepare,
	})
	a.membership = membership.New(membership.Config{
		Cluster:        a.cluster,
		Audit:          a.audit,
		Host:           a.host,
		Notify:         a.notify,
		Timeline:       a.timeline,
		ApplyTrust:     a.trust.ApplyTrust,
		ArbiterReady:   func(ctx context.Context) error { _, err := a.status.ForecastNow(ctx); return err },
		FoundRunning:   a.mastership.Adopted,
		GossipTags:     func(ctx context.Context) { a.status.GossipTags(ctx) },
		HandOver:       a.switcher.HandOver,
		HasCAKey:       a.trust.HasCAKey,
		KeepsSpareKey:  a.trust.KeepsSpareKey,
		MembersChanged: func(ms []gossip.Member) { a.events.MembersChanged(ms) },
		OthersView:     func(ctx context.Context) cluster.View { return a.status.OthersView(ctx) },
		Phase:          a.mastership.Phase,
		Post:           a.mastership.Post,
		Ready:          func(ctx context.Context) error { return a.status.Ready(ctx) },
		StatusLine:     func() string { return a.status.Line() },
	})
	a.events = events.New(events.Config{
		Cluster:        a.cluster,
		Hooks:          a.hooks,
		HooksNote:      cmp.Or(a.opts.HooksNote, events.HooksNote),
		Monitor:        a.monitor,
		Simulated:      a.opts.Host != nil,
		Timeline:       a.timeline,
		KubernetesNode: a.cluster.KubernetesNode,
		Phase:          a.mastership.Phase,
		Wake:           a.membership.Wake,
	})
	a.status = status.New(status.Config{
		Cluster:         a.cluster,
		Audit:           a.audit,
		Dial:            dial,
		Hooks:           a.hooks,
		Host:            a.host,
		Monitor:         a.monitor,
		Root:            cmp.Or(a.opts.HealthRoot, "/"),
		Simulated:       a.opts.Host != nil,
		Timeline:        a.timeline,
		AddChecks:       a.readiness.AddChecks,
		APIError:        a.mastership.APIError,
		CAProblems:      a.trust.CAProblems,
		CatalogProblems: a.services.CatalogProblems,
		CatalogTag:      a.services.CatalogTag,
		Changes:         a.mastership.Changes,
		CopyAge:         a.readiness.CopyAge,
		CloudyAddress:   a.services.CloudyAddress,
		DomainProblems:  a.domains.Problems,
		DomainsTag:      a.domains.Tag,
		DomainMetrics:   a.domains.Metrics,
		Endpoint:        a.mastership.Endpoint,
		Found:           a.readiness.Found,
		HTTPError:       func() error { return a.httpError() },
		ConfigError:     func() error { return a.configFile.check(a.opts.ConfigPath) },
		InspectNow:      a.readiness.InspectNow,
		IsLeaving:       a.membership.IsLeaving,
		Lateness:        a.mastership.Lateness,
		MachineTag:      a.membership.MachineTag,
		Metrics:         a.readiness.Metrics,
		Neighbours:      a.services.Neighbours,
		NodeError:       a.events.NodeError,
		Phase:           a.mastership.Phase,
		Programs:        a.readiness.Programs,
		Recovering:      func() bool { return a.orders.Recovering() },
		Role:            a.mastership.Role,
		Snapshot:        a.mastership.Snapshot,
		Steps:           a.mastership.Steps,
		StillFor:        a.mastership.StillFor,
		Unfit:           a.mastership.Unfit,
	})
	a.orders = ops.New(ops.Config{
		Cluster:      a.cluster,
		Audit:        a.audit,
		Host:         a.host,
		Agreed:       a.status.Agreed,
		AskAll:       a.status.AskAll,
		CAKeys:       a.trust.CAKeys,
		CancelCA:     a.trust.CancelCA,
		Depose:       a.membership.Depose,
		Dial:         a.status.Dial,
		Endpoint:     a.mastership.Endpoint,
		Failover:     a.mastership.Failover,
		HasNewest:    a.readiness.HasNewest,
		HandleCheck:  a.readiness.HandleCheck,
		Leave:        a.membership.Leave,
		MayLeave:     a.membership.MayLeave,
		MemberStates: a.trust.MemberStates,
		OrderDomain:  a.domains.Order,
		OrderRotate:  a.trust.OrderRotate,
		OrderToken:   a.trust.OrderToken,
		Remove:       a.membership.Remove,
		Replace:      a.membership.Replace,
		Switchover:   a.switcher.Switchover,
	})
	a.turns = a.newTurns()
}

// newTurns makes the room that lets this agent restart when the others can spare it.
func (a *agent) newTurns() *rolling.Queue {
	restarting := a.opts.Restarting
	if restarting == nil {
		restarting = func(ctx context.Context) bool {
			m := systemd.NewManager()
			defer m.Close()
			return m.Restarting(ctx, host.Unit)
		}
	}
	return rolling.New(rolling.Config{Cluster: a.cluster, Restarting: restarting, Phase: a.mastership.Phase, LeaseEnd: func() lease.Time {
		if a.host == nil {
			return 0
		}
		l, _ := a.host.LeaseNote.Read() // without a note there is nothing to wait for
		return l.Deadline
	}})
}

// answers joins the answers of the rooms to people and programs (api.Source).
type answers struct {
	*status.Reporter
	*services.Announcer
	*trust.Registrar
	*ops.Handler
}

func (a *agent) answers() api.Source { return answers{a.status, a.services, a.trust, a.orders} }

// asked records what somebody wanted to change (api.Config).
func (a *agent) asked(e api.Event) {
	a.audit.Note(audit.Record{By: e.Who.Name, From: e.Who.From, Action: e.Action, Target: e.Target, Outcome: e.Outcome, Why: e.Why})
}
