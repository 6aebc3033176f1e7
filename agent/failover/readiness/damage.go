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
	// A check of a running datastore may hold up kine's writers. So it is short, and needs a sign of damage.
	liveCheckLimit = 10 * time.Second
	recheckAfter   = time.Minute
	// stillAfter is twice the interval at which an API server renews its own lease.
	stillAfter = 20 * time.Second
)

// Damage describes what is damaged in the data that this host served last; "" = nothing is known. SQLite also calls a
// file on a failed disk malformed, which is another problem.
func (c *Checker) Damage() string {
	if found := c.damage.Load(); found != nil && c.servedLast() && c.cluster.DiskFailure() == nil {
		return *found
	}
	return ""
}

// CheckBeforeStart looks for damage in this host's own datastore and identity, and returns the same as Damage.
func (c *Checker) CheckBeforeStart(ctx context.Context) string {
	if c.cluster.Quorum.State().Served > 0 { // the first master may have no data yet
		c.findDamage(ctx, true, startCheckLimit)
	}
	return c.Damage()
}

// asideFor is the time that an operator gets to force a failover.
const asideFor = 5 * time.Minute

// StandAside keeps a host with damaged data from getting back the term that an operator has taken from it.
func (c *Checker) StandAside() { c.asideUntil.Store(int64(c.cluster.Clock() + asideFor)) }

// standsAside returns that as a reason not to be ready, or "".
func (c *Checker) standsAside(now lease.Time) string {
	if now >= lease.Time(c.asideUntil.Load()) {
		return ""
	}
	return c.Damage()
}

// ForgetDamage is called before each promotion that may replace the data.
func (c *Checker) ForgetDamage() {
	c.damage.Store(nil)
	c.unchecked.Store(nil)
}

// findDamage reports whether the check came to a result. One that a disk holds up is left behind.
func (c *Checker) findDamage(ctx context.Context, beforeStart bool, limit time.Duration) bool {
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
			c.noteUnchecked(limit)
		}
		return false
	}
	c.unchecked.Store(nil)
	c.setDamage(*found)
	return true
}

// noteUnchecked tells the operator of a check that ran out of time.
func (c *Checker) noteUnchecked(limit time.Duration) {
	what := fmt.Sprintf("the check of this host's datastore for damage did not finish within %v, so it is served unchecked", limit)
	if c.unchecked.Swap(&what) == nil {
		c.log.Warn(what, "do", adviseUnchecked)
	}
}

const adviseUnchecked = "`sudo relevo replica verify` compares its rows with the replicas. If its disk was not just busy, the datastore needs a faster one"

// Findings has that for `relevo doctor`. It is no problem of the status, since nothing is known to be wrong.
func (c *Checker) Findings() []api.Finding {
	what := c.unchecked.Load()
	if what == nil || !c.servedLast() {
		return nil
	}
	return []api.Finding{{Check: "datastore", Result: api.FindingWarning, What: *what, Do: adviseUnchecked}}
}

func (c *Checker) setDamage(found string) {
	if found != "" && found != c.Damage() {
		c.log.Error("this host's data is damaged", "what", found)
	}
	c.damage.Store(&found)
}

// scrub decides when a master checks its running datastore.
type scrub struct {
	revision  uint64
	changedAt lease.Time // when the revision last changed
	notBefore lease.Time
	settled   bool // a check has come to a result at this revision
	suspect   bool // there was a sign of damage at the last look
}

func (s *scrub) due(now lease.Time, revision uint64, suspect bool) bool {
	if revision != s.revision {
		s.revision = revision
		s.changedAt = now
		s.settled = false
	}
	news := suspect && !s.suspect
	s.suspect = suspect
	unproven := !s.settled && now-s.changedAt >= stillAfter
	return news || now >= s.notBefore && (suspect || unproven)
}

func (s *scrub) tried(now lease.Time, settled bool) {
	s.notBefore = now + recheckAfter
	s.settled = settled
}

// watchDamage looks after the datastore while this host is the master, until ctx ends.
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

func (c *Checker) scrubWhileMaster(ctx context.Context) {
	began := time.Now()
	s := scrub{changedAt: c.cluster.Clock()}
	for c.cluster.Phase() == lease.Master {
		select {
		case <-ctx.Done():
			return
		case <-c.phaseChanged:
			continue
		case <-time.After(stillAfter / 2):
		}
		revision, _ := c.OwnRevision(ctx) // one that cannot be read stands still
		met := c.host.Source.MetDamage()
		if met != nil && met.Last.Before(began) { // the file may have been another one, or half made
			met = nil
		}
		if now := c.cluster.Clock(); s.due(now, revision, met != nil || c.Damage() != "") {
			s.tried(now, c.findDamage(ctx, false, liveCheckLimit))
			if !s.settled && met != nil && c.cluster.Phase() == lease.Master { // the failed read is all that is known
				c.setDamage("its datastore cannot be replicated: " + met.Err.Error())
			}
		}
	}
}

func (c *Checker) damageProblems() []api.Problem {
	found := c.Damage()
	if found == "" {
		return nil
	}
	return []api.Problem{{Severity: api.Critical, Code: api.CodeDataDamaged, Values: api.Values{Node: c.node},
		What: "the control plane's data on " + c.node + " is damaged", Why: found + "; lists of the API may lack objects",
		Do: "a ready standby takes over by itself unless the cluster is paused, so switch one on. If it cannot catch up, " +
			"`sudo relevo step-down --force --wait 0`, and when `relevo status` shows no master, `sudo relevo failover STANDBY --force` continues with its older replica. " +
			"Without a standby, `sudo relevo restore FILE` goes back to a backup. Then check the disk of " + c.node}}
}
