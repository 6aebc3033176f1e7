package agent

import (
	"context"
	"reflect"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/failover/synchronous"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/agent/membership/trust"
	"relevo.dev/relevo/agent/ops"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/agent/status"
	"relevo.dev/relevo/health"
)

// Internals is an agent with its components exposed, for test/testcluster. The program uses [Run].
type Internals struct {
	agent *agent

	Cluster     *cluster.Directory
	Host        *host.Host
	Monitor     *health.Monitor
	Readiness   *readiness.Checker
	Mastership  *mastership.Supervisor
	Synchronous *synchronous.Guard
	Trust       *trust.Registrar
	Membership  *membership.Manager
	Services    *services.Announcer
	Status      *status.Reporter
	Ops         *ops.Handler

	Components []any
	Actions    []api.Action
	Mux        *rpc.Mux
}

// NewInternals returns an agent that has no components yet.
func NewInternals(cfg *config.Config, opts Options) *Internals {
	return &Internals{agent: newAgent(cfg, opts)}
}

// Open builds the agent's components without running them, and exposes them in the fields of in.
func (in *Internals) Open(ctx context.Context) error {
	a := in.agent
	err := a.open(ctx)
	*in = Internals{
		agent:       a,
		Cluster:     a.cluster,
		Host:        a.host,
		Monitor:     a.monitor,
		Readiness:   a.readiness,
		Mastership:  a.mastership,
		Synchronous: a.synchronous,
		Trust:       a.trust,
		Membership:  a.membership,
		Services:    a.services,
		Status:      a.status,
		Ops:         a.ops,
		Components:  a.registry.components,
		Actions:     a.registry.actions,
		Mux:         &a.registry.mux,
	}
	return err
}

// Run runs an opened agent until ctx ends.
func (in *Internals) Run(ctx context.Context) error { return in.agent.run(ctx) }

// Answers is what the agent's API serves.
type Answers = answers

// Answers returns the source of the API's answers, so that a test can query it without the socket.
func (in *Internals) Answers() Answers { return in.agent.answers().(answers) }

// AuditRequest audits a request, as the API does.
func (in *Internals) AuditRequest(e api.Event) { in.agent.auditRequest(e) }

// Removed returns the agent that runs after this host was removed from its cluster, or nil if it was not removed.
func (in *Internals) Removed() *membership.RemovedAgent { return in.agent.removed.Load() }

// ComponentInterfaces lists the optional interfaces of a component.
func ComponentInterfaces() []reflect.Type {
	return []reflect.Type{
		reflect.TypeFor[runner](), reflect.TypeFor[registrar](), reflect.TypeFor[executor](),
		reflect.TypeFor[status.ProblemSource](), reflect.TypeFor[status.MetricSource](),
		reflect.TypeFor[status.ServiceSource](), reflect.TypeFor[status.FindingSource](),
	}
}
