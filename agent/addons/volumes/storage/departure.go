package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// This file has the worker's part in the moves around a planned stop of the primary; see [plan.Cause]. A guard or
// [Controller.Evacuate] asks for one. The worker checks that the cause still holds, so a request needs no withdrawal.

const (
	// refusalPause is how long a drained workload that could not move is left alone.
	refusalPause = 20 * time.Second
	// homePatience is how long a host that takes pods again may be unfit for a workload that has left it.
	homePatience = 2 * time.Minute
	// bootPatience is how long a new master waits for a host that is overdue. All hosts may just have been switched on.
	bootPatience = 2 * time.Minute
	// lastCopyAttempts allow for the start of a shutdown, which kills the steps that are running.
	lastCopyAttempts = 3
)

// departure is a request that a workload leave its primary.
type departure struct {
	host  string
	cause plan.Cause // "" = there is no request
	id    string     // tells a new request from the repetition of one; with [plan.ForShutdown] the host's process tag
	begun bool

	refusal string // why the workload stays; "" = that is open
	failed  bool   // the refusal is the failure of its move
	retryAt time.Time
}

// isOpen reports whether the request is neither refused nor dropped.
func (d departure) isOpen() bool { return d.cause != "" && d.refusal == "" }

// requestDeparture passes a request to a record's worker, unless that has it already. It returns how far the request is.
func (c *Controller) requestDeparture(name string, request departure) departure {
	c.mu.Lock()
	w := c.workers[name]
	if w != nil {
		last := w.state.departure
		repeated := last.host == request.host && last.cause == request.cause && last.id == request.id
		if request.cause == plan.ForDrain { // It lasts for as long as the cordon, so it is tried again.
			repeated = last.host == request.host && (last.isOpen() || (last.cause == plan.ForDrain && time.Now().Before(last.retryAt)))
		}
		if repeated {
			c.mu.Unlock()
			return last
		}
		w.state.departure = request
	}
	c.mu.Unlock()
	c.Enqueue(name)
	return request
}

// noticeDrain asks for the departure of a workload that somebody has drained from its host, and reports
// whether it has.
func (c *Controller) noticeDrain(ctx context.Context, record *plan.Record) bool {
	if record.IsBusy() || !Usable(c.Hosts, record.Primary.Host) {
		return false
	}
	// The worker confirms this without the view. After an error the guard's next check asks again.
	drained, _ := c.isDrained(kube.WithView(ctx), record)
	if drained {
		c.requestDeparture(record.Name, departure{host: record.Primary.Host, cause: plan.ForDrain})
	}
	return drained
}

// isDrained reports whether the primary has a cordon that is not relevo's, and all the workload's pods are ending or
// wait for a Node. Jobs do not count: a CronJob starts its pods beside a service that runs on.
func (c *Controller) isDrained(ctx context.Context, record *plan.Record) (bool, error) {
	node, err := c.primaryNode(ctx, record)
	if err != nil || !node.Cordoned || node.InMaintenance {
		return false, err
	}
	pods, err := c.workloadOf(record.Name).Pods(ctx, record)
	pods = slices.DeleteFunc(pods, isJobPod)
	return err == nil && len(pods) > 0 && (!slices.ContainsFunc(pods, isPlaced) || offDrainCheck), err
}

// isPlaced reports whether a pod has a Node, and is meant to stay there.
func isPlaced(pod kube.Pod) bool {
	return pod.Spec.NodeName != "" && pod.Metadata.DeletionTimestamp == ""
}

// processOf returns the tag that tells a host's present or last agent from its others.
func processOf(hosts Hosts, host string) string {
	member, _ := hosts.Member(host)
	return member.Tags[cluster.TagProcess]
}

// isStopping reports whether a host's agent has announced that it ends, or that the host reboots.
func isStopping(hosts Hosts, host string) bool {
	member, _ := hosts.Member(host)
	absence := cluster.GossipedAbsence(member.Tags)
	return absence.OutlastsRestart() && (absence.Begun || hosts.Now().Before(absence.Until))
}

// followPlannedStop begins or ends a departure if that is due, and reports whether it has changed the record.
func (t *Task) followPlannedStop(ctx context.Context) (bool, error) {
	record := t.Record
	if record.Work.YieldsToPrimary() && t.primaryIsBack() {
		record.Begin(t.workload, api.VerbAppStart, plan.Place{}, nil, jobs.NewID())
		return true, nil
	}
	if record.IsBusy() {
		return false, nil
	}
	if changed, err := t.leaveStoppingHost(ctx); changed || err != nil {
		return changed, err
	}
	return t.returnHome(ctx), nil
}

// leaveStoppingHost acts on an open request for a departure, and reports whether it has changed the record.
func (t *Task) leaveStoppingHost(ctx context.Context) (bool, error) {
	record := t.Record
	request := t.controller.stateOf(record.Name).departure
	if !request.isOpen() {
		return false, nil
	}
	outcome := request
	defer t.updateState(func(state *workerState) {
		if state.departure == request { // Otherwise a newer one has come.
			state.departure = outcome
		}
	})
	if request.begun && record.Failed != nil && request.host == record.Primary.Host {
		outcome.refusal = record.Failed.Why
		outcome.failed = true
		outcome.retryAt = time.Now().Add(RetryAfter)
		return false, nil
	}
	cause, err := t.confirmCause(ctx, request)
	if err == nil && cause == "" {
		outcome = departure{}
		return false, nil
	}
	if err == nil {
		err = t.controller.checkDeparture(ctx, record, record.CopyTarget, cause)
	}
	if obstacle, blocked := errors.AsType[obstacleError](err); blocked {
		t.controller.log.Warn("a volume stays on a host that stops", "volume", api.AppSubject(record.Name), "node", request.host, "why", obstacle.Why)
		outcome.refusal = obstacle.Why
		outcome.retryAt = time.Now().Add(refusalPause)
		return false, nil
	}
	if err != nil {
		return false, err
	}
	t.controller.log.Info("a volume leaves a host that stops",
		"volume", api.AppSubject(record.Name), "from", request.host, "to", record.CopyTarget.Host, "cause", string(cause))
	outcome.begun = true
	if cause == plan.ForShutdown {
		record.Park(t.workload, plan.Shutdown{Agent: request.id, At: t.Hosts.Now().UTC()}, jobs.NewID())
	} else {
		record.BeginDeparture(t.workload, cause, jobs.NewID())
	}
	return true, nil
}

// confirmCause returns the cause with which a requested departure begins, or "" if the request is out of date.
func (t *Task) confirmCause(ctx context.Context, request departure) (plan.Cause, error) {
	record := t.Record
	if request.host != record.Primary.Host || !Usable(t.Hosts, request.host) {
		return "", nil
	}
	node, err := t.controller.primaryNode(ctx, record)
	holds := node.Cordoned
	switch request.cause {
	case plan.ForDrain:
		holds, err = t.controller.isDrained(ctx, record)
	case plan.ForShutdown:
		holds = processOf(t.Hosts, request.host) == request.id
	}
	switch {
	case err != nil || !holds:
		return "", err
	case request.cause == plan.ForShutdown && node.Cordoned: // A new pod could not start there after the boot.
		return plan.ForDrain, nil
	}
	return request.cause, nil
}

// checkDeparture returns an [obstacleError] if a workload cannot move to a place without harm, and any other error if
// that is not known.
func (c *Controller) checkDeparture(ctx context.Context, record *plan.Record, to plan.Place, cause plan.Cause) error {
	switch {
	case c.Hosts.Paused():
		return obstacleError{Why: "the cluster is paused"}
	case !record.CanMove():
		return obstacleError{Why: "other work on it has not been finished"}
	case to.Host == "":
		return obstacleError{Why: "it has no second host"}
	case !Usable(c.Hosts, to.Host) || isStopping(c.Hosts, to.Host):
		return obstacleError{Why: plan.WhyCopyHostIdle(to.Host)}
	}
	if err := c.checkOrderedRecovery(ctx, record, to); err != nil && !offTargetCheck {
		return err
	}
	host, err := c.schedulerView(ctx, record, to)
	if err != nil {
		return err
	}
	if host.Unavailable != "" {
		return obstacleError{Why: cannotStart(to, host.Unavailable)}
	}
	if err := c.checkPodsMayEnd(ctx, record, cause); err != nil {
		return err
	}
	args := steps.Args{Name: record.Name, Disk: to.Disk, Eviction: c.evictionThresholds(ctx, to.Node)}
	err = c.Hosts.Ask(ctx, to.Host, steps.Look, args, &host.Facts)
	switch {
	case err != nil:
		return obstacleError{Why: to.Host + ": " + err.Error()}
	case host.DiskProblem != "":
		return obstacleError{Why: to.Host + ": " + host.DiskProblem}
	case !host.Staged && host.Room < host.RoomToStart(record.Need().Size):
		return obstacleError{Why: to.Host + " has no room for the data beside its copies"}
	}
	return nil
}

// checkPodsMayEnd returns an [obstacleError] for a pod that nothing would create again, or that a disruption budget
// holds. A shutdown ends the pods whatever their budget says.
func (c *Controller) checkPodsMayEnd(ctx context.Context, record *plan.Record, cause plan.Cause) error {
	pods, err := c.workloadOf(record.Name).Pods(ctx, record)
	if err != nil {
		return err
	}
	for _, pod := range pods {
		switch {
		case !isPlaced(pod):
		case len(pod.Metadata.OwnerReferences) == 0:
			return obstacleError{Why: "nothing would create its pod " + pod.Metadata.Name + " again"}
		case (cause == plan.ForMaintenance || cause == plan.ForReturn) && !offBudget:
			if err := c.Kube.CheckEviction(ctx, c.namesOf(record.Name).Namespace, pod.Metadata.Name); err != nil {
				return obstacleError{Why: "its pod " + pod.Metadata.Name + " may not be evicted: " + err.Error()}
			}
		}
	}
	return nil
}

// copyBeforeStop is the step CopyData of a departure. It fails at once without the primary, so that a failover can follow.
func (t *Task) copyBeforeStop(ctx context.Context) error {
	work := t.Record.Work
	hurried := work.Cause == plan.ForDrain || work.Cause == plan.ForShutdown
	for attempt := 1; ; attempt++ {
		if !t.Hosts.Alive(t.Record.Primary.Host) && offLastCopy {
			return nil
		}
		if !t.Hosts.Alive(t.Record.Primary.Host) {
			return fmt.Errorf("%s %w", t.Record.Primary.Host, errNoAnswer)
		}
		err := t.copyTo(ctx, work.Target)
		if err == nil || !hurried || attempt == lastCopyAttempts || steps.CodeOf(err) == steps.CodeOutdated || !wait.For(ctx, time.Second) {
			return err
		}
	}
}

// primaryIsBack reports whether a primary that was shut down has another agent than the one that has stopped.
func (t *Task) primaryIsBack() bool {
	primary := t.Record.Primary.Host
	return t.Hosts.Alive(primary) && processOf(t.Hosts, primary) != t.Record.Work.Shutdown.Agent
}

// untilOverdue returns how long a parked record goes on waiting, or 0 if it may move now. Its pods are deleted and no
// Node has its label, so none can have started since the last copy, whatever the primary does.
func (t *Task) untilOverdue(ctx context.Context) time.Duration {
	record := t.Record
	t.worker.parkedSince = cmp.Or(t.worker.parkedSince, time.Now())
	left := max(record.OverdueAt().Sub(t.Hosts.Now()), bootPatience-time.Since(t.worker.parkedSince))
	if left > 0 {
		return left
	}
	unparked := *record
	unparked.Work = nil
	if err := t.controller.checkDeparture(ctx, &unparked, record.Work.Target, plan.ForShutdown); err != nil {
		t.updateState(func(state *workerState) {
			state.departure = departure{host: record.Primary.Host, refusal: err.Error()}
		})
		return waitingPoll
	}
	return 0
}

// wakeReturners wakes the workers of the records whose Home takes pods again. It asks Kubernetes only while one answers.
func (c *Controller) wakeReturners(records []plan.Record) {
	records = slices.DeleteFunc(slices.Clone(records), func(r plan.Record) bool {
		return r.Home.Host == "" || r.IsBusy() || !Usable(c.Hosts, r.Home.Host) || c.Hosts.Paused()
	})
	if len(records) == 0 {
		return
	}
	nodes, _ := c.Kube.NodeList(kube.WithView(c.ctx)) // After an error the next poll asks again.
	for _, record := range records {
		if c.takesPods(nodes, record.Home) {
			c.Wake(record.Name)
		}
	}
}

// takesPods reports whether a host and its Node are in service, and are not about to stop.
func (c *Controller) takesPods(nodes []kube.Node, place plan.Place) bool {
	node, found := NodeNamed(nodes, place.Node)
	open := found && !node.Cordoned && node.Closed == "" && node.NotReady == ""
	return open && Usable(c.Hosts, place.Host) && !isStopping(c.Hosts, place.Host)
}

// returnHome begins the move back to the host that a workload has left for a planned stop, or gives that up. It reports
// whether it has changed the record.
func (t *Task) returnHome(ctx context.Context) bool {
	record := t.Record
	home := record.Home
	if home.Host == "" {
		return false
	}
	if t.Hosts.WasRemoved(home.Host) || !record.ShouldRun() {
		record.Home = plan.Place{}
		return true
	}
	nodes, _ := t.Kube.NodeList(ctx) // After an error wakeReturners tries again.
	if !t.controller.takesPods(nodes, home) || !Usable(t.Hosts, record.Primary.Host) || t.Hosts.Paused() {
		t.worker.homeOpenSince = time.Time{}
		return false
	}
	t.worker.homeOpenSince = cmp.Or(t.worker.homeOpenSince, time.Now())
	switch err := t.controller.checkDeparture(ctx, record, home, plan.ForReturn); {
	case err == nil:
		t.controller.log.Info("a volume returns after a planned stop", "volume", api.AppSubject(record.Name), "from", record.Primary.Host, "to", home.Host)
		record.BeginDeparture(t.workload, plan.ForReturn, jobs.NewID())
	case time.Since(t.worker.homeOpenSince) > homePatience && ctx.Err() == nil:
		t.Warn("it has not returned to " + home.Host + ": " + err.Error())
		record.Home = plan.Place{}
	default:
		return false
	}
	t.worker.homeOpenSince = time.Time{}
	return true
}
