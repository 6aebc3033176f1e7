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
	"relevo.dev/relevo/agent/failover/pair"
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

// wire creates the components from the lowest layer up, and hands each one those that it calls. ops comes last,
// since it needs the actions of all others.
func (a *agent) wire() {
	c := a.cluster
	h := a.host
	notifier := add(a, events.New(c, a.hooks, a.opts.HooksStateFile, a.monitor, a.timeline))

	disks := add(a, diskwatch.New(c, h, a.monitor, a.timeline, a.opts.Disk))
	promoter := a.newTakeover()
	a.readiness = add(a, readiness.New(c, h, promoter, a.journal, a.monitor))
	drainer := drain.New(c, a.readiness, a.timeline)
	a.mastership = add(a, mastership.New(mastership.Config{
		Cluster:   c,
		Host:      h,
		Takeover:  promoter,
		Readiness: a.readiness,
		Drain:     drainer,
		Audit:     a.audit,
		Journal:   a.journal,
		Monitor:   a.monitor,
		Disks:     disks,
		Notify:    a.notify,
		Timeline:  a.timeline,
		Overrides: mastership.Overrides{Exit: a.opts.Exit, Fence: a.opts.Fence, Probe: a.opts.Probe},
	}))
	a.synchronous = add(a, synchronous.New(c, h, a.mastership, a.readiness, a.timeline))
	ledger := add(a, losses.New(c, h, a.mastership, a.readiness))
	a.bonder = add(a, pair.New(c, h, a.mastership, a.readiness, ledger, a.timeline))
	a.registry.reports.Pair = a.bonder
	add(a, reconnect.New(c, h))
	add(a, grace.New(c, h))
	memory := add(a, resident.New(c, a.opts.Memory))
	mover := add(a, pods.New(c, h, a.timeline, a.opts.Pods))
	a.switcher = add(a, switchover.New(c, h, a.mastership, a.readiness, drainer, a.timeline))
	add(a, switchover.NewTarget(c, h, a.monitor, a.readiness))

	a.wireMembership(notifier)

	a.services = add(a, services.New(c, h, services.Overrides{OpenServices: a.opts.Services}))
	a.status = a.newStatusReporter(notifier, mover)
	a.wireAddons(promoter, memory, mover)
	add(a, activity.New(c, a.services))
	add(a, &a.applied)
	add(a, a.status)
	a.ops = add(a, ops.New(ops.Config{
		Cluster:    c,
		Host:       h,
		Audit:      a.audit,
		Membership: a.membership,
		Bonder:     a.bonder,
		Readiness:  a.readiness,
		Status:     a.status,
		Trust:      a.trust,
		Losses:     ledger,
		AfterPause: a.registry.afterPause,
		Actions:    a.registry.actions,
	}))
}

// wireMembership creates the components that manage who belongs to the cluster. It needs the failover components.
func (a *agent) wireMembership(notifier *events.Notifier) {
	a.trust = add(a, trust.New(a.cluster, a.host, a.audit, a.timeline))
	a.rolling = add(a, rolling.New(a.cluster, a.host, a.mastership, a.opts.Restarting))
	a.absence = add(a, absence.New(a.cluster, a.rolling))
	add(a, reach.New(a.cluster, a.host, a.mastership, a.timeline))
	a.membership = add(a, membership.New(membership.Config{
		Cluster:    a.cluster,
		Host:       a.host,
		Audit:      a.audit,
		Notify:     a.notify,
		Timeline:   a.timeline,
		Events:     notifier,
		Mastership: a.mastership,
		Switcher:   a.switcher,
		Guard:      a.synchronous,
		Trust:      a.trust,
	}))
}

// newStatusReporter returns the component that answers `relevo status` and the other queries from the lower layers.
func (a *agent) newStatusReporter(notifier *events.Notifier, mover *pods.Mover) *status.Reporter {
	return status.New(a.cluster, a.host, status.Parts{
		Audit:       a.audit,
		ConfigFile:  &config.Checker{Path: a.opts.ConfigPath},
		Events:      notifier,
		Hooks:       a.hooks,
		Mastership:  a.mastership,
		Membership:  a.membership,
		Monitor:     a.monitor,
		Readiness:   a.readiness,
		Services:    a.services,
		Synchronous: a.synchronous,
		Timeline:    a.timeline,
		Pods:        mover,
		Kubelet:     a.opts.Kubelet,
		Root:        cmp.Or(a.opts.HealthRoot, "/"),
		Features:    &a.registry.reports,
	})
}

// wireAddons lets the add-ons, if there are any, register their components on top of the core's.
func (a *agent) wireAddons(promoter *takeover.Takeover, memory *resident.Keeper, mover *pods.Mover) {
	if a.opts.Addons == nil {
		return
	}
	a.opts.Addons(&Core{
		Cluster:    a.cluster,
		Host:       a.host,
		Takeover:   promoter,
		Journal:    a.journal,
		Audit:      a.audit,
		Hooks:      a.hooks,
		Mastership: a.mastership,
		Switcher:   a.switcher,
		Memory:     memory,
		Pods:       mover,
		Services:   a.services,
		Status:     a.status,
		Reports:    &a.registry.reports,
		ConfigPath: a.opts.ConfigPath,
		Gossip:     cmp.Or(a.opts.Net, &Net{}).Gossip,
		agent:      a,
	})
}

// newTakeover returns the component that promotes and demotes this host, or nil if the host is no candidate.
func (a *agent) newTakeover() *takeover.Takeover {
	if a.host == nil {
		return nil
	}
	cfg := a.cluster.Config
	return takeover.New(takeover.Config{
		ControlPlane: a.host.ControlPlane,
		Data:         a.host.Data,
		Address:      a.host.Address,
		API:          a.host.API,
		Cluster:      a.host.Kubernetes,
		StartTimeout: cfg.Candidate.ControlPlane.API.StartTimeout,
		RebuildTime:  a.host.RebuildTime,
		StopGrace:    cfg.LeaseTTL / 3,
		AllowStart:   func() error { return a.host.LeaseFile.BarUnits(false) },
		Journal:      a.journal,
		Log:          a.cluster.Log,
	})
}

// answers implements [api.Source] by embedding the components that serve its methods.
type answers struct {
	*status.Reporter
	*services.Announcer
	*trust.Registrar
	*ops.Handler
}

func (a *agent) answers() api.Source { return answers{a.status, a.services, a.trust, a.ops} }

// auditRequest writes a request that the API received, and its outcome, to the audit log.
func (a *agent) auditRequest(e api.Event) {
	a.audit.Note(audit.Record{
		By:      e.Who.Name,
		From:    e.Who.From,
		Action:  e.Action,
		Target:  e.Target,
		Outcome: e.Outcome,
		Why:     e.Why,
	})
}
