package mastership

import (
	"context"
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/health"
)

// trouble is something wrong with this master. The arbiter learns of it with each renewal.
type trouble struct {
	why    string
	since  lease.Time
	urgent bool // this host should step down at once, and not after the grace for its API
	manual bool // an operator has stopped or restarted the control plane
}

// currentTrouble returns what is wrong with this master; nil = nothing. It reads a disk failure directly, because
// watchMaster may be blocked on that disk.
func (s *Supervisor) currentTrouble() *trouble {
	if failure := s.cluster.DiskFailure(); failure != nil && s.cluster.Phase() != lease.Standby {
		return &trouble{why: failure.String(), since: failure.Since, urgent: true}
	}
	return s.trouble.Load()
}

// masterTrouble returns what is wrong with this master ("" = nothing), how long that has lasted, and how long the
// arbiter should tolerate it.
func (s *Supervisor) masterTrouble() (why string, lasts, grace time.Duration) {
	grace = s.cluster.Config.Candidate.ControlPlane.API.Grace
	if t := s.currentTrouble(); t != nil {
		why = sanitize.Text(t.why, maxReasonBytes)
		lasts = s.cluster.Clock() - t.since
		switch {
		case t.urgent:
			grace = min(grace, time.Nanosecond) // at once; but a configured 0 means "never step down", and is kept
		case t.manual && grace > 0:
			grace = s.manualStopGrace()
		}
	}
	return why, lasts, grace
}

// manualStopGrace returns how long an operator may work on the control plane before a standby takes over.
func (s *Supervisor) manualStopGrace() time.Duration {
	api := s.cluster.Config.Candidate.ControlPlane.API
	return max(10*time.Minute, api.Grace, api.StartTimeout)
}

// UnfitReason returns why this master should step down at once, or "".
func (s *Supervisor) UnfitReason() string {
	if t := s.currentTrouble(); t != nil && t.urgent {
		return t.why
	}
	return ""
}

// APIState is the result of the last check of this master's API.
type APIState struct {
	Why   string // "" = the API works
	Fault api.APIFault
}

// apiStateOf converts the result of a check of the API into an APIState.
func apiStateOf(err error) *APIState {
	switch {
	case err == nil:
		return &APIState{}
	case errors.Is(err, takeover.ErrUnchecked):
		return &APIState{err.Error(), api.APIFault{Code: api.APIUnchecked}}
	}
	return &APIState{err.Error(), api.APIFault{Code: api.APIFailing}}
}

// APIState returns the result of the last check of this master's API; nil = it was not checked.
func (s *Supervisor) APIState() *APIState { return s.apiState.Load() }

const watchInterval = 5 * time.Second

// masterWatch is what watchMaster keeps from one round to the next.
type masterWatch struct {
	api           apiCheck
	gone          goneCheck
	activity      datastoreActivity
	space         diskSpace
	announcements announceSchedule
	tookOver      lease.Time // when this host took over from another master; 0 = not seen by this agent
}

// watchMaster checks the API, the disk and the virtual IP while this host is the master. systemd
// restarts what fails. If that does not help, the arbiter decides whether this host steps down.
func (s *Supervisor) watchMaster(ctx context.Context) error {
	ticker := time.NewTicker(watchInterval)
	defer ticker.Stop()
	spaceTicker := time.NewTicker(spaceInterval)
	defer spaceTicker.Stop()
	watch := &masterWatch{api: apiCheck{supervisor: s}}
	defer watch.api.abort()
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-spaceTicker.C:
			s.checkSpace(ctx, &watch.space)
			s.checkRewind(ctx)
		case <-ticker.C:
			if phase := s.cluster.Phase(); phase == lease.Master {
				s.checkMaster(ctx, watch)
			} else {
				s.resetWatch(watch, phase)
			}
		}
	}
	return nil
}

// resetWatch forgets what was found while this host was the master.
func (s *Supervisor) resetWatch(watch *masterWatch, phase lease.Phase) {
	watch.api.abort()
	watch.activity.readAt = 0
	watch.tookOver = 0
	watch.space = diskSpace{}
	watch.announcements = announceSchedule{}
	s.trouble.Store(nil)
	s.gone.Store(nil)
	if phase != lease.Promoting { // during a promotion the API's state explains why that takes long
		s.apiState.Store(nil)
	}
}

// checkMaster runs one round of the checks of this master, and records the result for the next renewal.
func (s *Supervisor) checkMaster(ctx context.Context, watch *masterWatch) {
	gone := s.checkDatastoreGone(ctx, &watch.gone)
	if gone != nil { // ask before any slow check: without replication the standbys stay ready only for max_lag
		s.requestStepDown(gone.What, s.cluster.Clock())
	}
	s.maintainAddress(ctx, &watch.announcements)
	s.unmarkReturned(ctx)
	checkedAt := s.cluster.Clock()
	apiErr := watch.api.poll(ctx)
	if ctx.Err() != nil {
		return
	}
	if gone == nil {
		gone = s.checkUnitGone(ctx, &watch.gone, apiErr)
	}
	s.gone.Store(gone)
	s.checkDatastoreActivity(ctx, &watch.activity)
	if watch.tookOver == 0 && s.steps.Load() != nil && s.succession(s.cluster.Term.Load()).Previous != "" {
		watch.tookOver = s.cluster.Clock()
	}
	s.recordHealth(ctx, apiErr, s.reasonToLeave(watch.tookOver, watch.space.stepDownReason), checkedAt)
}

// failoverWouldNotHelp reports whether the API could not be checked, or would fail on a standby in the same way.
func failoverWouldNotHelp(apiErr error) bool {
	return errors.Is(apiErr, takeover.ErrUnchecked) || errors.Is(apiErr, host.ErrSameOnStandby)
}

// recordHealth updates this master's trouble and the state of its API from a check made at the time at. apiErr is the
// API's error; leaveReason is why this host should step down at once, or "".
func (s *Supervisor) recordHealth(ctx context.Context, apiErr error, leaveReason string, at lease.Time) {
	state := apiStateOf(apiErr)
	before := s.trouble.Load()
	if failoverWouldNotHelp(apiErr) {
		if was := s.apiState.Load(); was == nil || *was != *state {
			s.log.Warn("the API is not known to work, and this host stays the master", "err", apiErr)
		}
		apiErr = nil
	}
	if apiErr == nil {
		s.apiWorkedAt.Store(int64(at))
	}
	switch {
	case leaveReason != "":
		s.requestStepDown(leaveReason, at)
	case apiErr == nil && before != nil && before.urgent:
		s.log.Info("this host may stay the master again", "after", (s.cluster.Clock() - before.since).Round(time.Second))
		s.timeline.Note("may stay the master again")
		s.trouble.Store(nil)
	case apiErr == nil && before != nil:
		s.log.Info("the API works again", "after", (s.cluster.Clock() - before.since).Round(time.Second))
		s.timeline.Note("finds its API working again")
		s.trouble.Store(nil)
	case apiErr != nil:
		current := &trouble{why: state.Why, since: at}
		if before != nil && !before.urgent {
			current.since = before.since
			current.manual = before.manual
		} else {
			s.log.Warn("the API does not work", "err", apiErr)
			s.timeline.Note("finds its API not working: %v", apiErr)
		}
		s.detectManualStop(ctx, current, state, at)
		s.trouble.Store(current)
	}
	s.apiState.Store(state)
}

// detectManualStop finds out whether the API fails because an operator has stopped or restarted a unit since it last
// worked. If so, it says that in current and state, which gives the operator a longer grace.
func (s *Supervisor) detectManualStop(ctx context.Context, current *trouble, state *APIState, at lease.Time) {
	ctx, cancel := context.WithTimeout(ctx, watchInterval)
	defer cancel()
	intervention, unitFailed := s.host.ControlPlane.FindIntervention(ctx, at-lease.Time(s.apiWorkedAt.Load()))
	current.manual = (current.manual || intervention.Unit != "") && !unitFailed
	if intervention.Unit == "" || !current.manual {
		return
	}
	state.Why = fmt.Sprintf("%s; a standby takes over if the API is not back within %s", intervention, config.Short(s.manualStopGrace()))
	current.why = state.Why
	if intervention.Stopped {
		state.Fault = api.APIFault{Code: api.APIStopped, Unit: intervention.Unit}
	}
}

// requestStepDown records why this host should step down at once; the next renewal carries that to the arbiter. at is
// when the cause was found. If an urgent trouble is recorded already, its earlier time is kept.
func (s *Supervisor) requestStepDown(why string, at lease.Time) {
	if before := s.trouble.Load(); before != nil && before.urgent {
		at = before.since
	} else {
		s.log.Error("this host should not stay the master", "why", why)
		s.timeline.Note("should not stay the master: %s", why)
	}
	s.trouble.Store(&trouble{why: why, since: at, urgent: true})
}

// slowDiskGrace is the time for which a new master stays although its disk is slow. The load comes with the
// control plane, so two hosts with slow disks would pass the term back and forth. That would trigger the backoff
// or use up max_failovers, and so delay or block the failover of a master that is really lost.
const slowDiskGrace = time.Hour

// reasonToLeave returns why this host should step down at once, or "": a removed control plane, damaged data, hardly
// any room for its datastore (noSpace), a virtual IP that the LAN does not reach here, a serious health condition, or
// a disk that refuses writes. tookOver is when this host took over from another master, or 0.
func (s *Supervisor) reasonToLeave(tookOver lease.Time, noSpace string) string {
	if gone := s.Gone(); gone != nil {
		return gone.What
	}
	if damage := s.readiness.Damage(); damage != "" {
		return damage
	}
	if noSpace != "" {
		return noSpace
	}
	if why := s.addressUnreachableReason(); why != "" {
		return why
	}
	for _, c := range health.Weigh(s.monitor.Conditions()).Leave {
		tolerated := c.Type == health.DiskSlow && tookOver != 0 && s.cluster.Clock()-tookOver < slowDiskGrace
		if !tolerated {
			return c.Message
		}
	}
	if err := s.disks.DatastoreFull(); err != nil {
		return "the disk of its datastore refuses a write: " + err.Error()
	}
	return ""
}
