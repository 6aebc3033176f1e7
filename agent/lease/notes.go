package lease

import (
	"fmt"
	"slices"
	"time"
)

// The arbiter writes these sentences into the history of terms, where package quorum reads them again. They are a
// stored format: their wording must not change.

// The fixed parts of the sentences.
const (
	RenewedPart      = ": renewed "
	LastWritePart    = ": could last write "
	ReleasedPart     = " gave the term back"
	PossibleLossPart = "the last writes may be lost, since "
)

// ReadyNotePrefix begins the note on a candidate that may be promoted with the data up to revision.
func ReadyNotePrefix(node string, revision uint64) string {
	return fmt.Sprintf("%s: ready, revision %d,", node, revision)
}

// RenewedNote says how long ago the holder last renewed its lease.
func RenewedNote(holder string, ago time.Duration) string {
	return holder + RenewedPart + ago.Round(10*time.Millisecond).String() + " ago"
}

// LastWriteNote says how long ago a holder that still renewed its lease could last write.
func LastWriteNote(holder string, ago time.Duration) string {
	return holder + LastWritePart + ago.Round(time.Second).String() + " ago"
}

// LosslessNote is among the notes of a term whose holder is known to have every acknowledged write.
func LosslessNote(holder string) string {
	return "no acknowledged write is lost, since " + holder + " has each"
}

// LastingNote is among the notes of a term whose holder is known to have every lasting write, but not the others.
func LastingNote(holder string) string {
	return "no acknowledged write is lost but Leases and Events, since " + holder + " has each"
}

// TwoMastersNote is added to a term that began by the tiebreaker while its previous holder went on. It voids [LastingNote].
func TwoMastersNote(previous string) string {
	return "writes are lost: " + previous + " went on as the master, too, until it heard of this term"
}

// NoteOn returns a [Judgement]'s note on the candidate node, or "" if the arbiter has no verdict on it. The notes begin
// with one for each verdict, in the same order.
func NoteOn(node string, verdicts []Verdict, notes []string) string {
	i := slices.IndexFunc(verdicts, func(v Verdict) bool { return v.Node == node })
	if i < 0 || i >= len(notes) {
		return ""
	}
	return notes[i]
}
