package legacy

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// EqualNote is the last note of a term whose master was stopped for a poweroff.
func EqualNote(revision int64, standbys []string) string {
	return fmt.Sprintf("stopped at revision %d with equal replicas on %s", revision, strings.Join(standbys, " "))
}

// EqualAtStop reports whether a term's holder began with all that the master before it had when that was stopped for a
// poweroff. A master that has run again since has added a note, and has moved the revision of a standby that followed it.
func EqualAtStop(notesBefore, notes []string, holder string) bool {
	if len(notesBefore) == 0 {
		return false
	}
	rest, stopped := strings.CutPrefix(notesBefore[len(notesBefore)-1], "stopped at revision ")
	revision, standbys, _ := strings.Cut(rest, " with equal replicas on ")
	return stopped && slices.Contains(strings.Fields(standbys), holder) && slices.ContainsFunc(notes, func(note string) bool {
		return strings.HasPrefix(note, holder+": ready, revision "+revision+",")
	})
}

// IsLossNote reports whether a note says that the last writes may be lost.
func IsLossNote(note string) bool { return strings.HasPrefix(note, "the last writes may be lost") }

// AwaitsFor returns how long the arbiter still waits for the last master, from its verdict on a standby that has restarted.
func AwaitsFor(why string) (time.Duration, bool) {
	_, rest, _ := strings.Cut(why, "; ")
	return durationAfter([]string{rest}, "waiting ")
}
