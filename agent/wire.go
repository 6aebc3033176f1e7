package agent

import (
	"cmp"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/events"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/failover/diskwatch"
	"relevo.dev/relevo/agent/failover/drain"
	"relevo.dev/relevo/agent/failover/grace"
	"relevo.dev/relevo/agent/failover/losses"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/failover/reconnect"
	"relevo.dev/relevo/agent/failover/resident"
	"relevo.dev/relevo/agent/failover/switchover"
	"relevo.dev/relevo/agent/failover/synchronous"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/agent/membership/absence"
	"relevo.dev/relevo/agent/membership/reach"
	"relevo.dev/relevo/agent/membership/rolling"
	"relevo.dev/relevo/agent/membership/trust"
	"relevo.dev/relevo/agent/ops"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/agent/status"
	"relevo.dev/relevo/agent/status/activity"
)

// wire makes the components, from the lowest layer up: each gets the ones that it calls. ops comes last, since
// it needs the orders of all others.
func (a *agent) wire() {
	c, h, o := a.cluster, a.host, a.opts
	notifier := add(a, events.New(c, a.hooks, o.HooksStateFile, a.monitor, a.timeline))

	disks := add(a, diskwatch.New(c, h, a.monitor, a.timeline, o.Disk))
	promoter := a.newTakeover()
	a.readiness = add(a, readiness.New(c, h, promoter, a.journal, a.monitor))
	drainer := drain.New(c, a.readiness, a.timeline)
	a.mastership = add(a, mastership.New(mastership.Config{Cluster: c, Host: h, Takeover: promoter, Readiness: a.readiness, Drain: drainer,
		Audit: a.audit, Journal: a.journal, Monitor: a.monitor, Disks: disks, Notify: a.notify, Timeline: a.timeline,
		Overrides: mastership.Overrides{Exit: o.Exit, Fence: o.Fence, Probe: o.Probe}}))
	a.synchronous = add(a, synchronous.New(c, h, a.mastership, a.readiness, a.timeline))
	add(a, reconnect.New(c, h))
	add(a, grace.New(c, h))
	memory := add(a, resident.New(c, o.Memory))
	ledger := add(a, losses.New(c, h, a.readiness))
	mover := add(a, pods.New(c, h, a.timeline, o.Pods))
	a.switcher = add(a, switchover.New(c, h, a.mastership, a.readiness, drainer, a.timeline))
	add(a, switchover.NewTarget(c, h, a.monitor, a.readiness))

	a.trust = add(a, trust.New(c, h, a.audit, a.timeline))
	a.rolling = add(a, rolling.New(c, h, a.mastership, o.Restarting))
	a.absence = add(a, absence.New(c, a.rolling))
	add(a, reach.New(c, h, a.mastership, a.timeline))
	a.membership = add(a, membership.New(membership.Config{Cluster: c, Host: h, Audit: a.audit, Notify: a.notify, Timeline: a.timeline,
		Events: notifier, Mastership: a.mastership, Switcher: a.switcher, Trust: a.trust}))

	a.services = add(a, services.New(c, h, services.Overrides{OpenServices: o.Services}))
	a.status = status.New(c, h, status.Parts{Audit: a.audit, ConfigFile: &config.Checker{Path: o.ConfigPath}, Events: notifier, Hooks: a.hooks,
		Mastership: a.mastership, Membership: a.membership, Monitor: a.monitor, Readiness: a.readiness, Services: a.services, Synchronous: a.synchronous, Timeline: a.timeline,
		Pods: mover, Kubelet: o.Kubelet, Root: cmp.Or(o.HealthRoot, "/"), Features: &a.registry.reports})
	if o.Addons != nil {
		o.Addons(&Core{Cluster: c, Host: h, Takeover: promoter, Journal: a.journal, Audit: a.audit, Hooks: a.hooks,
			Mastership: a.mastership, Switcher: a.switcher, Memory: memory, Pods: mover, Services: a.services, Status: a.status,
			Reports: &a.registry.reports, ConfigPath: o.ConfigPath, Gossip: cmp.Or(o.Net, &Net{}).Gossip, agent: a})
	}
	add(a, activity.New(c, a.services))
	add(a, a.status)
	a.ops = add(a, ops.New(ops.Config{Cluster: c, Host: h, Audit: a.audit, Membership: a.membership, Readiness: a.readiness, Status: a.status, Trust: a.trust,
		Losses: ledger, AfterPause: a.registry.afterPause, Actions: a.registry.actions}))
}

// newTakeover returns what promotes and demotes this host; nil = it is no candidate.
func (a *agent) newTakeover() *takeover.Takeover {
	h, cfg := a.host, a.cluster.Config
	if h == nil {
		return nil
	}
	return takeover.New(takeover.Config{ControlPlane: h.ControlPlane, Data: h.Data, Address: h.Address, API: h.API, Cluster: h.Kubernetes,
		StartTimeout: cfg.Candidate.ControlPlane.API.StartTimeout, RebuildTime: h.RebuildTime, StopGrace: cfg.LeaseTTL / 3, Journal: a.journal, Log: a.cluster.Log})
}

// answers joins the answers of the components to people and programs (api.Source).
type answers struct {
	*status.Reporter
	*services.Announcer
	*trust.Registrar
	*ops.Handler
}

func (a *agent) answers() api.Source { return answers{a.status, a.services, a.trust, a.ops} }

// auditRequest records what somebody wanted to change (server.Config).
func (a *agent) auditRequest(e api.Event) {
	a.audit.Note(audit.Record{By: e.Who.Name, From: e.Who.From, Action: e.Action, Target: e.Target, Outcome: e.Outcome, Why: e.Why})
}
