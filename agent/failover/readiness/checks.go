package readiness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/sanitize"
)

// A standby checks from time to time, and when an operator asks, that its replica is right and that a promotion
// would work. It runs one check at a time, and ends it at once when it is to become the master.

// CheckKind names a kind of check.
type CheckKind string

const (
	checkVerify   CheckKind = "verify"   // compares the replica with the master's datastore
	checkRehearse CheckKind = "rehearse" // tries a promotion in a sandbox
)

// CheckRequest asks a standby to begin a check, or, with an ID, for the result of that check.
type CheckRequest struct {
	Kind CheckKind `json:"kind"`
	Keep bool      `json:"keep,omitempty"` // do not copy a wrong replica again
	By   string    `json:"by,omitempty"`   // the person or program that asks
	ID   uint64    `json:"id,omitempty"`
}

// CheckReply holds the ID of a check, and the results once it is over.
type CheckReply struct {
	ID   uint64 `json:"id"`
	Over bool   `json:"over,omitempty"`
	// Blocker says what keeps the host from taking over, even if the check has passed; "" = nothing is known.
	Blocker string `json:"blocker,omitempty"`
	Results
}

// Results holds the last result of each kind. It is kept in <data_dir>/checks.json.
type Results struct {
	Verified  *api.Verification `json:"verified,omitempty"`
	Rehearsed *api.Rehearsal    `json:"rehearsed,omitempty"`
}

// SetNode marks the results as those of node, which sent them, and shortens texts and lists that are too long.
func (r *Results) SetNode(node string) {
	sanitize.All(r, sanitize.MaxItems)
	if r.Verified != nil {
		r.Verified.Node = node
	}
	if r.Rehearsed != nil {
		r.Rehearsed.Node = node
	}
}

// checkState tracks the checks of this host. IDs count up from the agent's start time, so they reveal a request for
// a check that an earlier agent began.
type checkState struct {
	mu        sync.Mutex
	last      Results
	firstID   uint64 // this agent's first check has firstID+1
	lastID    uint64 // of the newest check
	running   bool   // the newest check is not over
	abortedID uint64 // the ID of the last check that ended without a result
	// preempt is closed to cancel the newest check. It is nil if an operator began that check, which cannot be preempted.
	preempt chan struct{}
	jobs    chan checkJob // nil = this host keeps no replica
}

// checkJob is a check that waits for runChecks, or is under way.
type checkJob struct {
	CheckRequest
	id        uint64
	preempted chan struct{}
}

// HandleCheck begins a check if the request has no ID. Otherwise it returns whether that check is over, and the results.
func (c *Checker) HandleCheck(_ context.Context, _ string, in CheckRequest) (CheckReply, error) {
	if in.ID == 0 {
		return c.beginCheck(in, true)
	}
	reply, err := c.checkProgress(in)
	if reply.Over {
		_, obstacles := c.Obstacles()
		if i := slices.IndexFunc(obstacles, func(o controlplane.Obstacle) bool { return o.Blocks }); i >= 0 {
			reply.Blocker = DescribeObstacle(obstacles[i])
		}
	}
	return reply, err
}

// checkProgress returns whether the check with the request's ID is over, and if so the results.
func (c *Checker) checkProgress(in CheckRequest) (CheckReply, error) {
	state := &c.checks
	state.mu.Lock()
	defer state.mu.Unlock()
	switch {
	case state.jobs == nil:
		return CheckReply{}, host.ErrNoCopy
	case in.ID <= state.firstID || in.ID > state.lastID:
		return CheckReply{}, errors.New("the check was cut off: the agent was restarted")
	case in.ID == state.abortedID: // the last results are those of an earlier check
		return CheckReply{}, errors.New("the check was cut off by a shutdown or a promotion: try again when the host is a standby")
	}
	reply := CheckReply{ID: in.ID, Over: in.ID < state.lastID || !state.running}
	if reply.Over {
		reply.Results = state.last
	}
	return reply, nil
}

// beginCheck queues a check and returns its ID. An operator's check cancels a scheduled check that is under way. In all
// other cases it is an error if a check is under way.
func (c *Checker) beginCheck(in CheckRequest, byOperator bool) (CheckReply, error) {
	state := &c.checks
	state.mu.Lock()
	defer state.mu.Unlock()
	switch {
	case state.jobs == nil:
		return CheckReply{}, host.ErrNoCopy
	case state.running && (!byOperator || state.preempt == nil):
		return CheckReply{}, errors.New("a check is under way already: try again when it is over")
	case in.Kind != checkVerify && in.Kind != checkRehearse:
		return CheckReply{}, fmt.Errorf("this agent does not know the check %q: it may be older than the one that asks", in.Kind)
	case state.running:
		close(state.preempt)
		select {
		case <-state.jobs: // the preempted check was still queued
		default:
		}
	}
	state.preempt = nil
	if !byOperator {
		state.preempt = make(chan struct{})
	}
	state.lastID++
	state.running = true
	state.jobs <- checkJob{in, state.lastID, state.preempt} // never waits: the channel has room for the only check
	return CheckReply{ID: state.lastID}, nil
}

func (s *checkState) results() Results {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last
}

// finish marks a check as over. If the results are still those from before it, the check counts as aborted.
func (s *checkState) finish(id uint64, before Results) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = id != s.lastID
	if s.last == before {
		s.abortedID = id
	}
}

// runChecks carries out checks until ctx ends.
func (c *Checker) runChecks(ctx context.Context) error {
	if c.host.Copy == nil {
		return nil
	}
	state := &c.checks
	state.mu.Lock()
	state.jobs = make(chan checkJob, 1)
	state.firstID = uint64(c.cluster.Started.UnixNano())
	state.lastID = state.firstID
	state.last = c.readResults()
	state.mu.Unlock()
	if r := c.host.Rehearser; r != nil {
		if err := r.Clean(ctx); err != nil {
			c.log.Warn("what an interrupted rehearsal left behind is still there", "err", err)
		}
	}
	ticker := time.NewTicker(time.Minute)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case job := <-state.jobs:
			before := state.results()
			c.runCheck(ctx, job)
			state.finish(job.id, before)
		case <-ticker.C:
			c.beginDueCheck()
		}
	}
}

// runCheck carries out one check. It cancels the check when that is preempted, or this host stops being a standby.
func (c *Checker) runCheck(ctx context.Context, job checkJob) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan struct{})
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(done)
	wg.Go(func() {
		if cause := c.awaitInterruption(job, done); cause != nil {
			cancel(cause)
		}
	})
	switch {
	case job.Kind == checkVerify:
		c.verify(ctx, job.CheckRequest)
	case c.host.Rehearser == nil:
		c.storeResult(func(r *Results) {
			r.Rehearsed = &api.Rehearsal{Node: c.node, At: time.Now().UTC(), Error: "this host cannot rehearse"}
		})
	default:
		c.rehearse(ctx, job.CheckRequest)
	}
}

// awaitInterruption waits until job has to end early, and returns why. It returns nil when done is closed first.
func (c *Checker) awaitInterruption(job checkJob, done <-chan struct{}) error {
	ticker := time.NewTicker(200 * time.Millisecond)
	defer ticker.Stop()
	for c.cluster.Phase() == lease.Standby {
		select {
		case <-done:
			return nil
		case <-job.preempted:
			return errors.New("a person has asked for another check")
		case <-ticker.C:
		}
	}
	return fmt.Errorf("this host is %s", c.cluster.Phase())
}

// storeResult applies update to the last results, and writes them to the disk.
func (c *Checker) storeResult(update func(*Results)) {
	state := &c.checks
	state.mu.Lock()
	update(&state.last)
	b, err := json.Marshal(state.last)
	state.mu.Unlock()
	if err == nil {
		err = durable.Replace(c.cluster.Config.ChecksPath(), b, 0o600)
	}
	if err != nil {
		c.log.Warn("the result of the check is not kept over a restart", "err", err)
	}
}

// readResults returns the results that an earlier process stored; none if they cannot be read.
func (c *Checker) readResults() (r Results) {
	b, err := os.ReadFile(c.cluster.Config.ChecksPath())
	if err == nil {
		err = json.Unmarshal(b, &r)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.log.Warn("the results of earlier checks cannot be read", "err", err)
		return Results{}
	}
	return r
}

// AddChecks adds the last results of verification and rehearsal to the status of this standby.
func (c *Checker) AddChecks(standby *api.Standby) {
	if c.host != nil && !c.HasNewest() && !c.rehearsalFailed() {
		standby.NotRehearsed, _ = c.rehearsalStatus(time.Now())
	}
	s := &c.checks
	s.mu.Lock()
	defer s.mu.Unlock()
	standby.Verified = s.last.Verified
	standby.Rehearsed = s.last.Rehearsed
}

// Metrics adds the last results to the metrics. A check that was never done has none.
func (c *Checker) Metrics(set *api.Set) {
	if c.host == nil {
		return
	}
	s := &c.checks
	s.mu.Lock()
	defer s.mu.Unlock()
	if v := s.last.Verified; v != nil {
		set.Bool("relevo_replica_verified", v.Equal)
		set.Add("relevo_replica_verified_timestamp_seconds", float64(v.At.Unix()))
	}
	if r := s.last.Rehearsed; r != nil && (r.OK || r.Failed()) {
		set.Bool("relevo_rehearsal_ok", r.OK)
		set.Add("relevo_rehearsal_timestamp_seconds", float64(r.At.Unix()))
		if r.OK {
			set.Add("relevo_rehearsal_ready_seconds", r.ReadySeconds)
		}
	}
}
