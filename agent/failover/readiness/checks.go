package readiness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/sanitize"
)

// A standby checks from time to time, and when a person asks, that its copy is right and that a promotion
// would work. It runs one check at a time, and ends it at once when it is to become the master.

// CheckKind names a kind of check.
type CheckKind string

const (
	checkVerify   CheckKind = "verify"   // compares the copy with the master's datastore
	checkRehearse CheckKind = "rehearse" // tries a promotion in a sandbox
)

// CheckRequest asks a standby to begin a check, or, with an ID, for the result of that check.
type CheckRequest struct {
	Kind CheckKind `json:"kind"`
	Keep bool      `json:"keep,omitempty"` // keep a copy that is wrong
	By   string    `json:"by,omitempty"`   // the person or program that asks
	ID   uint64    `json:"id,omitempty"`
}

// CheckReply holds the ID of a check, and the results once it is over.
type CheckReply struct {
	ID   uint64 `json:"id"`
	Over bool   `json:"over,omitempty"`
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

// checks holds the checks of this host. The IDs of an agent are greater than those of the agent before it.
type checks struct {
	mu      sync.Mutex
	last    Results
	firstID uint64 // the agent's first check has the next one
	lastID  uint64 // of the newest check
	running bool   // the newest check is not over
	cutOff  uint64 // the ID of the last check that ended without a result
	// callOff ends the newest check if the schedule began it; nil = a person did.
	callOff chan struct{}
	jobs    chan checkJob // nil: this host keeps no copy
}

type checkJob struct {
	CheckRequest
	id        uint64
	calledOff chan struct{}
}

// HandleCheck begins a check, or tells how far one is.
func (c *Checker) HandleCheck(_ context.Context, _ string, in CheckRequest) (CheckReply, error) {
	if in.ID == 0 {
		return c.begin(in, true)
	}
	s := &c.checks
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.jobs == nil:
		return CheckReply{}, host.ErrNoCopy
	case in.ID <= s.firstID || in.ID > s.lastID:
		return CheckReply{}, errors.New("the check was cut off: the agent was restarted")
	case in.ID == s.cutOff: // the last results are those of an earlier check
		return CheckReply{}, errors.New("the check was cut off by a shutdown or a promotion: try again when the host is a standby")
	}
	r := CheckReply{ID: in.ID, Over: in.ID < s.lastID || !s.running}
	if r.Over {
		r.Results = s.last
	}
	return r, nil
}

// begin begins a check. One that a person asks for ends one of the schedule, which then comes again.
func (c *Checker) begin(in CheckRequest, person bool) (CheckReply, error) {
	s := &c.checks
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.jobs == nil:
		return CheckReply{}, host.ErrNoCopy
	case s.running && (!person || s.callOff == nil):
		return CheckReply{}, errors.New("a check is under way already: try again when it is over")
	case in.Kind != checkVerify && in.Kind != checkRehearse:
		return CheckReply{}, fmt.Errorf("this agent does not know the check %q: it may be older than the one that asks", in.Kind)
	case s.running:
		close(s.callOff)
		select {
		case <-s.jobs: // it had not begun
		default:
		}
	}
	if s.callOff = nil; !person {
		s.callOff = make(chan struct{})
	}
	s.lastID++
	s.running = true
	s.jobs <- checkJob{in, s.lastID, s.callOff} // never waits: the channel has room for the only check
	return CheckReply{ID: s.lastID}, nil
}

func (s *checks) results() Results {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last
}

// finish ends a check. before has the results from before it.
func (s *checks) finish(id uint64, before Results) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = id != s.lastID
	if s.last == before {
		s.cutOff = id
	}
}

// runChecks carries out checks until ctx ends.
func (c *Checker) runChecks(ctx context.Context) error {
	if c.host.Copy == nil {
		return nil
	}
	s := &c.checks
	s.mu.Lock()
	s.jobs = make(chan checkJob, 1)
	s.firstID = uint64(c.cluster.Started.UnixNano())
	s.lastID = s.firstID
	s.last = c.readResults()
	s.mu.Unlock()
	if r := c.host.Rehearser; r != nil {
		if err := r.Clean(ctx); err != nil {
			c.log.Warn("what an interrupted rehearsal left behind is still there", "err", err)
		}
	}
	t := time.NewTicker(time.Minute)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case j := <-s.jobs:
			before := s.results()
			c.check(ctx, j)
			s.finish(j.id, before)
		case <-t.C:
			c.beginDue()
		}
	}
}

// check carries out one check, and ends it when this host stops being a standby.
func (c *Checker) check(ctx context.Context, j checkJob) {
	in := j.CheckRequest
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan struct{})
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(done)
	wg.Go(func() {
		t := time.NewTicker(200 * time.Millisecond)
		defer t.Stop()
		for c.cluster.Phase() == lease.Standby {
			select {
			case <-done:
				return
			case <-j.calledOff:
				cancel(errors.New("a person has asked for another check"))
				return
			case <-t.C:
			}
		}
		cancel(fmt.Errorf("this host is %s", c.cluster.Phase()))
	})
	switch {
	case in.Kind == checkVerify:
		c.verify(ctx, in)
	case c.host.Rehearser == nil:
		c.keepResult(func(r *Results) {
			r.Rehearsed = &api.Rehearsal{Node: c.node, At: time.Now().UTC(), Error: "this host cannot rehearse"}
		})
	default:
		c.rehearse(ctx, in)
	}
}

// keepResult changes the last results, also those on disk.
func (c *Checker) keepResult(set func(*Results)) {
	s := &c.checks
	s.mu.Lock()
	set(&s.last)
	b, err := json.Marshal(s.last)
	s.mu.Unlock()
	if err == nil {
		err = durable.Replace(c.cluster.Config.ChecksPath(), b, 0o600)
	}
	if err != nil {
		c.log.Warn("the result of the check is not kept over a restart", "err", err)
	}
}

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

// AddChecks adds the last results to what this standby tells people.
func (c *Checker) AddChecks(st *api.Standby) {
	if c.host != nil && !c.HasNewest() && !c.rehearsalFailed() {
		st.NotRehearsed, _ = c.unrehearsed(time.Now())
	}
	s := &c.checks
	s.mu.Lock()
	defer s.mu.Unlock()
	st.Verified, st.Rehearsed = s.last.Verified, s.last.Rehearsed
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
