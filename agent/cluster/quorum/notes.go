package quorum

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// The replicated state holds some facts only as sentences: in the reason and the notes of a [Change], and in the reason
// of a removal. A field would stop a voter of the previous release, which refuses what it does not know. So these
// sentences are a stored format. This file alone reads them, and their wording must not change. It also writes them,
// except for those of the arbiter, which are in lease/notes.go.

const (
	promotedPart     = " promoted in "
	restoredPart     = "restored "
	restoreAskedPart = "restore asked for by "
	stoppedPart      = "stopped at revision "
	equalPart        = " with equal replicas on "
	leftPart         = "it left the cluster"
)

// RestoreStep is the name of the step with which a promotion begins if it restores a backup.
const RestoreStep = "restore"

// PromotionNote records that node became the master. steps lists the steps, each as its name and its duration.
func PromotionNote(node string, took time.Duration, steps string) string {
	return fmt.Sprintf("%s%s%v: %s", node, promotedPart, took, steps)
}

// PromotedIn returns how long the holder's promotion took. promoted is false until the promotion has ended.
func (c Change) PromotedIn() (took time.Duration, promoted bool) {
	return c.durationAfter(c.Holder + promotedPart)
}

// SilentFor returns for how long the previous master had been unable to write when it was replaced or, if the notes do
// not say that, for how long it had not renewed its lease.
func (c Change) SilentFor() (silence time.Duration, known bool) {
	if stalled, found := c.durationAfter(c.Previous + lease.LastWritePart); found {
		return stalled, true
	}
	return c.durationAfter(c.Previous + lease.RenewedPart)
}

// durationAfter parses the word that follows prefix in the first note that begins with prefix.
func (c Change) durationAfter(prefix string) (d time.Duration, found bool) {
	for _, note := range c.Notes {
		if rest, ok := strings.CutPrefix(note, prefix); ok {
			word, _, _ := strings.Cut(rest, " ")
			d, err := time.ParseDuration(strings.TrimSuffix(word, ":"))
			return d, err == nil
		}
	}
	return 0, false
}

// NoteOn returns the arbiter's first note about node, or "" if there is none.
func (c Change) NoteOn(node string) string {
	for _, note := range c.Notes {
		if strings.HasPrefix(note, node+": ") {
			return note
		}
	}
	return ""
}

// KeptAllWrites reports whether the holder began with every acknowledged write.
func (c Change) KeptAllWrites() bool { return slices.Contains(c.Notes, lease.LosslessNote(c.Holder)) }

// KeptLastingWrites reports whether the holder began with every acknowledged write, apart from Leases and Events.
func (c Change) KeptLastingWrites() bool {
	return c.KeptAllWrites() || (slices.Contains(c.Notes, lease.LastingNote(c.Holder)) && !c.HadTwoMasters())
}

// HadTwoMasters reports whether the previous holder has found that it acknowledged writes during this term.
func (c Change) HadTwoMasters() bool {
	return slices.Contains(c.Notes, lease.TwoMastersNote(c.Previous))
}

// EqualReplicasNote is the last note of a term whose master was stopped for a poweroff. It names the standbys whose
// replicas equal the master's datastore at revision.
func EqualReplicasNote(revision int64, standbys []string) string {
	return fmt.Sprint(stoppedPart, revision, equalPart, strings.Join(standbys, " "))
}

// WithPoweroffProof returns the change with its note on a possible loss of writes replaced by one that none is lost, if
// the term before ended in a poweroff with an [EqualReplicasNote] for the new holder. The arbiter does not read that
// note, so it has recorded a possible loss.
func (c Change) WithPoweroffProof(before Change) Change {
	i := slices.IndexFunc(c.Notes, func(note string) bool { return strings.HasPrefix(note, lease.PossibleLossPart) })
	if i >= 0 && c.beganWithEqualReplica(before) {
		c.Notes = slices.Clone(c.Notes)
		c.Notes[i] = lease.LosslessNote(c.Holder)
	}
	return c
}

// beganWithEqualReplica reports whether the holder began with exactly the data that the master before it had when it
// was stopped for a poweroff. The last note of that master's term must be an [EqualReplicasNote] that names the holder,
// and the holder must have been promoted at the revision in that note. If the old master had run again since, it would
// have added another note, and the standby's revision would have moved.
func (c Change) beganWithEqualReplica(before Change) bool {
	if before.Term+1 != c.Term || len(before.Notes) == 0 {
		return false
	}
	rest, stopped := strings.CutPrefix(before.Notes[len(before.Notes)-1], stoppedPart)
	number, standbys, _ := strings.Cut(rest, equalPart)
	revision, err := strconv.ParseUint(number, 10, 64)
	if !stopped || err != nil || !slices.Contains(strings.Fields(standbys), c.Holder) {
		return false
	}
	return slices.ContainsFunc(c.Notes, func(note string) bool {
		return strings.HasPrefix(note, lease.ReadyNotePrefix(c.Holder, revision))
	})
}

// RestoredReason is the reason of a term that `relevo init --restore` begins. about describes the backup.
func RestoredReason(about string) string { return restoredPart + about }

// RestoreAskedReason is why a master gives its term back for `relevo restore`. about describes the backup.
func RestoreAskedReason(by, about string) string { return restoreAskedPart + by + ": " + about }

// IsRestore reports whether the term began with the restore of a backup. It reads only the beginning of the reason,
// since an operator's text may follow, and the first step of the holder's promotion.
func (c Change) IsRestore() bool {
	if strings.HasPrefix(c.Reason, restoredPart) || strings.HasPrefix(c.Reason, c.Holder+lease.ReleasedPart+": "+restoreAskedPart) {
		return true
	}
	return slices.ContainsFunc(c.Notes, func(note string) bool {
		total, steps, _ := strings.Cut(note, ": ")
		return strings.HasPrefix(total, c.Holder+promotedPart) && strings.HasPrefix(steps, RestoreStep+" ")
	})
}

// NoStandbyCompleteReason extends the reason for a switchover when no standby has all the data, so that master asks for
// the next term itself.
func NoStandbyCompleteReason(reason, master string, cause error) string {
	return reason + "; no standby" + goesOnPart(master) + cause.Error()
}

// NoStandbyComplete reports whether the term stayed with its master because a switchover found no standby with all the
// data, and returns the cause that [NoStandbyCompleteReason] has recorded.
func (c Change) NoStandbyComplete() (cause string, found bool) {
	_, cause, found = strings.Cut(c.Reason, goesOnPart(c.Holder))
	return cause, found
}

// goesOnPart returns the part of a [NoStandbyCompleteReason] by which it is recognised, and which precedes the cause.
func goesOnPart(master string) string { return " has everything, so " + master + " goes on: " }

// LeftReason is the reason for the removal of a host that leaves by itself. why is the operator's reason, or "".
func LeftReason(why string) string {
	if why == "" {
		return leftPart
	}
	return leftPart + ": " + why
}

// HasLeft reports whether the reason for a removal is a [LeftReason], and returns the operator's part of it.
func HasLeft(reason string) (why string, left bool) {
	why, left = strings.CutPrefix(reason, leftPart)
	return strings.TrimPrefix(why, ": "), left
}
