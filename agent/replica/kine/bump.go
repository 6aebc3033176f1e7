package kine

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"

	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/util/durable"
)

// Gap is the number of revisions that a promotion jumps ahead. It must exceed the number of
// writes that the old master can have acknowledged without the standby seeing them. At 1000
// writes/s it lasts a quarter of an hour.
const Gap = 1_000_000

// powerCutGap is the number of revisions that BumpAfterPowerCut jumps ahead. The kernel writes data to disk within half a
// minute, and powerCutGap exceeds the writes acknowledged in that time. It is much less than Gap, so that a standby
// that has missed one or several such jumps is still promoted to revisions beyond all that the old master used.
const powerCutGap = Gap / 10

// Bumped describes a jump of the revisions.
type Bumped struct {
	From int64 // newest revision before the jump
	To   int64 // newest revision after it; everything before is compacted
	// Uncompacted is the error that prevented the compaction, or nil. After a jump without a compaction, kine accepts a
	// watch from a lost revision, and only the API server's cache refuses it.
	Uncompacted error
}

// Bump makes sure that revisions never go back over a promotion: it jumps the log ahead by gap
// and marks everything before as compacted. Called again for the same term it does not jump
// again. kine must not run.
//
// Why it works (read in kine 0.6 to 0.17):
//
//   - kine's current revision is MAX(id), and new rows get their id from AUTOINCREMENT, which
//     never gives less than the highest id ever used. So one row with a high id moves both. It
//     looks exactly like the row with which kine fills a missing id (`gap-<id>`, deleted=1, the
//     rest 0 or NULL). kine never shows that row to a watch, and, because it is deleted, to no
//     list.
//   - The compact revision is MAX(prev_revision) of compact_rev_key. kine refuses a watch or a
//     list at a revision below it with etcd's ErrCompacted, which an API server turns into 410
//     Expired. Clients list again, and see that the last writes of the old master are gone.
//     Without the mark kine would find no rows after the client's revision and say nothing, and
//     the client would believe for ever in what was lost.
//   - The mark is one below the row with the high id. kine's own compactor works only as long
//     as the mark is below the newest revision that it saw when it began. If they were equal,
//     the table would grow until kine is restarted. If the mark were lower still, kine up to
//     0.11.2 would fill every id from there on.
//   - Objects stay: reads at the newest revision take MAX(id) of each name, whatever is
//     compacted.
//
// The id of the gap row is also above the old compaction mark, which may be above MAX(id) if
// the newest rows were tombstones.
//
// The mark may only move past rows that are compacted, so Bump compacts the whole log first; see ErrUnfinished.
// If the rows cannot be deleted, as in a damaged file, the revisions jump and the mark stays; see Bumped.Uncompacted.
func Bump(ctx context.Context, path string, term uint64, gap int64) (Bumped, error) {
	return jumpRevisions(ctx, path, jumpCause{term: term}, gap)
}

// BumpAfterPowerCut jumps the revisions within a term, after the host went down without stopping
// kine. Since 0.16.2 kine does not wait for the disk, so the newest revisions that clients have
// seen may be lost, and would be used a second time. boot names the present boot of the host's
// kernel: called again in the same boot, it does not jump again. A datastore that kine has not
// begun to use stays as it is.
func BumpAfterPowerCut(ctx context.Context, path string, term uint64, boot string) (Bumped, error) {
	if boot == "" {
		return Bumped{}, fmt.Errorf("jump the revision in %s: the kernel's boot ID is unknown", path)
	}
	if offCutJump { // true only in tests
		return Bumped{}, nil
	}
	bumped, err := jumpRevisions(ctx, path, jumpCause{term, boot}, powerCutGap)
	if errors.Is(err, ErrEmpty) || errors.Is(err, errNoMark) {
		return Bumped{}, nil
	}
	return bumped, err
}

// jumpCause tells why revisions jump: a promotion, or the first start after a boot.
type jumpCause struct {
	term uint64
	boot string // the kernel's boot ID; "" = a promotion
}

// errNoMark means that kine's first start, or the first copy, was interrupted.
var errNoMark = errors.New("it has no row " + revlog.CompactKey + ": the replica is incomplete")

// jumpRevisions makes the revisions of a stopped kine jump ahead by gap, so that none that a client has seen is used
// again. It implements Bump and BumpAfterPowerCut: it opens the database, calls compactAndJump, and returns when the result
// is on disk.
func jumpRevisions(ctx context.Context, path string, why jumpCause, gap int64) (Bumped, error) {
	var bumped Bumped
	fail := func(err error) (Bumped, error) { return bumped, fmt.Errorf("jump the revision in %s: %w", path, err) }
	if why.term == 0 || gap <= 0 {
		return fail(fmt.Errorf("term %d and gap %d must be positive", why.term, gap))
	}
	db, walMode, err := openToCheckpoint(ctx, path)
	if err != nil {
		return fail(err)
	}
	defer db.Close()
	if _, err := readSchema(ctx, db); err != nil {
		return fail(err)
	}
	if bumped, err = compactAndJump(ctx, db, why, gap); err != nil {
		return fail(err)
	}
	if err := closeWithoutWAL(ctx, path, db); err != nil {
		return fail(err)
	}
	// Closing has deleted the WAL or the rollback journal, and a power cut could bring that file back. A WAL is
	// harmless, because the database has all its content. A journal would undo the jump, so its deletion has to be
	// synced.
	if walMode {
		return bumped, nil
	}
	if err := durable.Sync(filepath.Dir(path)); err != nil {
		return fail(err)
	}
	return bumped, nil
}

// compactAndJump compacts kine's log, and then makes its revisions jump ahead by gap. If relevo's notes in the database
// show that it has already jumped for this promotion or boot, it only returns the last jump. If the compaction fails,
// it jumps without one, unless a later call can continue the compaction.
func compactAndJump(ctx context.Context, db *sql.DB, why jumpCause, gap int64) (Bumped, error) {
	notes, err := readNotes(ctx, db)
	if err != nil {
		return Bumped{}, err
	}
	if notes.Bumped > why.term {
		return Bumped{}, fmt.Errorf("it has already jumped for the newer term %d", notes.Bumped)
	}
	alreadyJumped := notes.Bumped == why.term
	if why.boot != "" {
		alreadyJumped = notes.Boot == why.boot
	}
	if n := len(notes.Forks); alreadyJumped && n > 0 {
		return Bumped{From: notes.Forks[n-1].From, To: notes.Forks[n-1].Gap}, nil
	}
	marks, err := readMarks(ctx, db)
	if err != nil {
		return Bumped{}, err
	}
	if len(marks.CompactRows) == 0 {
		return Bumped{}, errNoMark
	}
	// Clients may have seen any revision up to here. The newest rows may have been tombstones that
	// were compacted away.
	from := max(marks.Head, marks.HighestUsedID, marks.Compact)
	to := max(from, notes.Floor) + gap // clients of a restored backup may have seen revisions up to Floor
	if offFloor {                      // true only in tests
		to = from + gap
	}
	notes.Bumped = why.term
	notes.Boot = why.boot
	notes.Forks = revlog.AddFork(notes.Forks, revlog.Fork{Term: why.term, From: from, Gap: to})
	bumped := Bumped{From: from, To: to}
	if !offCompactMark { // offCompactMark is true only in tests
		err = compactStopped(ctx, db, marks)
		if err == nil {
			err = writeJump(ctx, db, to, notes, true)
		}
		if err == nil || ctx.Err() != nil || errors.Is(err, ErrUnfinished) {
			return bumped, err
		}
		bumped.Uncompacted = err // jump anyway: this may be the only copy of the data, and kine may still be able to serve it
	}
	return bumped, writeJump(ctx, db, to, notes, false)
}

// writeJump makes to the newest revision, by inserting a placeholder row with that id, and stores relevo's notes in the
// same transaction. With moveMark it also compacts up to just below that row. On a full disk it empties the WAL, which
// frees space, and tries once more.
func writeJump(ctx context.Context, db *sql.DB, to int64, notes revlog.Notes, moveMark bool) error {
	write := func(tx *sql.Tx) error {
		if moveMark {
			marks, err := readMarks(ctx, tx)
			if err != nil {
				return err
			}
			if err := compactRange(ctx, tx, marks.Compact, to-1); err != nil {
				return err
			}
		}
		// Only a replica that still follows a master needs the record of the rows that it has compacted itself.
		if _, err := tx.ExecContext(ctx, `DROP TABLE IF EXISTS `+compactedTable); err != nil {
			return err
		}
		row := gapRow(to)
		if _, err := tx.ExecContext(ctx, `INSERT INTO kine(`+rowColumns+`) VALUES(?,?,?,?,?,?,?,NULL,NULL)`,
			row.ID, row.Name, row.Created, row.Deleted, row.CreateRevision, row.PrevRevision, row.Lease); err != nil {
			return err
		}
		return writeNotes(ctx, tx, notes)
	}
	err := transact(ctx, db, write)
	if isDiskFull(err) && checkpoint(ctx, db) == nil { // the compaction's WAL took the room
		err = transact(ctx, db, write)
	}
	return err
}
