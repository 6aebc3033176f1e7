package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/jobs"
	"relevo.dev/relevo/agent/lease"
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
	// failoverRetry is the pause between two attempts to move.
	failoverRetry = 30 * time.Second
	// stragglerWait is how much later than the others a host may return from an outage of many, as when it waits for DHCP.
	stragglerWait = 2 * time.Minute
	revokeLimit   = time.Minute
	// kubeletSlack is how much later than its agent a kubelet may have been heard. No host boots within it.
	kubeletSlack = 10 * time.Second
)

// setGuard starts or ends the guard of a worker, and has it look again after a change of the record.
func (t *Term) setGuard(a *worker, s *Stored) {
	switch {
	case s.Leased() && a.endGuard == nil:
		ctx, cancel := context.WithCancel(t.ctx)
		a.endGuard = cancel
		t.wg.Go(func() { t.API.WakeOnChange(ctx, "/api/v1/namespaces/"+t.names(a.name).Namespace+"/pods", a.look) })
		t.wg.Go(func() { t.guard(ctx, a) })
	case !s.Leased() && a.endGuard != nil:
		a.endGuard()
		a.endGuard = nil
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

// guarded is what a guard has found.
type guarded struct {
	host     string // that it is about; "" = it has not looked yet
	alive    bool
	obstacle error     // why the data would not move now
	since    time.Time // when an obstacle was first found
	heard    time.Time // the lease has ended, and the host was last heard then; zero = it has not
}

func (t *Term) guard(ctx context.Context, a *worker) {
	for ctx.Err() == nil {
		m := t.memoOf(a.name)
		r, found := &m.record, guarded{host: m.record.On.Host, alive: t.Alive(m.record.On.Host)}
		switch {
		case r.Revokes() || !r.Leased() || t.suspended.Load():
			wait.On(ctx, a.look)
			continue
		case found.alive:
			found.obstacle = t.cover(ctx, r, m.revision)
		default:
			found.heard, found.obstacle = t.judge(ctx, r, m)
		}
		pause := coverEvery
		if found.obstacle != nil {
			if found.since = time.Now(); m.guarded.obstacle != nil && m.guarded.alive == found.alive {
				found.since = m.guarded.since
			}
			pause = min(pause, t.retryPause(found))
		}
		if ctx.Err() != nil {
			return
		}
		t.remember(a, func(m *memo) { m.guarded = found })
		if !found.heard.IsZero() {
			t.Enqueue(a.name)
			wait.For(ctx, time.Second) // The worker has begun then.
			continue
		}
		if wait.For(ctx, time.Second/4) { // Pods change in bursts.
			wait.ForOr(ctx, pause, a.look)
		}
	}
}

// retryPause grows with the time for which there has been an obstacle, unless time alone ends that.
func (t *Term) retryPause(g guarded) time.Duration {
	switch {
	case errors.Is(g.obstacle, lease.ErrVolumeHeld):
		return time.Second / 2
	case g.alive:
		return time.Second + time.Since(g.since)/2
	}
	return time.Second/2 + time.Since(g.since)/20
}

// judge returns when the silent host of the data was last heard, if the data is to move now.
func (t *Term) judge(ctx context.Context, r *plan.Record, m memo) (heard time.Time, err error) {
	switch {
	case r.Copy == nil:
		return heard, errors.New("it has no copy")
	case !r.CanFailOver():
		return heard, errors.New("other work on it has not been finished")
	case !t.Alive(r.Copy.Place.Host):
		return heard, fmt.Errorf("%s, which has its copy, does not answer", r.Copy.Place.Host)
	case time.Since(m.attempted) < failoverRetry:
		return heard, errors.New("relevo has just tried it")
	}
	if err := t.Hosts.CheckLost(r.On.Host); err != nil {
		return heard, err
	}
	last, err := t.lapsed(ctx, r, false)
	if err != nil {
		return heard, err
	}
	if back := t.Hosts.LastReturn(); back.After(last) && t.Hosts.Now().Sub(back) < stragglerWait {
		return heard, errStraggler
	}
	if err := cmp.Or(t.checkAge(ctx, r, m, last), t.checkSecond(ctx, r, r.Copy.Place)); err != nil {
		return heard, err
	}
	return last, nil
}

var errStraggler = errors.New("other hosts have just returned, so it may follow")

// lapsed returns when the host of the data was last heard, if its lease has ended; with revoked, for good (V4).
func (t *Term) lapsed(ctx context.Context, r *plan.Record, revoked bool) (heard time.Time, err error) {
	q := lease.VolumeQuestion{Host: r.On.Host, Voters: t.Hosts.VoterNames(), Wait: r.Auto.Wait, Revoked: revoked, Witnesses: map[string]lease.VolumeWitness{}}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, voter := range q.Voters {
		if !t.Alive(voter) {
			continue
		}
		wg.Go(func() {
			var w lease.VolumeWitness
			if t.Hosts.Call(ctx, voter, PathLeaseWitness, LeaseQuestion{r.Name, r.On.Host}, &w) == nil {
				mu.Lock()
				defer mu.Unlock()
				q.Witnesses[voter] = w
			}
		})
	}
	wg.Wait()
	now := t.Hosts.Now()
	if _, err := q.Lapsed(); err != nil { // The pods cost several requests.
		return heard, err
	}
	pods, err := t.coveredPods(ctx, r)
	if err != nil {
		return heard, err
	}
	for _, p := range pods {
		q.Pods = append(q.Pods, p.sum())
	}
	silent, err := q.Lapsed()
	if err != nil {
		return heard, err
	}
	heard = now.Add(-silent).UTC()
	return heard, t.checkKubelet(ctx, r, heard)
}

// checkKubelet fails if the kubelet of a host has outlived its agent. The host may have booted then, and that kubelet
// may have started pods which no fence knows. It starts none before it has reached the API.
func (t *Term) checkKubelet(ctx context.Context, r *plan.Record, heard time.Time) error {
	l, err := t.API.NodeLease(ctx, r.On.Node)
	if err == nil && l.Written.After(heard.Add(kubeletSlack)) {
		err = fmt.Errorf("the kubelet of %s has run without its agent, and may have started pods that are not fenced", r.On.Host)
	}
	return err
}

// checkAge fails if the copy lacks more than the owner allows. Of data that does not change, a new master knows only
// when it was copied; the second host knows when that was last confirmed.
func (t *Term) checkAge(ctx context.Context, r *plan.Record, m memo, heard time.Time) error {
	equal := copied(r, m)
	if heard.Sub(equal) <= r.Auto.MaxLoss {
		return nil
	}
	var f steps.Facts
	if err := t.Hosts.Ask(ctx, r.Copy.Place.Host, steps.Look, steps.Args{Name: r.Name, Disk: r.Copy.Place.Disk, Revision: m.revision}, &f); err != nil {
		return fmt.Errorf("%s: %w", r.Copy.Place.Host, err)
	}
	if missing := heard.Sub(later(equal, f.Confirmed)); missing > r.Auto.MaxLoss {
		return fmt.Errorf("its copy lacks the last %s, and --max-loss allows %s", period(missing), period(r.Auto.MaxLoss))
	}
	return nil
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// period is coarse above two minutes: a text that changed each second would be news each second.
func period(d time.Duration) string {
	if d < 2*time.Minute {
		return fmt.Sprintf("%.0f s", d.Seconds())
	}
	return fmt.Sprintf("%.0f min", d.Minutes())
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
	nodes, err := t.API.NodeList(ctx)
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
	var found guarded
	t.remember(t.a, func(m *memo) { found, m.guarded.heard = m.guarded, time.Time{} })
	if found.heard.IsZero() || found.host != t.On.Host || t.Alive(t.On.Host) || !t.CanFailOver() {
		return false
	}
	t.remember(t.a, func(m *memo) { m.attempted = time.Now() })
	t.log.Warn("the lease of a lost host has ended: its volume moves", "volume", api.AppSubject(t.Name), "from", t.On.Host, "to", t.Copy.Place.Host)
	t.BeginFailover(found.heard, jobs.NewID())
	return true
}

// revoke returns when the voters have the record that revokes the lease, and the lease has ended.
func (t *Task) revoke(ctx context.Context) error {
	if offRevoke {
		return nil
	}
	return t.Until(ctx, revokeLimit, func(ctx context.Context) error {
		if t.Alive(t.On.Host) {
			return wait.Permanent(errBack(t.On.Host))
		}
		maps.DeleteFunc(t.a.witnesses, func(_ string, w witness) bool { return !w.failed.IsZero() })
		if err := t.publish(ctx); err != nil {
			return err
		}
		_, err := t.lapsed(ctx, &t.Record, true)
		if errors.Is(err, lease.ErrVolumeHeld) {
			return wait.Permanent(errBack(t.On.Host))
		}
		return err
	})
}

func errBack(host string) error { return fmt.Errorf("%s is back, so nothing is moved", host) }

// confirmLoss fails if the former host has returned during an automatic failover. It is asked before its pods are
// deleted, so that they can continue, and afterwards, when a kubelet that comes later starts none.
func (t *Task) confirmLoss(ctx context.Context) error {
	switch {
	case !t.Work.Automatic() || t.IsOff(&t.Record):
		return nil
	case t.Alive(t.On.Host):
		return errBack(t.On.Host)
	}
	return t.checkKubelet(ctx, &t.Record, t.Work.Heard)
}

// settle waits without a limit: a host that is silent again may still run its deleted pods.
func (t *Task) settle(ctx context.Context) error {
	if offSettle {
		return nil
	}
	for !t.IsOff(&t.Record) {
		pods, err := t.podUIDs(ctx)
		if err == nil && t.Alive(t.On.Host) {
			if err = t.Hosts.Ask(ctx, t.On.Host, steps.Release, steps.Args{Name: t.Name, Pods: pods}, nil); err == nil {
				return nil
			}
			t.remember(t.a, func(m *memo) { m.note = sanitize.Line(err.Error(), 500) })
		}
		if !wait.For(ctx, 2*time.Second) {
			return ctx.Err()
		}
	}
	return nil
}
