package readiness

import (
	"cmp"
	"hash/fnv"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/schedule"
	"relevo.dev/relevo/agent/lease"
)

// startupDelay is how long the periodic checks wait after the agent's start. A rehearsal that rehearsalStatus finds
// due does not wait.
const startupDelay = 10 * time.Minute

// dueCheck returns the check that is due; "" = none. It measures intervals in either direction: so a wall
// clock that was set back does not stop the checks, and one that jumps does not begin one every minute.
func (c *Checker) dueCheck(now time.Time) CheckKind {
	if c.cluster.Phase() != lease.Standby || !c.host.Follower.Position().Complete {
		return ""
	}
	if why, due := c.rehearsalStatus(now); why != "" && due {
		return checkRehearse
	}
	if time.Since(c.cluster.Started) < startupDelay {
		return ""
	}
	state := &c.checks
	state.mu.Lock()
	defer state.mu.Unlock()
	if c.verificationDue(now, state.last.Verified) {
		return checkVerify
	}
	if c.rehearsalDue(now, state.last.Rehearsed) {
		return checkRehearse
	}
	return ""
}

// verificationDue reports whether the replica should be compared with the master's datastore again.
func (c *Checker) verificationDue(now time.Time, last *api.Verification) bool {
	interval := c.cluster.Live.Load().Candidate.Replica.VerifyInterval
	if interval <= 0 {
		return false
	}
	return last == nil || TimeBetween(now, last.At) > interval+c.jitter(interval/8)
}

// beginDueCheck begins the check that is due, unless one is under way.
func (c *Checker) beginDueCheck() {
	if kind := c.dueCheck(time.Now()); kind != "" {
		if _, err := c.beginCheck(CheckRequest{Kind: kind, By: "the agent's schedule"}, false); err != nil {
			c.log.Debug("check not begun", "kind", string(kind), "err", err)
		}
	}
}

// rehearsalRetryInterval is the pause after a rehearsal that failed or lacked room. It is long, since each rehearsal
// writes the whole replica to the SD card.
const rehearsalRetryInterval = 24 * time.Hour

// rehearsalStatus returns why no rehearsal has proven that this standby starts the control plane with the present
// settings; "" = one has. due means that one should begin now.
func (c *Checker) rehearsalStatus(now time.Time) (why string, due bool) {
	if c.host.Rehearser == nil {
		return "this host cannot rehearse", false
	}
	settings, known := c.settingsDigest()
	blocks, _ := c.takeoverBlocker(false)
	pos := c.host.Follower.Position()
	state := c.cluster.Quorum.State()
	c.checks.mu.Lock()
	last := c.checks.last.Rehearsed
	c.checks.mu.Unlock()
	sameSettings := last != nil && (last.Settings == settings || !known)
	enabled := c.cluster.Live.Load().Candidate.Rehearsal.Every != 0
	noTakeoverUnderWay := pos.Term == state.Term && state.Served == state.Term && !state.Released
	canRehearse := enabled && known && blocks == "" && pos.Complete && noTakeoverUnderWay
	switch {
	case sameSettings && last.OK:
		return last.Why, false
	case sameSettings:
		return cmp.Or(last.Why, "the last rehearsal failed"), canRehearse && TimeBetween(now, last.At) > rehearsalRetryInterval
	case !enabled:
		return "candidate.rehearsal.every is off; `sudo relevo rehearse " + c.node + "` does it once", false
	case !canRehearse:
		return "it is not ready yet", false
	case last != nil:
		return "settings or versions have changed, and the next rehearsal is not over yet", true
	}
	return "the first rehearsal is not over yet", true
}

// rehearsalFailed reports whether the last rehearsal has shown that a promotion would fail.
func (c *Checker) rehearsalFailed() bool {
	c.checks.mu.Lock()
	defer c.checks.mu.Unlock()
	return c.checks.last.Rehearsed.Failed()
}

// rehearsalDue reports whether the periodic rehearsal is due. With an interval of a day or more, each host starts at a
// fixed offset within the hour after the configured time of day, and may be up to an hour late.
func (c *Checker) rehearsalDue(now time.Time, last *api.Rehearsal) bool {
	conf := c.cluster.Live.Load().Candidate.Rehearsal
	if c.host.Rehearser == nil || conf.Every == 0 {
		return false
	}
	const slack = 12 * time.Hour // without it a rehearsal could miss its hour, and come a day late
	if last != nil && TimeBetween(now, last.At) < conf.Every-slack {
		return false
	}
	if conf.Every < 24*time.Hour {
		return last == nil || TimeBetween(now, last.At) >= conf.Every
	}
	day := now.In(schedule.Zone())
	at := time.Date(day.Year(), day.Month(), day.Day(), 0, 0, 0, 0, day.Location()).Add(conf.At + c.jitter(time.Hour))
	return !now.Before(at) && now.Before(at.Add(time.Hour))
}

// jitter returns a duration below limit, always the same for one host, so that hosts do not all check at once.
func (c *Checker) jitter(limit time.Duration) time.Duration {
	h := fnv.New64a()
	h.Write([]byte(c.node))
	return time.Duration(h.Sum64() % uint64(limit))
}

// TimeBetween returns the time between two moments, in whichever order they are.
func TimeBetween(a, b time.Time) time.Duration { return a.Sub(b).Abs() }
