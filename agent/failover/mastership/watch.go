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
	byHand bool // a person has stopped or restarted the control plane
}

// currentTrouble returns nil if nothing is wrong. A failed disk does not depend on watchMaster, which may be waiting
// for it.
func (s *Supervisor) currentTrouble() *trouble {
	if failure := s.cluster.DiskFailure(); failure != nil && s.cluster.Phase() != lease.Standby {
		return &trouble{why: failure.String(), since: failure.Since, urgent: true}
	}
	return s.trouble.Load()
}

// masterTrouble returns what is wrong with this master, for how long it has been, and for how long it
// may be.
func (s *Supervisor) masterTrouble() (why string, lasts, grace time.Duration) {
	grace = s.cluster.Config.Candidate.ControlPlane.API.Grace
	if t := s.currentTrouble(); t != nil {
		why, lasts = sanitize.Text(t.why, maxWhy), s.cluster.Clock()-t.since
		switch {
		case t.urgent:
			grace = min(grace, 1) // 0 stays 0: it means for ever
		case t.byHand && grace > 0:
			grace = s.byHandGrace()
		}
	}
	return why, lasts, grace
}

// byHandGrace returns how long a person may work on the control plane before a standby takes over.
func (s *Supervisor) byHandGrace() time.Duration {
	api := s.cluster.Config.Candidate.ControlPlane.API
	return max(10*time.Minute, api.Grace, api.StartTimeout)
}

// Unfit returns why this master should step down at once, or "".
func (s *Supervisor) Unfit() string {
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

func apiStateOf(err error) *APIState {
	switch {
	case err == nil:
		return &APIState{}
	case errors.Is(err, takeover.ErrUnchecked):
		return &APIState{err.Error(), api.APIFault{Code: api.APIUnchecked}}
	}
	return &APIState{err.Error(), api.APIFault{Code: api.APIFailing}}
}

// APIState returns nil if the API was not checked.
func (s *Supervisor) APIState() *APIState { return s.apiState.Load() }

const watchInterval = 5 * time.Second

// watchMaster looks after the API, the disk and the virtual IP while this host is the master. systemd
// restarts what fails. If that does not help, the arbiter decides whether this host steps down.
func (s *Supervisor) watchMaster(ctx context.Context) error {
	t := time.NewTicker(watchInterval)
	defer t.Stop()
	spaceTicker := time.NewTicker(spaceInterval)
	defer spaceTicker.Stop()
	var quiet silence
	var tookOver lease.Time // when this host followed another master; 0 = this agent has not seen it
	var space diskSpace
	var announced reminder
	check := apiCheck{s: s}
	defer check.end()
	var parts goneCheck
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-spaceTicker.C:
			s.checkSpace(ctx, &space)
			s.checkRewind(ctx)
			continue
		case <-t.C:
		}
		if phase := s.cluster.Phase(); phase != lease.Master {
			check.end()
			quiet.readAt = 0
			tookOver = 0
			space = diskSpace{}
			announced = reminder{}
			s.trouble.Store(nil)
			s.gone.Store(nil)
			if phase != lease.Promoting { // else it tells why that takes long
				s.apiState.Store(nil)
			}
			continue
		}
		gone := s.datastoreGone(ctx, &parts)
		if gone != nil { // before anything that may wait: the standbys stay ready only for max_lag
			s.requestStepDown(gone.What, s.cluster.Clock())
		}
		s.tendAddress(ctx, &announced)
		s.unmarkReturned(ctx)
		asked := s.cluster.Clock()
		err := check.result(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if gone == nil {
			gone = s.unitGone(ctx, &parts, err)
		}
		s.gone.Store(gone)
		s.checkSilence(ctx, &quiet)
		if tookOver == 0 && s.steps.Load() != nil && s.succession(s.cluster.Term.Load()).Previous != "" {
			tookOver = s.cluster.Clock()
		}
		s.noteHealth(ctx, err, s.reasonToLeave(tookOver, space.why), asked)
	}
}

// noStandbyHelps reports whether the API may well work, or would fail on a standby in the same way.
func noStandbyHelps(apiErr error) bool {
	return errors.Is(apiErr, takeover.ErrUnchecked) || errors.Is(apiErr, host.ErrAlike)
}

// noteHealth notes what a look at this master found at a moment: the error of its API, and why it should
// step down at once.
func (s *Supervisor) noteHealth(ctx context.Context, apiErr error, leave string, at lease.Time) {
	state, before := apiStateOf(apiErr), s.trouble.Load()
	if noStandbyHelps(apiErr) {
		if was := s.apiState.Load(); was == nil || *was != *state {
			s.log.Warn("the API is not known to work, and this host stays the master", "err", apiErr)
		}
		apiErr = nil
	}
	if apiErr == nil {
		s.workedAt.Store(int64(at))
	}
	switch {
	case leave != "":
		s.requestStepDown(leave, at)
	case apiErr == nil && before != nil && before.urgent:
		s.log.Info("this host may stay the master again", "after", (s.cluster.Clock() - before.since).Round(time.Second))
		s.timeline.Note("may stay the master again")
		s.trouble.Store(nil)
	case apiErr == nil && before != nil:
		s.log.Info("the API works again", "after", (s.cluster.Clock() - before.since).Round(time.Second))
		s.timeline.Note("finds its API working again")
		s.trouble.Store(nil)
	case apiErr != nil:
		now := &trouble{why: state.Why, since: at}
		if before != nil && !before.urgent {
			now.since, now.byHand = before.since, before.byHand
		} else {
			s.log.Warn("the API does not work", "err", apiErr)
			s.timeline.Note("finds its API not working: %v", apiErr)
		}
		ctx, cancel := context.WithTimeout(ctx, watchInterval)
		defer cancel()
		what, failed := s.host.ControlPlane.ByHand(ctx, at-lease.Time(s.workedAt.Load()))
		now.byHand = (now.byHand || what.Unit != "") && !failed
		if what.Unit != "" && now.byHand {
			state.Why = fmt.Sprintf("%s; a standby takes over if the API is not back within %s", what, config.Short(s.byHandGrace()))
			now.why = state.Why
			if what.Stopped {
				state.Fault = api.APIFault{Code: api.APIStopped, Unit: what.Unit}
			}
		}
		s.trouble.Store(now)
	}
	s.apiState.Store(state)
}

// requestStepDown notes why this host should step down at once, as found at a moment.
func (s *Supervisor) requestStepDown(why string, at lease.Time) {
	if before := s.trouble.Load(); before != nil && before.urgent {
		at = before.since
	} else {
		s.log.Error("this host should not stay the master", "why", why)
		s.timeline.Note("should not stay the master: %s", why)
	}
	s.trouble.Store(&trouble{why: why, since: at, urgent: true})
}

// slowDiskStay is the time for which a new master stays although its disk is slow. The load has come with
// the term, and two hosts with slow disks would hand it to and fro. That would use up the automatic changes
// that are allowed in an hour, and no host could follow a master that is lost.
const slowDiskStay = time.Hour

// reasonToLeave returns why this host should step down at once, or "": a removed control plane, damaged data, hardly any room for its datastore,
// a virtual IP that the LAN does not reach here, or a health condition that weighs enough.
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
	if why := s.cutOff(); why != "" {
		return why
	}
	for _, c := range health.Weigh(s.monitor.Conditions()).Leave {
		if c.Type != health.DiskSlow || tookOver == 0 || s.cluster.Clock()-tookOver >= slowDiskStay {
			return c.Message
		}
	}
	if err := s.disks.DatastoreFull(); err != nil {
		return "the disk of its datastore refuses a write: " + err.Error()
	}
	return ""
}
