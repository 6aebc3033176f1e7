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

// killed is a database without an etcd, together with the changes that only its log has. It changes neither:
// an etcd that starts on them finds them as they were.
type killed struct {
	*file
	tail    []revlog.Row
	leases  map[int64]int64 // the time of each lease after the tail; nil = the log has nothing new
	alarms  alarms          // after the tail
	compact int64           // asked for in the tail
	last    logEntry        // with which the tail ends
}

// OpenMember returns a Reader for the data of an etcd that does not run, however it has ended. dir is the
// folder "member" of its data directory, wherever that is now.
func OpenMember(ctx context.Context, dir string) (*Reader, error) {
	r, err := OpenFile(filepath.Join(dir, "snap", "db"))
	if err != nil {
		return nil, err
	}
	k := &killed{file: r.db.(*file)}
	if err := k.view(func(tx *bolt.Tx) error { return k.replay(ctx, tx, logDir(dir)) }); err != nil {
		return nil, err
	}
	return &Reader{db: k}, nil
}

func logDir(member string) string { return filepath.Join(member, "wal") }

func (k *killed) replay(ctx context.Context, tx *bolt.Tx, log string) error {
	head, _, err := position(tx)
	if err != nil {
		return err
	}
	var applied uint64 // index of the newest request in the database
	if v := tx.Bucket(metaBucket).Get(appliedIndex); len(v) == 8 {
		applied = binary.BigEndian.Uint64(v)
	}
	entries, err := readLog(log, applied)
	if err != nil || len(entries) == 0 {
		return err
	}
	p := replay{now: map[string]revlog.Row{}, leases: map[int64]int64{}, head: max(head, 1)} // an empty etcd is at revision 1
	if p.alarms, err = readAlarms(tx); err != nil {
		return err
	}
	if b := tx.Bucket(leaseBucket); b != nil {
		c := b.Cursor()
		for id, v := c.First(); len(id) == 8; id, v = c.Next() {
			p.leases[int64(binary.BigEndian.Uint64(id))] = leaseTTL(v)
		}
	}
	gone := map[string]bool{}
	err = backwards(ctx, tx.Bucket(keyBucket), head, func(k, v []byte) (bool, error) {
		row, _, err := parseEntry(k, v, true)
		if _, ok := p.now[row.Name]; ok || gone[row.Name] || err != nil {
			return true, err
		}
		if isDeleted(&row) {
			gone[row.Name] = true
		} else {
			p.now[row.Name] = row
		}
		return true, nil
	})
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := p.apply(e.request); err != nil {
			return fmt.Errorf("%w: a request in its log is malformed: %w", revlog.ErrDamaged, err)
		}
	}
	for i := range p.rows {
		p.rows[i].Value = bytes.Clone(p.rows[i].Value) // that of an old row is memory of the database
	}
	k.tail, k.leases, k.compact, k.last = p.rows, p.leases, p.compact, entries[len(entries)-1]
	k.alarms = p.alarms
	return nil
}

// applyLog writes into the database what only the log of the member has, and notes that it has these entries, so
// that etcd does not apply them again. Both are in one transaction: a crash leaves a member that etcd can start.
func applyLog(ctx context.Context, tx *bolt.Tx, member string) error {
	var k killed
	if err := k.replay(ctx, tx, logDir(member)); err != nil || k.leases == nil {
		return err
	}
	// etcd may have been killed before it synced the last entries. If a power cut took them from the log, etcd
	// would give their indexes to new writes, and skip these as applied.
	files, err := logFiles(logDir(member))
	for _, path := range files {
		err = errors.Join(err, durable.Sync(path))
	}
	if err != nil {
		return err
	}
	if err := errors.Join(putRows(tx, k.tail), replaceLeases(tx, k.leases), k.alarms.write(tx)); err != nil {
		return err
	}
	_, compact, err := position(tx)
	meta := tx.Bucket(metaBucket)
	if k.compact > compact { // etcd carries it out when it starts
		err = errors.Join(err, meta.Put(scheduledCompact, revision{k.compact, 0}.bytes()))
	}
	if meta.Get(appliedTerm) != nil {
		err = errors.Join(err, meta.Put(appliedTerm, binary.BigEndian.AppendUint64(nil, k.last.term)))
	}
	return errors.Join(err, meta.Put(appliedIndex, binary.BigEndian.AppendUint64(nil, k.last.index)))
}

// replaceLeases makes these the only leases in the database, each with its time.
func replaceLeases(tx *bolt.Tx, leases map[int64]int64) error {
	if err := tx.DeleteBucket(leaseBucket); err != nil {
		return err
	}
	b, err := tx.CreateBucket(leaseBucket)
	if err != nil {
		return err
	}
	for id, ttl := range leases {
		err = errors.Join(err, b.Put(leaseEntry(id, ttl)))
	}
	return err
}

func (k *killed) position(ctx context.Context) (head, compact int64, err error) {
	head, compact, err = k.file.position(ctx)
	if n := len(k.tail); n > 0 {
		head = k.tail[n-1].ID
	}
	return head, max(compact, k.compact), err
}

// upTo returns the part of the tail up to a revision.
func (k *killed) upTo(revision int64) []revlog.Row {
	return k.tail[:len(k.tail)-len(above(k.tail, revision))]
}

func (k *killed) objects(ctx context.Context, at int64) ([]revlog.Row, error) {
	list, err := k.file.objects(ctx, at)
	changed := map[string]revlog.Row{}
	for _, r := range k.upTo(at) {
		changed[r.Name] = r
	}
	list = slices.DeleteFunc(list, func(r revlog.Row) bool { _, ok := changed[r.Name]; return ok })
	for _, r := range changed {
		if !isDeleted(&r) {
			r.Value, r.Lease = nil, number(0)
			list = append(list, r)
		}
	}
	return list, err
}

func (k *killed) fill(ctx context.Context, rows []revlog.Row, at int64) error {
	for i := range rows {
		j := slices.IndexFunc(k.tail, func(r revlog.Row) bool { return r.ID == rows[i].ID && r.Name == rows[i].Name })
		if j >= 0 {
			rows[i] = k.tail[j]
		} else if err := k.file.fill(ctx, rows[i:i+1], at); err != nil {
			return err
		}
	}
	return nil
}

func (k *killed) changes(ctx context.Context, after int64, f func(revlog.Row) bool) error {
	if after < k.compact {
		return revlog.ErrCompacted
	}
	more := true
	err := k.file.changes(ctx, after, func(r revlog.Row) bool { more = f(r); return more })
	for _, r := range above(k.tail, after) {
		if err != nil || !more {
			break
		}
		more = f(r)
	}
	return err
}

func (k *killed) ttl(ctx context.Context, lease int64) (int64, error) {
	if ttl := k.leases[lease]; ttl > 0 {
		return ttl, nil
	}
	return k.file.ttl(ctx, lease)
}
