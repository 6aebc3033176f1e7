package lost

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"relevo.dev/relevo/agent/replica/kept"
	"relevo.dev/relevo/agent/replica/revlog"
)

// A master that continues on an older datastore may leave no note of a jump, and then gives out the same revisions
// again. Only the rows show where such histories part.

// initialRevisions are the same in every datastore of kine, so they prove no common history.
const initialRevisions = 2

// findRewind corrects k, which has what the notes say, by the rows.
func findRewind(ctx context.Context, s Store, k *Kept, old, present database) error {
	atMost, noJump := k.Head, k.Term == 0
	if !noJump {
		atMost = min(k.Head, k.Common)
	}
	var p parting
	err := withReader(ctx, s, old.path, func(o Reader) error {
		return withReader(ctx, s, present.path, func(r Reader) (err error) {
			p, err = findParting(ctx, o, r, atMost)
			return err
		})
	})
	if err != nil {
		return markDamaged(s, err)
	}
	for _, f := range old.pos.Notes.Forks { // a replica notes a jump before it has reached it
		if f.Gap <= atMost && slices.Contains(present.pos.Notes.Forks, f) {
			p.common = max(p.common, f.Gap)
		}
	}
	// Within one history, the present database is the longer one and is compacted at least as far, unless it
	// still has the old one's newest row.
	differs := p.conflict || noJump && (k.Head > present.pos.Head || p.onlyPresent > 0 && p.onlyPresent <= old.pos.Compact)
	switch {
	case !differs:
		k.Rewound = slices.ContainsFunc(old.pos.Notes.Forks, func(f revlog.Fork) bool { return f.Term == k.Term })
	case p.common > initialRevisions:
		k.Common, k.Rewound = p.common, true
		// The rows part before any later promotion, which must not get the blame.
		if own := max(1, old.pos.Notes.Term, old.pos.Notes.Bumped); noJump || own < k.Term {
			k.Term = own
		}
	case k.Lost():
		return fmt.Errorf("%w: %w", ErrUnrelated, revlog.ErrMismatch)
	}
	return nil
}

// parting describes the newest row that two databases share, and the rows above it.
type parting struct {
	common      int64 // its revision; 0 = there is none
	conflict    bool  // they have different rows at one revision
	onlyPresent int64 // the lowest revision seen that only the present one has; 0 = none
}

func findParting(ctx context.Context, old, present revlog.Anchored, atMost int64) (p parting, err error) {
	for atMost > 0 {
		theirs, ok, err := present.Anchor(ctx, atMost)
		if err != nil || !ok {
			return p, err
		}
		ours, ok, err := old.Anchor(ctx, theirs.ID)
		switch {
		case err != nil || !ok:
			return p, err
		case ours == theirs:
			p.common = ours.ID
			return p, nil
		case ours.ID == theirs.ID:
			p.conflict = true
		default:
			p.onlyPresent = theirs.ID
		}
		atMost = min(ours.ID, theirs.ID-1, atMost-1)
	}
	return p, nil
}

// Pin keeps a database that was set aside from being pruned, or ends that. The pin also stores where the histories
// part, since a compaction may remove the rows that show it.
func (Places) Pin(k Kept, on bool) error {
	if !on {
		return kept.Unpin(k.Path)
	}
	note, err := json.Marshal(k)
	if err != nil {
		return err
	}
	return kept.Pin(k.Path, note)
}

// pinned returns what Pin has stored about a database.
func pinned(path string, head int64) (k Kept, ok bool) {
	ok = json.Unmarshal(kept.PinNote(path), &k) == nil && k.Head == head
	k.Path = path
	return k, ok
}
