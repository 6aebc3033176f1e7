package lost

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"relevo.dev/relevo/agent/replica/kept"
	"relevo.dev/relevo/agent/replica/revlog"
)

// A master that continues on an older state of its datastore may leave no note of a jump, and then gives out the same
// revisions again. Only the rows show where such histories diverge.

// initialRevisions is the number of rows that every datastore of kine begins with. They prove no common history.
const initialRevisions = 2

// correctForRewind detects that a master continued on an older state of its datastore (a rewind), which leaves no trace
// in the promotions that a database has noted. result so far rests on those notes alone. If the rows of the two
// databases diverge earlier than the notes say, it lowers result.Common and sets result.Rewound. The error is
// ErrUnrelated if the notes show lost writes, but the rows show no common history.
func correctForRewind(ctx context.Context, store Store, result *Kept, old, present database) error {
	notesShowNoLoss := result.Term == 0
	atMost := result.Head
	if !notesShowNoLoss {
		atMost = min(result.Head, result.Common)
	}
	var rows rowComparison
	err := withReader(ctx, store, old.path, func(oldReader Reader) error {
		return withReader(ctx, store, present.path, func(presentReader Reader) (err error) {
			rows, err = findCommonRow(ctx, oldReader, presentReader, atMost)
			return err
		})
	})
	if err != nil {
		return markDamaged(store, err)
	}
	// A shared jump proves a common history up to its target, but only if the old database has got that far: a replica
	// notes a jump before it has reached it.
	for _, fork := range old.pos.Notes.Forks {
		if fork.Gap <= atMost && slices.Contains(present.pos.Notes.Forks, fork) {
			rows.common = max(rows.common, fork.Gap)
		}
	}
	// Within one history, the present database is the longer one. It is also compacted at least as far, unless it
	// still has the old one's newest row.
	oldIsLonger := result.Head > present.pos.Head
	oldIsMoreCompacted := rows.onlyPresent > 0 && rows.onlyPresent <= old.pos.Compact
	rowsDiverge := rows.conflict || (notesShowNoLoss && (oldIsLonger || oldIsMoreCompacted))
	switch {
	case !rowsDiverge:
		// If the old database itself has a jump of the term that lacks its writes, they were lost within that term.
		result.Rewound = slices.ContainsFunc(old.pos.Notes.Forks, func(f revlog.Fork) bool { return f.Term == result.Term })
	case rows.common > initialRevisions:
		result.Common = rows.common
		result.Rewound = true
		// The rows diverge before any later promotion, so the loss belongs to the old database's own term.
		if oldTerm := max(1, old.pos.Notes.Term, old.pos.Notes.Bumped); notesShowNoLoss || oldTerm < result.Term {
			result.Term = oldTerm
		}
	case result.HasLostWrites():
		return fmt.Errorf("%w: %w", ErrUnrelated, revlog.ErrMismatch)
	}
	return nil
}

// rowComparison describes the newest row that two databases share, and the rows above it.
type rowComparison struct {
	common      int64 // revision of the shared row; 0 = there is none
	conflict    bool  // the databases have different rows at the same revision
	onlyPresent int64 // the lowest revision seen that only the present one has; 0 = none
}

// findCommonRow walks both databases back from revision atMost until it finds a row that is equal in both. Each step
// asks for an anchor: the revision and checksum of the newest row at or below a revision.
func findCommonRow(ctx context.Context, old, present revlog.Anchored, atMost int64) (result rowComparison, err error) {
	for atMost > 0 {
		presentRow, ok, err := present.Anchor(ctx, atMost)
		if err != nil || !ok {
			return result, err
		}
		oldRow, ok, err := old.Anchor(ctx, presentRow.ID)
		switch {
		case err != nil || !ok:
			return result, err
		case oldRow == presentRow:
			result.common = oldRow.ID
			return result, nil
		case oldRow.ID == presentRow.ID:
			result.conflict = true
		default:
			result.onlyPresent = presentRow.ID
		}
		atMost = min(oldRow.ID, presentRow.ID-1, atMost-1)
	}
	return result, nil
}

// Pin protects a database that was set aside from being pruned, or with pin false ends that protection. The pin also
// stores where the histories diverge, because a compaction may remove the rows that show it.
func (Places) Pin(old Kept, pin bool) error {
	if !pin {
		return kept.Unpin(old.Path)
	}
	note, err := json.Marshal(old)
	if err != nil {
		return err
	}
	return kept.Pin(old.Path, note)
}

// readPin returns the description of an old database that [Places.Pin] has stored beside it. ok is false if there is
// none, or if it is outdated because the database's newest revision is no longer the stored one.
func readPin(path string, head int64) (k Kept, ok bool) {
	ok = json.Unmarshal(kept.PinNote(path), &k) == nil && k.Head == head
	k.Path = path
	return k, ok
}
