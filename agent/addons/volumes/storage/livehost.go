package storage

import (
	"context"
	"errors"
	"slices"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// This file has what the master does about a primary that answers and still cannot run the pods, because it is full
// or has replaced a dead host. It plans the very orders that a person would give, with all their checks.

// refillAttempts outlast the changes of master with which `relevo deploy` tests a new host.
const refillAttempts = 24

// pressure describes a primary whose kubelet keeps the pods off.
type pressure struct {
	host     string
	shortage string // see [kube.Node.Pressure]
	due      bool   // the worker is to plan a move
	planned  bool   // it has done so at least once
	refusal  string // of that plan
}

// updatePressure finds out whether a workload waits for room on its primary, and then wakes its worker.
func (c *Controller) updatePressure(app api.App) {
	record := c.stateOf(app.Name).record
	shortage := ""
	if (app.State == api.AppDown || app.State == api.AppWorking) && record.ShouldRun() && Usable(c.Hosts, record.Primary.Host) {
		var err error
		if shortage, err = c.findShortage(&record); err != nil {
			return // Keep what is known until the next poll.
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	w := c.workers[app.Name]
	if w == nil {
		return
	}
	if shortage == "" || w.state.pressure.host != record.Primary.Host {
		w.state.pressure = pressure{}
	}
	if shortage != "" {
		w.state.pressure.host = record.Primary.Host
		w.state.pressure.shortage = shortage
		w.state.pressure.due = true
		wait.Wake(w.wake)
	}
}

// clearEndedPressure does not await the next check of all pods, or a service that runs again would raise an alarm.
func (c *Controller) clearEndedPressure(records []plan.Record) {
	for _, record := range records {
		if record.Work != nil || c.stateOf(record.Name).pressure.host == "" {
			continue
		}
		if shortage, err := c.findShortage(&record); err != nil || shortage != "" {
			continue
		}
		c.mu.Lock()
		if w := c.workers[record.Name]; w != nil {
			w.state.pressure = pressure{}
			w.state.downChecks = 0
		}
		c.mu.Unlock()
	}
}

// findShortage returns what the primary is short of, if a pod waits for a Node. Pods that still run are left alone.
func (c *Controller) findShortage(record *plan.Record) (string, error) {
	node, err := c.primaryNode(kube.WithView(c.ctx), record)
	if err != nil || node.Pressure == "" {
		return "", err
	}
	pods, err := c.workloadOf(record.Name).Pods(c.ctx, record)
	if !slices.ContainsFunc(pods, func(p kube.Pod) bool { return p.Spec.NodeName == "" }) {
		return "", err
	}
	return node.Pressure, err
}

// planOrder plans a move or a restore without flags. It fails if that is refused, or the pods would not start.
func (t *Task) planOrder(ctx context.Context, verb api.Verb) (*Draft, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	d := t.NewDraft(Request{Verb: verb, To: t.Record.Name, App: &api.AppSpec{}})
	if err := t.workload.Plan(ctx, d); err != nil {
		return nil, err
	}
	if d.Refused() {
		return nil, errors.New(d.Plan.Obstacles[0])
	}
	if why := t.controller.knownLack(ctx, t.Record, d.Target); why != "" && d.onward.Host == "" {
		return nil, errors.New(why)
	}
	return d, nil
}

// leaveFullHost plans a move from a primary under pressure, so that the status advises only one that would work. With
// automatic failover it begins the move. It reports whether it has changed the record.
func (t *Task) leaveFullHost(ctx context.Context) bool {
	found := t.controller.stateOf(t.Record.Name).pressure
	if !found.due || found.host != t.Record.Primary.Host || t.Record.CopiesForWork() {
		return false
	}
	// The finding may predate other work, which had stopped the pods itself.
	if shortage, _ := t.controller.findShortage(t.Record); shortage == "" {
		return false
	}
	d, err := t.planOrder(ctx, api.VerbAppMove)
	if ctx.Err() != nil {
		return false
	}
	t.updateState(func(state *workerState) {
		state.pressure.due = false
		state.pressure.planned = true
		state.pressure.refusal = ""
		if err != nil {
			state.pressure.refusal = err.Error()
		}
	})
	if err != nil || t.Hosts.Paused() || !t.Record.MayLeaveFullHost(t.Hosts.Now()) {
		return false
	}
	t.controller.log.Warn("a host is too full for the pods of a volume: it moves",
		"volume", api.AppSubject(t.Record.Name), "from", found.host, "to", d.Target.Host)
	d.BeginWork()
	*t.Record = *d.Record
	if !offMoveLimit {
		t.Record.AutoFailover.LeftFull = t.Hosts.Now().UTC()
	}
	t.Warn("relevo has ordered this move, since " + found.host + " had too little " + found.shortage)
	return true
}

// noteReplacedHosts has the data and its copy checked at once if one of their hosts has never saved the record. That
// host is a new one under the old name.
func (t *Task) noteReplacedHosts() {
	isNew := func(host string) bool {
		saved, asked := t.worker.hostRecords[host]
		return asked && saved.failedAt.IsZero() && saved.Revision == steps.Revision{}
	}
	if t.Record.Copy != nil && (isNew(t.Record.Primary.Host) || isNew(t.Record.Copy.Place.Host)) {
		t.updateState(func(state *workerState) { state.recheck = true })
	}
}

// awaitsRefill reports whether a primary answers that was declared off, and that the workload could not leave.
// Without that declaration a replaced host may still run the pods, so the restore is left to a person.
func (t *Task) awaitsRefill() bool {
	record := t.Record
	vouched := record.DeclaredOff == record.Primary.Host || (offVouching && t.controller.stateOf(record.Name).dataIsGone())
	return vouched && record.Work == nil && Usable(t.Hosts, record.Primary.Host)
}

// refillReplacement completes the recovery if that primary is a new host without the data, as soon as it takes pods.
// It reports whether it has changed the record.
func (t *Task) refillReplacement(ctx context.Context) bool {
	if !t.awaitsRefill() {
		t.worker.primaryIsEmpty = false
		return false
	}
	host, err := t.controller.schedulerView(ctx, t.Record, t.Record.Primary)
	takesPods := err == nil && host.Unavailable == "" && !t.Hosts.Paused()
	if t.worker.primaryIsEmpty && !takesPods {
		return false
	}
	facts, err := t.inspect(ctx, t.Record.Primary, steps.Args{})
	t.worker.primaryIsEmpty = err == nil && !facts.HasData && t.Record.ShouldRun()
	if ctx.Err() != nil || (t.worker.primaryIsEmpty && !takesPods) {
		return false
	}
	if t.worker.primaryIsEmpty {
		var d *Draft
		if d, err = t.planOrder(ctx, api.VerbAppRestore); err == nil {
			d.BeginWork()
			*t.Record = *d.Record
		} else if t.worker.refillFailures++; t.worker.refillFailures < refillAttempts {
			return false
		}
	}
	t.worker.refillFailures = 0
	if err != nil { // The status then advises a restore.
		t.Hosts.WarnOnce(api.AppSubject(t.Record.Name)+" is not restored on its new host", err)
	}
	t.Record.DeclaredOff = ""
	return true
}
