package etcd

import (
	"database/sql"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"google.golang.org/protobuf/encoding/protowire"

	"relevo.dev/relevo/agent/replica/revlog"
)

// A row of the log stands for an entry of etcd's database:
//
//	ID               revision; a transaction gives all its changes the same one
//	PrevRevision     version: the number of changes since the object was created
//	CreateRevision   revision in which it was created
//	Lease            lease after whose end etcd deletes the object
//	Deleted          1 for a deletion, which has no other column
//
// The other columns are NULL. A lease is no entry, and clients are not told of it. So it travels as a row
// of its own, named leaseName, before the first row that needs it, with its time in PrevRevision.

// leaseName begins with a byte that no key of Kubernetes has.
const leaseName = "\x00relevo/lease"

func leaseRow(revision, lease, ttl int64) revlog.Row {
	return revlog.Row{ID: revision, Name: leaseName, Lease: number(lease), PrevRevision: number(ttl)}
}

// number returns NULL for 0, so that a row is the same wherever it was read.
func number(v int64) sql.NullInt64 { return sql.NullInt64{Int64: v, Valid: v != 0} }

// revision is the key of an entry: a revision, and the place of the change within it.
type revision struct{ main, sub int64 }

// revisionLen is the length of an entry's key. A tombstone's is longer by one byte.
const (
	revisionLen = 17
	tombstone   = 't'
)

func (r revision) bytes() []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, revisionLen+1), uint64(r.main))
	return binary.BigEndian.AppendUint64(append(b, '_'), uint64(r.sub))
}

var errEntry = errors.New("the database has an entry that this version of relevo does not know")

func parseRevision(b []byte) (r revision, deleted bool, err error) {
	deleted = len(b) == revisionLen+1 && b[revisionLen] == tombstone
	if len(b) != revisionLen && !deleted || b[8] != '_' {
		return r, false, fmt.Errorf("%w: key %x", errEntry, b)
	}
	r = revision{int64(binary.BigEndian.Uint64(b)), int64(binary.BigEndian.Uint64(b[9:]))}
	if r.main < 0 || r.sub < 0 {
		return r, false, fmt.Errorf("%w: key %x", errEntry, b)
	}
	return r, deleted, nil
}

// Fields of etcd's KeyValue, the value of an entry.
const (
	fieldKey protowire.Number = iota + 1
	fieldCreate
	fieldMod
	fieldVersion
	fieldValue
	fieldLease
)

// parseEntry returns the row of an entry. Its value is memory of the database if full, and nil
// otherwise.
func parseEntry(k, v []byte, full bool) (row revlog.Row, sub int64, err error) {
	rev, deleted, err := parseRevision(k)
	if err != nil {
		return row, 0, err
	}
	row.ID = rev.main
	bad := func() (revlog.Row, int64, error) {
		return row, rev.sub, fmt.Errorf("%w: revision %d is malformed", errEntry, rev.main)
	}
	for len(v) > 0 {
		num, typ, n := protowire.ConsumeTag(v)
		if n < 0 {
			return bad()
		}
		v = v[n:]
		switch {
		case typ == protowire.BytesType && (num == fieldKey || num == fieldValue):
			b, n := protowire.ConsumeBytes(v)
			if n < 0 {
				return bad()
			}
			if num == fieldKey {
				row.Name = string(b)
			} else if full && len(b) > 0 {
				row.Value = b
			}
			v = v[n:]
		case typ == protowire.VarintType:
			u, n := protowire.ConsumeVarint(v)
			if n < 0 || u > math.MaxInt64 && num != fieldLease {
				return bad()
			}
			switch num {
			case fieldCreate:
				row.CreateRevision = number(int64(u))
			case fieldVersion:
				row.PrevRevision = number(int64(u))
			case fieldLease:
				row.Lease = number(int64(u))
			}
			v = v[n:]
		default:
			n := protowire.ConsumeFieldValue(num, typ, v)
			if n < 0 {
				return bad()
			}
			v = v[n:]
		}
	}
	if deleted {
		row = deletion(row.ID, row.Name)
	}
	return row, rev.sub, nil
}

func deletion(revision int64, name string) revlog.Row {
	return revlog.Row{ID: revision, Name: name, Deleted: number(1)}
}

func isDeleted(r *revlog.Row) bool { return r.Deleted.Int64 != 0 }

// entry returns what etcd stores for a row.
func entry(r *revlog.Row, sub int64) (k, v []byte) {
	k = revision{r.ID, sub}.bytes()
	v = protowire.AppendTag(v, fieldKey, protowire.BytesType)
	v = protowire.AppendString(v, r.Name)
	if isDeleted(r) {
		return append(k, tombstone), v
	}
	varint := func(num protowire.Number, n int64) {
		if n != 0 {
			v = protowire.AppendVarint(protowire.AppendTag(v, num, protowire.VarintType), uint64(n))
		}
	}
	varint(fieldCreate, r.CreateRevision.Int64)
	varint(fieldMod, r.ID)
	varint(fieldVersion, r.PrevRevision.Int64)
	if len(r.Value) > 0 {
		v = protowire.AppendBytes(protowire.AppendTag(v, fieldValue, protowire.BytesType), r.Value)
	}
	varint(fieldLease, r.Lease.Int64)
	return k, v
}

// leaseEntry returns what etcd stores for a lease.
func leaseEntry(lease, ttl int64) (k, v []byte) {
	v = protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), uint64(lease))
	v = protowire.AppendVarint(protowire.AppendTag(v, 2, protowire.VarintType), uint64(ttl))
	return binary.BigEndian.AppendUint64(nil, uint64(lease)), v
}

// leaseTTL returns the time in the value of a lease, in seconds; 0 if it has none.
func leaseTTL(v []byte) int64 {
	for len(v) > 0 {
		num, typ, n := protowire.ConsumeTag(v)
		if n < 0 || typ != protowire.VarintType {
			return 0
		}
		u, m := protowire.ConsumeVarint(v[n:])
		if m < 0 {
			return 0
		}
		if num == 2 {
			return int64(min(u, math.MaxInt32))
		}
		v = v[n+m:]
	}
	return 0
}

// IsLease reports whether a row only tells the time of one of etcd's own leases.
func IsLease(r revlog.Row) bool { return r.Name == leaseName }
