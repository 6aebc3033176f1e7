package readiness

import (
	"context"
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
)

const (
	startCheckLimit = 30 * time.Second
	// A check of a running datastore may hold up kine's writers. So it is short, and runs only after a sign of damage.
	liveCheckLimit = 10 * time.Second
	recheckAfter   = time.Minute
	// idleRevisionLimit is how long the revision may stay the same before that is a sign of damage. It is twice the
	// interval at which an API server renews its own lease, which is a write.
	idleRevisionLimit = 20 * time.Second
)

// Damage describes what is damaged in this host's data, if it served last; "" = nothing is known. It also returns ""
// while a disk has failed: SQLite calls a file on such a disk malformed, and the disk is reported separately.
func (c *Checker) Damage() string {
	if found := c.damage.Load(); found != nil && c.servedLast() && c.cluster.DiskFailure() == nil {
		return *found
	}
	return ""
}

// CheckBeforeStart looks for damage in this host's own datastore and identity, and describes it; "" = none is known.
func (c *Checker) CheckBeforeStart(ctx context.Context) string {
	if c.cluster.Quorum.State().Served > 0 { // the first master may have no data yet
		c.checkForDamage(ctx, true, startCheckLimit)
	}
	return c.Damage()
}

// standAsidePeriod is the time that an operator gets to force a failover.
const standAsidePeriod = 5 * time.Minute

// StandAside makes this host not ready for standAsidePeriod, if its data is damaged. Otherwise the arbiter could give it
// back the term that an operator has just taken from it.
func (c *Checker) StandAside() { c.standAsideUntil.Store(int64(c.cluster.Clock() + standAsidePeriod)) }

// standAsideReason returns the damage as a reason not to be ready, while the period of StandAside lasts; "" otherwise.
func (c *Checker) standAsideReason(now lease.Time) string {
	if now >= lease.Time(c.standAsideUntil.Load()) {
		return ""
	}
	return c.Damage()
}

// ForgetDamage drops the results of earlier checks for damage. It is called before each promotion that may replace the data.
func (c *Checker) ForgetDamage() {
	c.damage.Store(nil)
	c.unchecked.Store(nil)
}

// checkForDamage checks this host's datastore and records what it finds. beforeStart selects a deeper check, which
// includes the identity. It reports whether the check came to a result within limit. A check that hangs on the disk
// goes on in the background, and no other begins until it ends.
func (c *Checker) checkForDamage(ctx context.Context, beforeStart bool, limit time.Duration) bool {
	if offDamage || !c.checkingDamage.CompareAndSwap(false, true) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	result := make(chan *string, 1)
	go func() {
		defer close(result)
		found, err := c.host.Data.FindDamage(ctx, beforeStart)
		c.checkingDamage.Store(false)
		if err != nil {
			c.log.Debug("the datastore was not checked for damage", "err", err)
			return
		}
		result <- &found
	}()
	var found *string
	select {
	case found = <-result:
	case <-ctx.Done():
	}
	if found == nil {
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			c.recordCheckTimeout(limit)
		}
		return false
	}
	c.unchecked.Store(nil)
	c.setDamage(*found)
	return true
}

// recordCheckTimeout records for `relevo doctor`, and logs once, that a check for damage ran out of time.
func (c *Checker) recordCheckTimeout(limit time.Duration) {
	what := fmt.Sprintf("the check of this host's datastore for damage did not finish within %v, so it is served unchecked", limit)
	if c.unchecked.Swap(&what) == nil {
		c.log.Warn(what, "do", adviseUnchecked)
	}
}

const adviseUnchecked = "`sudo relevo replica verify` compares its rows with the replicas. " +
	"If its disk was not just busy, the datastore needs a faster one"

// Findings returns a warning for `relevo doctor` if the last check for damage ran out of time. The status shows no
// problem for it, since nothing is known to be wrong.
func (c *Checker) Findings() []api.Finding {
	what := c.unchecked.Load()
	if what == nil || !c.servedLast() {
		return nil
	}
	return []api.Finding{{Check: "datastore", Result: api.FindingWarning, What: *what, Do: adviseUnchecked}}
}

// setDamage records the result of a check for damage, and logs damage that is new; "" = none was found.
func (c *Checker) setDamage(found string) {
	if found != "" && found != c.Damage() {
		c.log.Error("this host's data is damaged", "what", found)
	}
	c.damage.Store(&found)
}

// scrubSchedule decides when a master checks its running datastore.
type scrubSchedule struct {
	revision   uint64
	changedAt  lease.Time // when the revision last changed
	notBefore  lease.Time
	conclusive bool // a check has come to a result at this revision
	suspect    bool // there was a sign of damage at the last call of due
}

// due records the datastore's revision and whether damage is suspected, and reports whether to check now. A new
// suspicion is checked at once. A lasting one, or a revision that stands still unchecked, is checked once per recheckAfter.
func (s *scrubSchedule) due(now lease.Time, revision uint64, suspect bool) bool {
	if revision != s.revision {
		s.revision = revision
		s.changedAt = now
		s.conclusive = false
	}
	newlySuspect := suspect && !s.suspect
	s.suspect = suspect
	idleAndUnchecked := !s.conclusive && now-s.changedAt >= idleRevisionLimit
	mayRecheck := now >= s.notBefore
	return newlySuspect || (mayRecheck && (suspect || idleAndUnchecked))
}

// recordAttempt records that a check began at now, and whether it came to a result.
func (s *scrubSchedule) recordAttempt(now lease.Time, conclusive bool) {
	s.notBefore = now + recheckAfter
	s.conclusive = conclusive
}

// watchDamage watches the datastore for damage whenever this host is the master, until ctx ends.
func (c *Checker) watchDamage(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-c.phaseChanged:
		}
		c.scrubWhileMaster(ctx)
	}
}

// scrubWhileMaster checks the running datastore whenever there is a sign of damage: a read for a standby has failed, or
// the revision stands still. It returns when this host is not the master.
func (c *Checker) scrubWhileMaster(ctx context.Context) {
	began := time.Now()
	schedule := scrubSchedule{changedAt: c.cluster.Clock()}
	for c.cluster.Phase() == lease.Master {
		select {
		case <-ctx.Done():
			return
		case <-c.phaseChanged:
			continue
		case <-time.After(idleRevisionLimit / 2):
		}
		revision, _ := c.OwnRevision(ctx) // an unreadable revision is 0, and so counts as standing still
		readFailure := c.host.Source.RecentDamage()
		if readFailure != nil && readFailure.Last.Before(began) { // too old: it may concern another or a half-made file
			readFailure = nil
		}
		now := c.cluster.Clock()
		suspect := readFailure != nil || c.Damage() != ""
		if !schedule.due(now, revision, suspect) {
			continue
		}
		conclusive := c.checkForDamage(ctx, false, liveCheckLimit)
		schedule.recordAttempt(now, conclusive)
		if !conclusive && readFailure != nil && c.cluster.Phase() == lease.Master { // the failed read is all that is known
			c.setDamage("its datastore cannot be replicated: " + readFailure.Err.Error())
		}
	}
}

// damageProblems returns a critical problem if the data that this host served last is damaged.
func (c *Checker) damageProblems() []api.Problem {
	found := c.Damage()
	if found == "" {
		return nil
	}
	return []api.Problem{{
		Severity: api.Critical,
		Code:     api.CodeDataDamaged,
		Values:   api.Values{Node: c.node},
		What:     "the control plane's data on " + c.node + " is damaged",
		Why:      found + "; lists of the API may lack objects",
		Do: "a ready standby takes over by itself unless the cluster is paused, so switch one on. If it cannot catch up, " +
			"`sudo relevo step-down --force --wait 0`, and when `relevo status` shows no master, " +
			"`sudo relevo failover STANDBY --force` continues with its older replica. " +
			"Without a standby, `sudo relevo restore FILE` goes back to a backup. Then check the disk of " + c.node,
	}}
}
