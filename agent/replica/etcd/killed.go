package etcd

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	bolt "go.etcd.io/bbolt"

	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/util/durable"
)

// killedMember implements database for an etcd that has stopped or was killed: its file, together with the changes
// that are only in its log. It writes to neither, so an etcd that starts later finds them unchanged.
type killedMember struct {
	*file
	logOnlyRows []revlog.Row    // the changes that are only in the log
	leases      map[int64]int64 // the TTL of each lease after logOnlyRows; nil = the log has no unapplied entries
	alarms      alarms          // the active alarms after logOnlyRows
	compact     int64           // the highest compaction that an unapplied entry requests
	last        logEntry        // the last entry of the log
}

// OpenMember returns a Reader for the data of an etcd that does not run, whether it stopped in order or was killed.
// dir is the directory "member" of its data directory, which may have been moved or renamed.
func OpenMember(ctx context.Context, dir string) (*Reader, error) {
	r, err := OpenFile(filepath.Join(dir, "snap", "db"))
	if err != nil {
		return nil, err
	}
	k := &killedMember{file: r.db.(*file)}
	if err := k.view(func(tx *bolt.Tx) error { return k.replayLog(ctx, tx, logDir(dir)) }); err != nil {
		return nil, err
	}
	return &Reader{db: k}, nil
}

func logDir(member string) string { return filepath.Join(member, "wal") }

// replayLog works out in memory what etcd would apply from its write-ahead log at its next start: the entries in walDir
// that have not reached the database yet. It stores the resulting rows, leases, alarms and compaction in k, and leaves
// k as it is if there are no such entries.
func (k *killedMember) replayLog(ctx context.Context, tx *bolt.Tx, walDir string) error {
	head, _, err := readPosition(tx)
	if err != nil {
		return err
	}
	var applied uint64 // index of the newest log entry that is applied to the database
	if v := tx.Bucket(metaBucket).Get(appliedIndex); len(v) == 8 {
		applied = binary.BigEndian.Uint64(v)
	}
	entries, err := readLog(walDir, applied)
	if err != nil || len(entries) == 0 {
		return err
	}
	replayed := replay{objects: map[string]revlog.Row{}, leases: map[int64]int64{}, head: max(head, 1)} // an empty etcd is at revision 1
	if replayed.alarms, err = readAlarms(tx); err != nil {
		return err
	}
	if leases := tx.Bucket(leaseBucket); leases != nil {
		cursor := leases.Cursor()
		for id, v := cursor.First(); len(id) == 8; id, v = cursor.Next() {
			replayed.leases[int64(binary.BigEndian.Uint64(id))] = parseLeaseTTL(v)
		}
	}
	// Load the current objects. Walking backwards, the first entry of each key is its newest.
	deleted := map[string]bool{}
	err = forEachEntryBackwards(ctx, tx.Bucket(keyBucket), head, func(k, v []byte) (bool, error) {
		row, _, err := parseEntry(k, v, true)
		if _, ok := replayed.objects[row.Name]; ok || deleted[row.Name] || err != nil {
			return true, err
		}
		if isDeleted(&row) {
			deleted[row.Name] = true
		} else {
			replayed.objects[row.Name] = row
		}
		return true, nil
	})
	if err != nil {
		return err
	}
	for _, logged := range entries {
		if err := replayed.apply(logged.request); err != nil {
			return fmt.Errorf("%w: a request in its log is malformed: %w", revlog.ErrDamaged, err)
		}
	}
	for i := range replayed.rows {
		replayed.rows[i].Value = bytes.Clone(replayed.rows[i].Value) // a value kept from an earlier row points into the database's memory
	}
	k.logOnlyRows = replayed.rows
	k.leases = replayed.leases
	k.compact = replayed.compact
	k.last = entries[len(entries)-1]
	k.alarms = replayed.alarms
	return nil
}

// applyLog writes the changes that are only in the member's log into the database, and advances the applied index so
// that etcd does not apply them again. Both happen in one transaction, so a crash leaves a member that etcd can
// start.
func applyLog(ctx context.Context, tx *bolt.Tx, member string) error {
	var unapplied killedMember
	// leases stays nil if the log has nothing to apply.
	if err := unapplied.replayLog(ctx, tx, logDir(member)); err != nil || unapplied.leases == nil {
		return err
	}
	// etcd may have been killed before it synced the last entries. If a power cut then took them from the log, etcd
	// would give their indexes to new writes, and skip those writes as already applied.
	files, err := logFiles(logDir(member))
	for _, path := range files {
		err = errors.Join(err, durable.Sync(path))
	}
	if err != nil {
		return err
	}
	if err := errors.Join(putRows(tx, unapplied.logOnlyRows), replaceLeases(tx, unapplied.leases), unapplied.alarms.write(tx)); err != nil {
		return err
	}
	_, compact, err := readPosition(tx)
	meta := tx.Bucket(metaBucket)
	if unapplied.compact > compact { // etcd carries it out when it starts
		err = errors.Join(err, meta.Put(scheduledCompact, entryKey{unapplied.compact, 0}.bytes()))
	}
	if meta.Get(appliedTerm) != nil {
		err = errors.Join(err, meta.Put(appliedTerm, binary.BigEndian.AppendUint64(nil, unapplied.last.term)))
	}
	return errors.Join(err, meta.Put(appliedIndex, binary.BigEndian.AppendUint64(nil, unapplied.last.index)))
}

// replaceLeases replaces the leases in the database. leases maps the ID of each lease to its TTL.
func replaceLeases(tx *bolt.Tx, leases map[int64]int64) error {
	if err := tx.DeleteBucket(leaseBucket); err != nil {
		return err
	}
	bucket, err := tx.CreateBucket(leaseBucket)
	if err != nil {
		return err
	}
	for id, ttl := range leases {
		err = errors.Join(err, bucket.Put(encodeLease(id, ttl)))
	}
	return err
}

// position returns the newest revision and the compaction mark, including the changes that are only in etcd's log.
func (k *killedMember) position(ctx context.Context) (head, compact int64, err error) {
	head, compact, err = k.file.position(ctx)
	if n := len(k.logOnlyRows); n > 0 {
		head = k.logOnlyRows[n-1].ID
	}
	return head, max(compact, k.compact), err
}

// logOnlyRowsUpTo returns the changes at or below a revision that are in etcd's log and not yet in its database.
func (k *killedMember) logOnlyRowsUpTo(revision int64) []revlog.Row {
	return k.logOnlyRows[:len(k.logOnlyRows)-len(rowsAbove(k.logOnlyRows, revision))]
}

// objects lists the objects at revision at, without values and leases: those in the database file, updated with the
// changes that are only in etcd's log.
func (k *killedMember) objects(ctx context.Context, at int64) ([]revlog.Row, error) {
	list, err := k.file.objects(ctx, at)
	changed := map[string]revlog.Row{}
	for _, row := range k.logOnlyRowsUpTo(at) {
		changed[row.Name] = row
	}
	list = slices.DeleteFunc(list, func(row revlog.Row) bool { _, ok := changed[row.Name]; return ok })
	for _, row := range changed {
		if !isDeleted(&row) {
			row.Value = nil
			row.Lease = nullIfZero(0)
			list = append(list, row)
		}
	}
	return list, err
}

// fillValues completes rows that have only a revision and a key, from the changes that are only in etcd's log, or else
// from the database file.
func (k *killedMember) fillValues(ctx context.Context, rows []revlog.Row, at int64) error {
	for i := range rows {
		logIndex := slices.IndexFunc(k.logOnlyRows, func(r revlog.Row) bool { return r.ID == rows[i].ID && r.Name == rows[i].Name })
		if logIndex >= 0 {
			rows[i] = k.logOnlyRows[logIndex]
		} else if err := k.file.fillValues(ctx, rows[i:i+1], at); err != nil {
			return err
		}
	}
	return nil
}

// forEachChange calls visit with each change above the revision after, until visit returns false: first those in the
// database file, then those that are only in etcd's log.
func (k *killedMember) forEachChange(ctx context.Context, after int64, visit func(revlog.Row) bool) error {
	if after < k.compact {
		return revlog.ErrCompacted
	}
	more := true
	err := k.file.forEachChange(ctx, after, func(row revlog.Row) bool { more = visit(row); return more })
	for _, row := range rowsAbove(k.logOnlyRows, after) {
		if err != nil || !more {
			break
		}
		more = visit(row)
	}
	return err
}

// ttl returns the TTL of an etcd lease in seconds. The lease may have been granted only in etcd's log.
func (k *killedMember) ttl(ctx context.Context, lease int64) (int64, error) {
	if ttl := k.leases[lease]; ttl > 0 {
		return ttl, nil
	}
	return k.file.ttl(ctx, lease)
}
