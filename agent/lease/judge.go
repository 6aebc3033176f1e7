package lease

import (
	"fmt"
	"slices"
	"time"
)

// Judgement tells whether the arbiter gives the next term away, to which host, and why. `relevo
// status` and `relevo explain` print it, and decide acts on it.
type Judgement struct {
	Due       bool      // the next term is to be proposed now
	Over      bool      // the holder's lease has certainly ended (S3), or it has released the term
	Possible  bool      // a host would follow if the holder were lost now
	To        string    // that host
	Partner   string    // the host that would follow with all lasting writes if the only voter had a bond with it (P2)
	Lossless  bool      // that host has every acknowledged write
	Lasting   bool      // that host has at least every lasting write
	Automatic bool      // the change counts against MaxFailovers
	Fenced    bool      // the term is over because a fence device confirmed that the holder is off
	Reason    string    // why the term changes
	By        string    // the operator who asked
	Why       []string  // why no host is promoted
	Blockers  Blockers  // the same reasons, with their codes
	Verdicts  []Verdict // of the candidates
	Evidence  []string  // about the holder, a line each
	Notes     []string  // one line for each verdict, and then one on the loss
	WaitUntil Time      // when the arbiter stops waiting for a silent holder
	FenceAt   Time      // when the fence device is asked; 0 = it is not
}

// Judge returns whether the term is over, which host would follow, and what prevents that. It changes nothing.
func (a *Arbiter) Judge(now Time) Judgement {
	var j Judgement
	if !a.leading {
		j.block(ReasonOther, "", "this host is not the arbiter")
		return j
	}
	if a.fact.ServedTerm == 0 && (a.fact.Term == 0 || a.fact.Released) {
		a.judgeFirstTerm(now, &j)
		return j
	}
	forced := a.manualFailover != nil && a.manualFailover.Force
	a.judgeTermEnd(now, &j)
	j.Evidence = a.holderEvidence(now)
	j.To = a.chooseSuccessor(now, forced, &j)
	j.Possible = j.To != ""
	successorRecorded := slices.Contains(a.fact.InSync, j.To) || a.hasLastingWrites(a.reports[j.To])
	if j.Possible && !j.Over && !successorRecorded && !a.mayReplaceUnreachableHolder(now, a.reports[j.To]) {
		// The successor does not count until the voters have recorded that it is in sync: if the arbiter goes down
		// together with the master, the next arbiter knows only what is committed.
		j.Possible = false
		j.block(ReasonJustReady, j.To, "caught up, and the voters are about to record it")
	}
	a.judgeLoss(now, forced, &j)
	a.judgeCluster(now, forced, &j)
	j.Due = j.Over && j.Possible
	// The fence device is asked only if another host can follow, and never to switch off the arbiter itself. It
	// identifies hosts by name, so while two machines share the holder's name it might switch off the wrong one.
	mayFence := a.policy.Fence && a.machine.duplicateAt == 0 && a.fact.Holder != a.node
	if mayFence && !a.fence.unnecessary && j.Possible && !j.Over && a.fence.pendingID == 0 {
		j.FenceAt = max(a.fence.retryAt, a.earliestFenceAt())
	}
	return j
}

// judgeTermEnd records in j whether the term is over, why, and whether the change counts as automatic. A term is over
// when it was released, when the fence device has switched the holder off, or when the lease has run out (S3).
func (a *Arbiter) judgeTermEnd(now Time, j *Judgement) {
	j.WaitUntil = a.leaseEnd()
	if offWaitForLeaseEnd { // off… is a test control
		j.WaitUntil = a.lastHeardAt() + a.timings.TTL/3
	}
	switch {
	case a.fact.Released:
		j.Over = true
		j.Reason = a.fact.Holder + ReleasedPart
		j.Automatic = a.release.automatic
		if a.release.why != "" {
			j.Reason += ": " + a.release.why
		}
		justElected := a.termSince > 0 && now < a.termSince+a.timings.RenewInterval()*2
		_, heardWanted := a.reports[a.release.to]
		if justElected && (len(a.reports) == 0 || (a.release.to != "" && !heardWanted)) {
			j.Over = false // this arbiter has to hear the candidates first, above all the one that the holder has chosen
		}
	case a.fence.switchedOff == a.fact.Holder:
		j.Over = true
		j.Automatic = true
		j.Fenced = true
		j.Reason = fmt.Sprintf("%s did not renew its lease for %v, and the fence confirmed that it is off", a.fact.Holder, a.silentFor(now))
	case now >= j.WaitUntil:
		j.Over = true
		j.Automatic = true
		j.Reason = fmt.Sprintf("%s did not renew its lease for %v", a.fact.Holder, a.silentFor(now))
	}
	if a.diskFailed && j.Over && !a.fact.Released {
		j.Reason += "; " + a.trouble
	}
	if a.leavingWhy != "" && j.Over && !a.fact.Released {
		j.Automatic = false
		j.Reason += "; it was stopping: " + a.leavingWhy
	}
	if a.manualFailover != nil {
		j.By = a.manualFailover.By
		if j.Over {
			j.Automatic = false
			j.Reason += "; asked for by " + a.manualFailover.By + ": " + a.manualFailover.Why
		}
	}
}

// judgeCluster adds to j what forbids a promotion whichever host would follow: a pause, too few voters, or too many
// recent failovers.
func (a *Arbiter) judgeCluster(now Time, forced bool, j *Judgement) {
	if a.fact.Pause != Running {
		j.Possible = false
		j.block(ReasonOther, "", "the cluster is "+string(a.fact.Pause)+": no host is promoted")
	}
	if a.votersDiskless && !j.Over && !forced && a.fact.Voters >= 3 {
		j.Possible = false
		j.block(ReasonLastVoters, "", "too few voters have a disk on which to store the next term")
	}
	if !forced && !a.fact.Released {
		failovers, _ := a.recentFailovers(now)
		limitReached := a.policy.MaxFailovers != Unlimited && failovers >= a.policy.MaxFailovers
		if limitReached && a.leavingWhy == "" {
			j.Possible = false
			j.block(ReasonMaxFailovers, "", fmt.Sprintf("%d automatic failovers within an hour: a person must acknowledge them", failovers))
		}
		if a.fact.Voters == 1 && j.Possible && j.Lasting && !j.Over {
			j.Partner = j.To
		}
		if a.fact.Voters < 3 && (a.partner == "" || a.partner != j.To) {
			j.Possible = false
			j.block(ReasonFewVoters, "", CountVoters(a.fact.Voters)+": an automatic failover needs at least 3, or a tiebreaker that both hosts reach")
		}
	}
}

// silentFor returns how long the arbiter has not heard from the holder, rounded for messages.
func (a *Arbiter) silentFor(now Time) Time {
	return (now - a.lastHeardAt()).Round(10 * time.Millisecond)
}

// judgeFirstTerm fills in j for a cluster in which no master has ever served. It chooses the host that runs a control
// plane, else the host with the newest datastore, else, after a while, a host with a replica or the one that ran
// `relevo init`.
func (a *Arbiter) judgeFirstTerm(now Time, j *Judgement) {
	if now < a.termSince+a.timings.StaleAfter() {
		j.block(ReasonOther, "", "no master yet: waiting to hear the candidates")
		return
	}
	var running []string
	var newest, fallback *report
	for _, r := range a.freshReports(now) {
		j.Notes = append(j.Notes, fmt.Sprintf("%s: control plane running: %v, own revision %d", r.Node, r.Running, r.OwnRevision))
		j.Verdicts = append(j.Verdicts, Verdict{Node: r.Node})
		if r.Running {
			running = append(running, r.Node)
		}
		if a.justReleased(now, r) {
			continue
		}
		if r.OwnRevision > 0 && (newest == nil || r.OwnRevision > newest.OwnRevision) {
			newest = &r
		}
		// A host with only a replica, or without data, counts only after the hosts with a datastore had time to boot.
		waitedForData := now > a.termSince+a.timings.BlackoutWait()
		if waitedForData && (r.Founder || r.Ready) && fallback == nil {
			fallback = &r
		}
	}
	switch {
	case len(running) > 1:
		j.block(ReasonOther, "", fmt.Sprintf("%v all run a control plane: stop all but the right one", running))
	case len(running) == 1:
		j.Due = true
		j.To = running[0]
		j.Reason = "first master: its control plane was running"
	case newest != nil:
		j.Due = true
		j.To = newest.Node
		j.Reason = "first master: it has the newest data"
	case fallback != nil:
		j.Due = true
		j.To = fallback.Node
		j.Reason = "first master: no host with data appeared"
	default:
		j.block(ReasonOther, "", "no candidate has a control plane or data")
	}
	if a.fact.Pause != Running {
		j.Due = false
	}
}

// CountVoters returns a number of voters in words for people: "1 voter", "3 voters".
func CountVoters(n int) string {
	if n == 1 {
		return "1 voter"
	}
	return fmt.Sprintf("%d voters", n)
}
