package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/jobs"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// A record with [plan.Auto] has a guard beside its worker. While the host of the data answers, the guard tells it which
// pods its lease is for. While that is silent, it asks the voters whether the lease has ended, and the worker then
// begins the move.

const (
	// coverEvery repeats the list for a host whose agent has forgotten it.
	coverEvery = time.Minute
	// revokeLimit is how long a failover waits for the voters to save the revocation.
	revokeLimit = time.Minute
)

// setGuard starts or ends the guard of a worker, and has it look again after a change of the record.
func (t *Term) setGuard(a *worker, s *Stored) {
	switch {
	case s.Leased() && a.endGuard == nil:
		ctx, cancel := context.WithCancel(t.ctx)
		a.endGuard = cancel
		t.wg.Go(func() { t.Kube.WakeOnChange(ctx, "/api/v1/namespaces/"+t.names(a.name).Namespace+"/pods", a.look) })
		t.wg.Go(func() { t.guard(ctx, a) })
	case !s.Leased() && a.endGuard != nil:
		a.endGuard()
		a.endGuard = nil
		a.takeFailoverRequest()
		t.remember(a, func(m *memo) { m.guarded = guarded{} })
	case s.Leased() && a.guarding != s.stamp.Revision:
		wait.Wake(a.look)
	}
	a.guarding = s.stamp.Revision
}

func (t *Term) wakeGuards() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range t.workers {
		wait.Wake(a.look)
	}
}

// guarded is the last finding of a guard.
type guarded struct {
	host     string // the primary that was checked; empty before the first check
	alive    bool   // whether that host answered
	decision plan.Decision
	since    time.Time // since when the decision has been to wait
}

// guard checks a volume with automatic failover until ctx ends. When the volume is to move, it tells the worker.
func (t *Term) guard(ctx context.Context, a *worker) {
	for ctx.Err() == nil {
		state := t.memoOf(a.name)
		if state.record.Revokes() || !state.record.Leased() || t.suspended.Load() {
			wait.On(ctx, a.look)
			continue
		}
		report := t.checkPrimary(ctx, state)
		if ctx.Err() != nil {
			return
		}
		t.remember(a, func(m *memo) { m.guarded = report })
		a.takeFailoverRequest() // This report replaces one that the worker has not acted on.
		if !report.alive && !report.decision.Waits() {
			select {
			case a.failoverRequests <- report:
			case <-ctx.Done():
				return
			}
			t.Enqueue(a.name)
			wait.For(ctx, time.Second) // Gives the worker time to begin.
			continue
		}
		pause := report.nextCheck()
		if wait.For(ctx, time.Second/4) { // Pods change in bursts.
			wait.ForOr(ctx, pause, a.look)
		}
	}
}

// checkPrimary keeps the fence of a live primary up to date. For a silent one it decides whether the volume moves.
func (t *Term) checkPrimary(ctx context.Context, state memo) guarded {
	primary := state.record.On.Host
	report := guarded{host: primary, alive: t.Hosts.Alive(primary)}
	if !report.alive {
		report.decision = t.observeAndDecide(ctx, state, plan.DecideFailover)
	} else if err := t.cover(ctx, &state.record, state.revision); err != nil {
		report.decision = plan.Decision{Reason: plan.ReasonNotPrepared, Err: err}
	}
	if report.decision.Waits() {
		report.since = time.Now()
		if previous := state.guarded; previous.decision.Waits() && previous.alive == report.alive {
			report.since = previous.since
		}
	}
	return report
}

// takeFailoverRequest removes and returns the guard's pending request to move the volume, if there is one.
func (w *worker) takeFailoverRequest() (guarded, bool) {
	select {
	case request := <-w.failoverRequests:
		return request, true
	default:
		return guarded{}, false
	}
}

// nextCheck returns how long the guard sleeps. It backs off while an obstacle lasts, unless time alone removes that.
func (g guarded) nextCheck() time.Duration {
	switch {
	case !g.decision.Waits():
		return coverEvery
	case g.decision.Reason == plan.ReasonLeaseHeld:
		return time.Second / 2
	case g.alive:
		return min(coverEvery, time.Second+time.Since(g.since)/2)
	}
	return min(coverEvery, time.Second/2+time.Since(g.since)/20)
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// checkSecond fails if the pods cannot be silenced, or could not start at a place.
func (t *Term) checkSecond(ctx context.Context, r *plan.Record, at plan.Place) error {
	w := t.workload(r.Name)
	templates, err := w.Templates(ctx, r)
	if err != nil {
		return err
	}
	tied, err := w.Tied(ctx, r, at)
	if err != nil {
		return err
	}
	if why := cmp.Or(templates.Unfenced(), templates.Uncopied(), tied); why != "" {
		return errors.New(why)
	}
	if at.Host == "" {
		return errors.New("no other host takes its copies")
	}
	nodes, err := t.Kube.NodeList(ctx)
	if err != nil {
		return err
	}
	host := []plan.HostInfo{{Place: at, Facts: steps.Facts{NodeName: at.Node}}}
	describeNode(&host[0], "", nodes, nil)
	if err := w.MarkMisfits(ctx, r, host, nodes); err != nil || host[0].Absent == "" {
		return err
	}
	return fmt.Errorf("its pods could not start on %s: %s", at.Host, host[0].Absent)
}

// beginFailover acts on the guard's verdict, and reports whether it has changed the record.
func (t *Task) beginFailover() bool {
	request, requested := t.worker.takeFailoverRequest()
	if !requested || request.host != t.Record.On.Host || t.Hosts.Alive(t.Record.On.Host) || !t.Record.CanFailOver() {
		return false
	}
	t.updateState(func(m *memo) { m.attempted = time.Now() })
	t.controller.log.Warn("the lease of a lost host has ended: its volume moves", "volume", api.AppSubject(t.Record.Name), "from", t.Record.On.Host, "to", t.Record.Copy.Place.Host)
	t.Record.BeginFailover(request.decision.LastHeard, jobs.NewID())
	return true
}

// revoke returns when the voters have the record that revokes the lease, and the lease has ended.
func (t *Task) revoke(ctx context.Context) error {
	if offRevoke {
		return nil
	}
	return t.Until(ctx, revokeLimit, func(ctx context.Context) error {
		if t.Hosts.Alive(t.Record.On.Host) {
			return wait.Permanent(errBack(t.Record.On.Host))
		}
		maps.DeleteFunc(t.worker.witnesses, func(_ string, w witness) bool { return !w.failed.IsZero() })
		if err := t.publish(ctx); err != nil {
			return err
		}
		decision := t.controller.observeAndDecide(ctx, t.controller.memoOf(t.Record.Name), plan.DecideRevoked)
		if decision.Reason == plan.ReasonLeaseHeld {
			return wait.Permanent(errBack(t.Record.On.Host))
		}
		return decision.Err
	})
}

func errBack(host string) error { return fmt.Errorf("%s is back, so nothing is moved", host) }

// confirmLoss fails if the former host has returned during an automatic failover. It is asked before its pods are
// deleted, so that they can continue, and afterwards, when a kubelet that comes later starts none.
func (t *Task) confirmLoss(ctx context.Context) error {
	switch {
	case !t.Record.Work.Automatic() || t.PrimaryIsOff():
		return nil
	case t.Hosts.Alive(t.Record.On.Host):
		return errBack(t.Record.On.Host)
	}
	nodeLease, err := t.Kube.NodeLease(ctx, t.Record.On.Node)
	if err != nil {
		return err
	}
	return plan.CheckKubelet(t.Record.On.Host, nodeLease.Written, t.Record.Work.Heard)
}

// settle waits without a limit: a host that is silent again may still run its deleted pods.
func (t *Task) settle(ctx context.Context) error {
	if offSettle {
		return nil
	}
	for !t.PrimaryIsOff() {
		pods, err := t.podUIDs(ctx)
		if err == nil && t.Hosts.Alive(t.Record.On.Host) {
			if err = t.Hosts.Ask(ctx, t.Record.On.Host, steps.Release, steps.Args{Name: t.Record.Name, Pods: pods}, nil); err == nil {
				return nil
			}
			t.updateState(func(m *memo) { m.note = sanitize.Line(err.Error(), 500) })
		}
		if !wait.For(ctx, 2*time.Second) {
			return ctx.Err()
		}
	}
	return nil
}
