package storage

import (
	"context"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

const (
	// copyWidth copies begin at a time, and stepWidth root steps; see [turns].
	copyWidth = 2
	stepWidth = 4
	// maxScheduled copies run at once, however slow the disks are. maxLarge of them may be large, and in no hurry.
	maxScheduled = 6
	maxLarge     = 2
	// largeData is the size from which copies without automatic failover wait for each other.
	largeData = 64 << 20
)

// copyReport is what the master has measured of a workload's copies.
type copyReport struct {
	plan.Pace
	traced    bool // the primary traces its writes
	verifyErr error
}

// awaitCopyTurn waits until a record's copy or upkeep may begin, and returns false if ctx ends first. What a person or
// a service waits for does not wait for the end of a long copy.
func (c *Controller) awaitCopyTurn(ctx context.Context, record *plan.Record) (release func(), ok bool) {
	var queues []chan struct{}
	scheduled := !record.CopiesForWork()
	sizeUnknown := !scheduled && record.Work.Verb == api.VerbVolumeProtect && record.Copy == nil
	if sizeUnknown || (scheduled && !record.StandsBy() && record.Need().Size > largeData) {
		queues = append(queues, c.largeCopySlots)
	}
	if scheduled {
		queues = append(queues, c.copySlots)
	}
	var held []func()
	release = func() {
		for _, free := range held {
			free()
		}
	}
	for _, slots := range queues {
		free, ok := acquire(ctx, slots)
		if !ok {
			release()
			return nil, false
		}
		held = append(held, free)
	}
	urgent := !scheduled && c.isUrgent(record)
	limit := shortTurn
	if urgent { // Nothing else bounds them.
		limit = longTurn
	}
	held = append(held, c.copyTurns.take(ctx, urgent, limit))
	return release, true
}

// acquire takes a slot of a semaphore, unless ctx ends first. Only the first call of release has an effect.
func acquire(ctx context.Context, slots chan struct{}) (release func(), ok bool) {
	select {
	case slots <- struct{}{}:
		return sync.OnceFunc(func() { <-slots }), true
	case <-ctx.Done():
		return nil, false
	}
}

// notePace measures a copy that has just succeeded. For a host that stands by it schedules the next one from its start.
func (t *Task) notePace(began time.Time, fullRead bool) {
	t.updateState(func(state *workerState) {
		if t.Record.CopiesForWork() { // It was out of turn, and the interval may be another now.
			state.copies.Pace = plan.Pace{}
		}
		state.copies.Pace = state.copies.Pace.After(began, time.Since(began), fullRead)
		if t.Record.StandsBy() {
			t.worker.nextCopyAt = began.Add(max(t.Record.Interval(), state.copies.Shortest))
		}
	})
}

// describeCopies adds to a workload's status what its copies cost.
func describeCopies(app *api.App, record *plan.Record, report copyReport) {
	app.CopyDuration = report.Took.Round(time.Millisecond).Seconds()
	app.CopyFullRead = record.Copy.FullRead
	if report.verifyErr != nil {
		app.Warnings = append(slices.Clip(app.Warnings), "its copy could not be verified: "+report.verifyErr.Error())
	}
}

// collectTraces has the hosts that trace writes empty their kernels' buffers, which would not last for an hour.
func (c *Controller) collectTraces() {
	hosts := map[string]bool{}
	c.mu.Lock()
	for _, w := range c.workers {
		record := &w.state.record
		if record.WantsTrace() && (w.state.copies.traced || (record.Copy != nil && record.Copy.Traced)) {
			hosts[record.Primary.Host] = true
		}
	}
	c.mu.Unlock()
	for host := range hosts {
		if Usable(c.Hosts, host) {
			c.wg.Go(func() { askAll(c.ctx, c.Hosts, []string{host}, steps.Collect, steps.Args{}) })
		}
	}
}
