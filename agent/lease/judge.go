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
	Over      bool      // the term may be taken away (S3), or was released
	Possible  bool      // a host would follow if the holder were lost now
	To        string    // that host
	Lossless  bool      // it has every acknowledged write
	Lasting   bool      // it has at least every lasting write
	Automatic bool      // it counts against MaxFailovers
	Fenced    bool      // the term is over because a fence device confirmed that the holder is off
	Reason    string    // why the term changes
	By        string    // the person who asked
	Why       []string  // why no host is promoted
	Blockers  Blockers  // the same with codes
	Verdicts  []Verdict // of the candidates
	Evidence  []string  // about the holder, a line each
	Notes     []string  // one line for each verdict, and then one on the loss
	WaitUntil Time      // when the wait of S3 ends
	FenceAt   Time      // when the fence device is asked; 0 = it is not
}

// Judge weighs the evidence at now. It changes nothing.
func (a *Arbiter) Judge(now Time) Judgement {
	var j Judgement
	if !a.leading {
		j.block(ReasonOther, "", "this host is not the arbiter")
		return j
	}
	if a.fact.ServedTerm == 0 && (a.fact.Term == 0 || a.fact.Released) {
		a.judgeFirst(now, &j)
		return j
	}
	forced := a.requested != nil && a.requested.Force
	a.judgeTermEnd(now, &j)
	j.Evidence = a.holderEvidence(now)
	j.To = a.choose(now, forced, &j)
	j.Possible = j.To != ""
	recorded := slices.Contains(a.fact.InSync, j.To) || a.hasLasting(a.reports[j.To])
	if j.Possible && !j.Over && !recorded && !a.hasWhatClientsSaw(now, a.reports[j.To]) {
		// If the arbiter goes down together with the master, the next one knows only what is
		// committed.
		j.Possible = false
		j.block(ReasonJustReady, j.To, "caught up, and the voters are about to record it")
	}
	a.judgeLoss(now, forced, &j)
	a.judgeCluster(now, forced, &j)
	j.Due = j.Over && j.Possible
	// The device is asked only if another host can follow. It goes by names, so while two
	// machines share the name of the holder it might switch the wrong one off.
	mayFence := a.policy.Fence && a.machine.duplicateAt == 0 && a.fact.Holder != a.node
	if mayFence && !a.fence.needless && j.Possible && !j.Over && a.fence.pendingID == 0 {
		j.FenceAt = max(a.fence.retryAt, a.fenceFrom())
	}
	return j
}

// judgeTermEnd tells whether the term is over, and why (S3).
func (a *Arbiter) judgeTermEnd(now Time, j *Judgement) {
	j.WaitUntil = a.leaseEnd()
	if offS3Wait {
		j.WaitUntil = a.heardAt() + a.tm.TTL/3
	}
	switch {
	case a.fact.Released:
		j.Over = true
		j.Reason = a.fact.Holder + ReleasedPart
		j.Automatic = a.release.automatic
		if a.release.why != "" {
			j.Reason += ": " + a.release.why
		}
		if a.termSince > 0 && now < a.termSince+a.tm.Renew()*2 && len(a.reports) == 0 {
			j.Over = false // this arbiter was just elected: it has to hear the candidates first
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
	if a.leaving != "" && j.Over && !a.fact.Released {
		j.Automatic = false
		j.Reason += "; it was stopping: " + a.leaving
	}
	if a.requested != nil {
		j.By = a.requested.By
		if j.Over {
			j.Automatic = false
			j.Reason += "; asked for by " + a.requested.By + ": " + a.requested.Why
		}
	}
}

// judgeCluster adds what forbids a promotion, whichever host would follow.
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
		if a.fact.Voters < 3 {
			j.Possible = false
			j.block(ReasonOther, "", CountVoters(a.fact.Voters)+": an automatic failover needs at least 3")
		}
		if n, _ := a.recentFailovers(now); a.policy.MaxFailovers != Unlimited && n >= a.policy.MaxFailovers && a.leaving == "" {
			j.Possible = false
			j.block(ReasonMaxFailovers, "", fmt.Sprintf("%d automatic failovers within an hour: a person must acknowledge them", n))
		}
	}
}

// silentFor returns how long ago the holder last renewed.
func (a *Arbiter) silentFor(now Time) Time {
	return (now - a.heardAt()).Round(10 * time.Millisecond)
}

// judgeFirst judges a cluster in which no master has ever served. It chooses the host that runs
// a control plane, else the one with the newest data, else, after a while, one with a copy or
// the founder.
func (a *Arbiter) judgeFirst(now Time, j *Judgement) {
	if now < a.termSince+a.tm.Stale() {
		j.block(ReasonOther, "", "no master yet: waiting to hear the candidates")
		return
	}
	var running []string
	var best, other *report
	for _, r := range a.freshReports(now) {
		j.Notes = append(j.Notes, fmt.Sprintf("%s: control plane running: %v, own revision %d", r.Node, r.Running, r.OwnRevision))
		j.Verdicts = append(j.Verdicts, Verdict{Node: r.Node})
		if r.Running {
			running = append(running, r.Node)
		}
		if a.justReleased(now, r) {
			continue
		}
		if r.OwnRevision > 0 && (best == nil || r.OwnRevision > best.OwnRevision) {
			best = &r
		}
		if late := now > a.termSince+a.tm.Blackout(); late && (r.Founder || r.Ready) && other == nil {
			other = &r // it has only a copy, or no data: give hosts with data time to arrive
		}
	}
	switch {
	case len(running) > 1:
		j.block(ReasonOther, "", fmt.Sprintf("%v all run a control plane: stop all but the right one", running))
	case len(running) == 1:
		j.Due = true
		j.To = running[0]
		j.Reason = "first master: its control plane was running"
	case best != nil:
		j.Due = true
		j.To = best.Node
		j.Reason = "first master: it has the newest data"
	case other != nil:
		j.Due = true
		j.To = other.Node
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
