package agent

import (
	"context"

	"github.com/hashicorp/memberlist"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/failover/resident"
	"relevo.dev/relevo/agent/failover/switchover"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/agent/status"
)

// A component is a package with New, and with those of these methods that it needs. [add] registers it.
//
//	Run(ctx) error            runs until ctx ends; an error ends the agent
//	Register(*rpc.Mux)        mounts the calls and queries that it answers
//	Orders() []api.Action     lists the requests that it carries out, and on which host
//	Problems() []api.Problem  adds to `relevo status`, on every member
//	Metrics(*api.Set)         adds to /metrics
//	Services() []api.Service  adds to `relevo services`
//	Findings() []api.Finding  adds to `relevo doctor`
type (
	runner    interface{ Run(context.Context) error }
	registrar interface{ Register(*rpc.Mux) }
	executor  interface{ Orders() []api.Action }
)

// registry holds the components, and the routes, actions, reports and hooks that they have registered.
type registry struct {
	components []any
	runFuncs   []func(context.Context) error
	mux        rpc.Mux
	actions    []api.Action
	reports    status.Features
	afterPause []func(context.Context) error
	beforeStop []func(context.Context)
}

// Core is all that add-ons get of the agent. They use it while [Options.Addons] is called, before anything runs.
type Core struct {
	Cluster    *cluster.Directory
	Host       *host.Host         // nil on a host that is no candidate
	Takeover   *takeover.Takeover // nil on a host that is no candidate
	Journal    *takeover.Journal
	Audit      *audit.Auditor
	Hooks      *hooks.Runner // nil where none may run
	Mastership *mastership.Supervisor
	Switcher   *switchover.Switcher
	Memory     *resident.Keeper
	Pods       *pods.Mover
	Services   *services.Announcer
	Status     *status.Reporter
	Reports    *status.Features // add-ons set its optional sources
	ConfigPath string
	// Gossip is [Net.Gossip]; nil = the real network.
	Gossip func(ip string, port int) (memberlist.NodeAwareTransport, error)

	agent *agent
}

// Add registers a component of an add-on with the agent, and returns it.
func Add[T any](c *Core, component T) T { return add(c.agent, component) }

// AfterPause registers a hook that `relevo pause` waits for once the voters have agreed. An error from the hook fails
// the command, but the cluster stays paused.
func (c *Core) AfterPause(hook func(context.Context) error) {
	c.agent.registry.afterPause = append(c.agent.registry.afterPause, hook)
}

// BeforeStop registers a hook that is called when the agent is asked to stop, while all components still run. Hooks
// run in the order of registration. The master hands over after them, so each must limit its own time.
func (c *Core) BeforeStop(hook func(context.Context)) {
	c.agent.registry.beforeStop = append(c.agent.registry.beforeStop, hook)
}

// add registers a component with the agent and returns it, so that a constructor call can be wrapped.
func add[T any](a *agent, component T) T {
	a.registry.register(component)
	return component
}

// register records a component, and files it under each optional interface that it implements.
func (r *registry) register(component any) {
	r.components = append(r.components, component)
	if c, ok := component.(runner); ok {
		r.runFuncs = append(r.runFuncs, c.Run)
	}
	if c, ok := component.(registrar); ok {
		c.Register(&r.mux)
	}
	if c, ok := component.(executor); ok {
		r.actions = append(r.actions, c.Orders()...)
	}
	if source, ok := component.(status.ProblemSource); ok {
		r.reports.Problems = append(r.reports.Problems, source)
	}
	if source, ok := component.(status.MetricSource); ok {
		r.reports.Metrics = append(r.reports.Metrics, source)
	}
	if source, ok := component.(status.ServiceSource); ok {
		r.reports.Services = append(r.reports.Services, source)
	}
	if source, ok := component.(status.FindingSource); ok {
		r.reports.Findings = append(r.reports.Findings, source)
	}
}
