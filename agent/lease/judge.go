package lease

import (
	"fmt"
	"slices"
	"strings"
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
	Automatic bool      // it counts against MaxFailovers
	Fenced    bool      // the term is over because a fence device confirmed that the holder is off
	Reason    string    // why the term changes
	By        string    // the person who asked
	Why       []string  // why no host is promoted
	Blockers  Blockers  // the same with codes
	Verdicts  []Verdict // of the candidates
	Evidence  []string  // about the holder, a line each
	Notes     []string  // about the candidates, a line each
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
	// Is the term over (S3)?
	over := false
	j.WaitUntil = a.leaseEnd()
	if offS3Wait {
		j.WaitUntil = a.heardAt() + a.tm.TTL/3
	}
	switch {
	case a.fact.Released:
		over, j.Reason, j.Automatic = true, a.fact.Holder+" gave the term back", a.releaseAutomatic
		if a.releaseWhy != "" {
			j.Reason += ": " + a.releaseWhy
		}
		if a.termSince > 0 && now < a.termSince+a.tm.Renew()*2 && len(a.reports) == 0 {
			over = false // this arbiter was just elected: it has to hear the candidates first
		}
	case a.fencedHolder == a.fact.Holder:
		over, j.Automatic, j.Fenced = true, true, true
		j.Reason = fmt.Sprintf("%s did not renew its lease for %v, and the fence confirmed that it is off", a.fact.Holder, a.silentFor(now))
	case now >= j.WaitUntil:
		over, j.Automatic = true, true
		j.Reason = fmt.Sprintf("%s did not renew its lease for %v", a.fact.Holder, a.silentFor(now))
	}
	if a.diskFailed && over && !a.fact.Released {
		j.Reason += "; " + a.trouble
	}
	if a.leaving != "" && over && !a.fact.Released {
		j.Automatic = false
		j.Reason += "; it was stopping: " + a.leaving
	}
	if a.requested != nil {
		j.By = a.requested.By
		if over {
			j.Automatic = false
			j.Reason += "; asked for by " + a.requested.By + ": " + a.requested.Why
		}
	}
	j.Evidence = a.holderEvidence(now)
	// Which host could follow?
	j.To = a.choose(now, forced, &j)
	j.Possible = j.To != ""
	if j.Possible && !over && !slices.Contains(a.fact.InSync, j.To) {
		// If the arbiter goes down together with the master, the next one knows only what is
		// committed.
		j.Possible = false
		j.block(ReasonJustReady, j.To, "caught up, and the voters are about to record it")
	}
	j.Over = over
	a.judgeLoss(now, forced, &j)
	if a.fact.Pause != Running {
		j.Possible = false
		j.block(ReasonOther, "", "the cluster is "+string(a.fact.Pause)+": no host is promoted")
	}
	if a.votersDiskless && !over && !forced && a.fact.Voters >= 3 {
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
	j.Due = over && j.Possible
	// The device is asked only if another host can follow. It goes by names, so while two
	// machines share the name of the holder it might switch the wrong one off.
	if a.policy.Fence && a.duplicateAt == 0 && j.Possible && !over && a.fencing == 0 && a.fact.Holder != a.node {
		j.FenceAt = max(a.fenceRetryAt, a.fenceFrom())
	}
	return j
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
		j.Due, j.To, j.Reason = true, running[0], "first master: its control plane was running"
	case best != nil:
		j.Due, j.To, j.Reason = true, best.Node, "first master: it has the newest data"
	case other != nil:
		j.Due, j.To, j.Reason = true, other.Node, "first master: no host with data appeared"
	default:
		j.block(ReasonOther, "", "no candidate has a control plane or data")
	}
	if a.fact.Pause != Running {
		j.Due = false
	}
}

// NoteOf returns the note about a node among those of a [Propose], to show it; "" = there is none.
func NoteOf(notes []string, node string) string {
	for _, n := range notes {
		if strings.HasPrefix(n, node+": ") {
			return n
		}
	}
	return ""
}

// CountVoters returns a number of voters in words for people: "1 voter", "3 voters".
func CountVoters(n int) string {
	if n == 1 {
		return "1 voter"
	}
	return fmt.Sprintf("%d voters", n)
}
