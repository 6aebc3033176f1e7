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

// A component is a package with New, and with those of these methods that it needs. [add] takes it in.
//
//	Run(ctx) error            runs until ctx ends; an error ends the agent
//	Register(*rpc.Mux)        mounts the calls and questions that it answers
//	Orders() []api.Action     lists the orders that it carries out, and on which host
//	Problems() []api.Problem  adds to `relevo status`, on every member
//	Metrics(*api.Set)         adds to /metrics
//	Services() []api.Service  adds to `relevo services`
//	Findings() []api.Finding  adds to `relevo doctor`
type (
	runner    interface{ Run(context.Context) error }
	registrar interface{ Register(*rpc.Mux) }
	executor  interface{ Orders() []api.Action }
)

// registry holds what the components have brought.
type registry struct {
	components []any
	runs       []func(context.Context) error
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
	Takeover   *takeover.Takeover // likewise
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

// Add takes in a component of an add-on, and returns it.
func Add[T any](c *Core, component T) T { return add(c.agent, component) }

// AfterPause has `relevo pause` wait for hook once the voters have agreed. An error fails the command, and the pause stays.
func (c *Core) AfterPause(hook func(context.Context) error) {
	c.agent.registry.afterPause = append(c.agent.registry.afterPause, hook)
}

// BeforeStop has hook called when the agent is asked to stop, while all components still run. The hooks run in
// the order of these calls. The master hands over after them, so each must limit its own time.
func (c *Core) BeforeStop(hook func(context.Context)) {
	c.agent.registry.beforeStop = append(c.agent.registry.beforeStop, hook)
}

// add takes a component in, and returns it.
func add[T any](a *agent, component T) T {
	d, c := &a.registry, any(component)
	d.components = append(d.components, c)
	if x, ok := c.(runner); ok {
		d.runs = append(d.runs, x.Run)
	}
	if x, ok := c.(registrar); ok {
		x.Register(&d.mux)
	}
	if x, ok := c.(executor); ok {
		d.actions = append(d.actions, x.Orders()...)
	}
	if x, ok := c.(status.ProblemSource); ok {
		d.reports.Problems = append(d.reports.Problems, x)
	}
	if x, ok := c.(status.MetricSource); ok {
		d.reports.Metrics = append(d.reports.Metrics, x)
	}
	if x, ok := c.(status.ServiceSource); ok {
		d.reports.Services = append(d.reports.Services, x)
	}
	if x, ok := c.(status.FindingSource); ok {
		d.reports.Findings = append(d.reports.Findings, x)
	}
	return component
}
