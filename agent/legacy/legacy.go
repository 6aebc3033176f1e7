// Package legacy is the only place that parses relevo's own sentences. Hosts and packages decide by codes. This
// package derives them where there are none: in messages of releases up to c14b2752, and in formats that cannot get a
// field because those releases would reject it (the replicated state, the replication stream).
//
// Those releases parse the same sentences, so their wording must not change where they are written.
package legacy

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// reasons maps a part of a sentence to its code. The first match counts.
var reasons = []struct {
	part   string
	reason lease.Reason
}{
	{"its promotion for term", lease.ReasonPromotionFailed},
	{"it is not below ", lease.ReasonIdentityOutside},
	{"which is not part of the identity", lease.ReasonIdentityLink},
	{"the identity on the master is ", lease.ReasonIdentityMissing},
	{"could not be written to the copy", lease.ReasonUnwritten},
	{"its copy is not complete", lease.ReasonIncomplete},
	{"the stream has stalled", lease.ReasonStalled},
	{"its control plane still runs", lease.ReasonStillRunning},
	{"its copy is of term", lease.ReasonOldTerm},
	{"waits for its lease", lease.ReasonAwaitsLease},
	{"more than max_lag", lease.ReasonLag},
	{"was not in sync when the master was last seen", lease.ReasonOutOfSync},
	{"gave the term back a moment ago", lease.ReasonJustReleased},
	{"configured never to be promoted", lease.ReasonNever},
	{"and is waited for", lease.ReasonAwaitsNewer},
	{"waiting for it", lease.ReasonAwaitsNewer},
	{"restarted since it was in sync", lease.ReasonAwaitsNewer},
	{"the voters are about to ", lease.ReasonJustReady},
	{"is ready to take over", lease.ReasonNobodyReady},
	{"must acknowledge", lease.ReasonMaxFailovers},
}

// Reason returns the code of a sentence that tells why a host is not promoted, or why its replica does not follow.
func Reason(why string) lease.Reason {
	if why == "" {
		return ""
	}
	for _, r := range reasons {
		if strings.Contains(why, r.part) {
			return r.reason
		}
	}
	if phase, ok := strings.CutPrefix(why, "it is "); ok && !strings.Contains(phase, " ") {
		return lease.ReasonChanging
	}
	return lease.ReasonOther
}

// cutNode splits "n1: text". node is "" if the line does not begin with a name.
func cutNode(line string) (node, text string) {
	node, text, found := strings.Cut(line, ": ")
	if !found || strings.Contains(node, " ") {
		return "", line
	}
	return node, text
}

// Blockers reads an arbiter's sentences about why no host is promoted.
func Blockers(lines []string) (out lease.Blockers) {
	for _, line := range lines {
		node, why := cutNode(line)
		out = append(out, lease.Blocker{Reason: Reason(strings.TrimPrefix(why, "not ready: ")), Node: node, Why: why})
	}
	return out
}

// Verdicts reads an arbiter's notes about the candidates.
func Verdicts(notes []string) (out []lease.Verdict) {
	for _, note := range notes {
		node, text := cutNode(note)
		if node == "" {
			continue
		}
		v := lease.Verdict{Node: node}
		_, _ = fmt.Sscanf(strings.TrimPrefix(text, "ready, "), "revision %d", &v.Revision) // there is none before the first master
		_, why, _ := strings.Cut(text, "; ")
		v.Why, v.Reported = strings.CutPrefix(why, "not ready: ")
		v.Reason = Reason(v.Why)
		out = append(out, v)
	}
	return out
}

// APIUnchecked reports whether a master's sentence about its API means that relevo cannot check it.
func APIUnchecked(why string) bool { return strings.HasPrefix(why, "not checked") }

// StoppedUnit returns the unit that an operator has stopped, according to such a sentence.
func StoppedUnit(why string) (unit string, stopped bool) {
	unit, _, stopped = strings.Cut(why, " was stopped by hand")
	return unit, stopped
}

// ServicesUnread reports whether a problem in a member's catalog is that it cannot read the Services of Kubernetes.
func ServicesUnread(text string) bool { return strings.HasPrefix(text, "Services of Kubernetes: ") }

// Unsupported reports whether an agent's error means that it does not know a request, or has no dry run for it.
func Unsupported(text string) bool {
	return strings.Contains(text, "is not understood") || strings.Contains(text, "cannot be tried")
}

// LoginOver reports whether an agent's error means that a login link is used or expired.
func LoginOver(text string) bool { return strings.HasPrefix(text, "this link was used already") }

// AccessRevoked reports whether an arbiter refuses a credential because it was revoked.
func AccessRevoked(why string) bool { return strings.HasSuffix(why, " was revoked") }

// The functions below read the replicated state.

// SilentFor returns for how long the previous master had not renewed its lease, or could not write, from the notes of a term.
func SilentFor(notes []string, previous string) (time.Duration, bool) {
	if stalled, ok := durationAfter(notes, previous+": could last write "); ok {
		return stalled, true
	}
	return durationAfter(notes, previous+": renewed ")
}

// PromotedIn returns how long the promotion of a term's holder took, if it has ended.
func PromotedIn(notes []string, holder string) (time.Duration, bool) {
	return durationAfter(notes, holder+" promoted in ")
}

func durationAfter(notes []string, prefix string) (time.Duration, bool) {
	for _, note := range notes {
		if rest, ok := strings.CutPrefix(note, prefix); ok {
			word, _, _ := strings.Cut(rest, " ")
			d, err := time.ParseDuration(strings.TrimSuffix(word, ":"))
			return d, err == nil
		}
	}
	return 0, false
}

// Lossless reports whether the holder of a term had every acknowledged write, apart from Leases and Events.
func Lossless(notes []string, holder string) bool {
	return slices.Contains(notes, lease.LosslessNote(holder)) || slices.Contains(notes, lease.LastingNote(holder))
}

// NoStandbyComplete returns why a switchover gave the term back to the old master, from the reason of that term.
func NoStandbyComplete(reason, master string) (why string, found bool) {
	_, why, found = strings.Cut(reason, " has everything, so "+master+" goes on: ")
	return why, found
}

// Left reports whether the reason of a removal means that the host has left, and returns the operator's reason.
func Left(reason string) (why string, left bool) {
	why, left = strings.CutPrefix(reason, "it left the cluster")
	return strings.TrimPrefix(why, ": "), left
}

// IsRestore reports whether a term began with `relevo restore` or `relevo init --restore`. It reads only the beginning
// of the reason, since an operator's text may follow, and the first step of the holder's promotion.
func IsRestore(reason string, notes []string, holder string) bool {
	if strings.HasPrefix(reason, "restored ") || strings.HasPrefix(reason, holder+" gave the term back: restore asked for by ") {
		return true
	}
	return slices.ContainsFunc(notes, func(note string) bool {
		total, steps, _ := strings.Cut(note, ": ")
		return strings.HasPrefix(total, holder+" promoted in ") && strings.HasPrefix(steps, "restore ")
	})
}
