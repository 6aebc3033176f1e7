package agent

import (
	"context"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/rpc"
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

// door holds what the components have brought.
type door struct {
	components []any
	runs       []func(context.Context) error
	mux        rpc.Mux
	actions    []api.Action
	reports    status.Features
}

// add takes a component in, and returns it.
func add[T any](a *agent, component T) T {
	d, c := &a.door, any(component)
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
