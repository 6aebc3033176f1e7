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

// A revlog.Row represents an entry of etcd's database like this:
//
//	ID               revision; a transaction gives all its changes the same one
//	PrevRevision     version: the number of changes since the object was created
//	CreateRevision   revision in which it was created
//	Lease            lease after whose end etcd deletes the object
//	Deleted          1 for a deletion, which has no other column
//
// The other columns are NULL. An etcd lease is not an entry, and a watch does not report it. So a lease is sent as a
// row of its own before the first row that needs it. That row is named leaseRowName, and has the TTL in PrevRevision.

// leaseRowName is the name of the rows that carry leases. It begins with a byte that no key of Kubernetes has.
const leaseRowName = "\x00relevo/lease"

func leaseRow(revision, lease, ttl int64) revlog.Row {
	return revlog.Row{ID: revision, Name: leaseRowName, Lease: nullIfZero(lease), PrevRevision: nullIfZero(ttl)}
}

// nullIfZero converts a number to a column in which 0 is NULL, so that a row is the same whether it was read from a
// file or from the JSON gateway.
func nullIfZero(v int64) sql.NullInt64 { return sql.NullInt64{Int64: v, Valid: v != 0} }

// entryKey is the key of an entry in keyBucket: a revision, and the index of the change within that revision.
type entryKey struct{ main, sub int64 }

// An encoded entryKey has entryKeyLen bytes: main, '_' and sub. The key of a deletion has tombstoneMark appended.
const (
	entryKeyLen   = 17
	tombstoneMark = 't'
)

func (r entryKey) bytes() []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, entryKeyLen+1), uint64(r.main))
	return binary.BigEndian.AppendUint64(append(b, '_'), uint64(r.sub))
}

var errUnknownEntry = errors.New("the database has an entry that this version of relevo does not know")

// parseEntryKey decodes a key of keyBucket, and reports whether the entry is a deletion.
func parseEntryKey(encoded []byte) (key entryKey, deleted bool, err error) {
	deleted = len(encoded) == entryKeyLen+1 && encoded[entryKeyLen] == tombstoneMark
	if (len(encoded) != entryKeyLen && !deleted) || encoded[8] != '_' {
		return key, false, fmt.Errorf("%w: key %x", errUnknownEntry, encoded)
	}
	key = entryKey{int64(binary.BigEndian.Uint64(encoded)), int64(binary.BigEndian.Uint64(encoded[9:]))}
	if key.main < 0 || key.sub < 0 {
		return key, false, fmt.Errorf("%w: key %x", errUnknownEntry, encoded)
	}
	return key, deleted, nil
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

// parseEntry decodes an entry into a row, and also returns its index within the revision. The row has a Value only if
// withValue is set. That Value points into the database's memory, and is valid only during the transaction.
func parseEntry(key, encoded []byte, withValue bool) (row revlog.Row, sub int64, err error) {
	parsedKey, deleted, err := parseEntryKey(key)
	if err != nil {
		return row, 0, err
	}
	row.ID = parsedKey.main
	malformed := func() (revlog.Row, int64, error) {
		return row, parsedKey.sub, fmt.Errorf("%w: revision %d is malformed", errUnknownEntry, parsedKey.main)
	}
	for len(encoded) > 0 {
		num, typ, n := protowire.ConsumeTag(encoded)
		if n < 0 {
			return malformed()
		}
		encoded = encoded[n:]
		switch {
		case typ == protowire.BytesType && (num == fieldKey || num == fieldValue):
			data, n := protowire.ConsumeBytes(encoded)
			if n < 0 {
				return malformed()
			}
			if num == fieldKey {
				row.Name = string(data)
			} else if withValue && len(data) > 0 {
				row.Value = data
			}
			encoded = encoded[n:]
		case typ == protowire.VarintType:
			value, n := protowire.ConsumeVarint(encoded)
			if n < 0 || (value > math.MaxInt64 && num != fieldLease) {
				return malformed()
			}
			switch num {
			case fieldCreate:
				row.CreateRevision = nullIfZero(int64(value))
			case fieldVersion:
				row.PrevRevision = nullIfZero(int64(value))
			case fieldLease:
				row.Lease = nullIfZero(int64(value))
			}
			encoded = encoded[n:]
		default:
			n := protowire.ConsumeFieldValue(num, typ, encoded)
			if n < 0 {
				return malformed()
			}
			encoded = encoded[n:]
		}
	}
	if deleted {
		row = deletionRow(row.ID, row.Name)
	}
	return row, parsedKey.sub, nil
}

func deletionRow(revision int64, name string) revlog.Row {
	return revlog.Row{ID: revision, Name: name, Deleted: nullIfZero(1)}
}

func isDeleted(r *revlog.Row) bool { return r.Deleted.Int64 != 0 }

// encodeEntry returns the key and the value that etcd stores for a row. sub is the row's index within its revision.
func encodeEntry(row *revlog.Row, sub int64) (key, value []byte) {
	key = entryKey{row.ID, sub}.bytes()
	value = protowire.AppendTag(value, fieldKey, protowire.BytesType)
	value = protowire.AppendString(value, row.Name)
	if isDeleted(row) {
		return append(key, tombstoneMark), value
	}
	appendNonZero := func(num protowire.Number, n int64) {
		if n != 0 {
			value = protowire.AppendVarint(protowire.AppendTag(value, num, protowire.VarintType), uint64(n))
		}
	}
	appendNonZero(fieldCreate, row.CreateRevision.Int64)
	appendNonZero(fieldMod, row.ID)
	appendNonZero(fieldVersion, row.PrevRevision.Int64)
	if len(row.Value) > 0 {
		value = protowire.AppendBytes(protowire.AppendTag(value, fieldValue, protowire.BytesType), row.Value)
	}
	appendNonZero(fieldLease, row.Lease.Int64)
	return key, value
}

// encodeLease returns the key and the value that etcd stores for a lease.
func encodeLease(lease, ttl int64) (key, value []byte) {
	value = protowire.AppendVarint(protowire.AppendTag(nil, storedLeaseID, protowire.VarintType), uint64(lease))
	value = protowire.AppendVarint(protowire.AppendTag(value, storedLeaseTTL, protowire.VarintType), uint64(ttl))
	return binary.BigEndian.AppendUint64(nil, uint64(lease)), value
}

// parseLeaseTTL returns the TTL in seconds from a value of leaseBucket, or 0 if the value has none or is malformed.
func parseLeaseTTL(encoded []byte) int64 {
	for len(encoded) > 0 {
		num, typ, tagLen := protowire.ConsumeTag(encoded)
		if tagLen < 0 || typ != protowire.VarintType {
			return 0
		}
		value, valueLen := protowire.ConsumeVarint(encoded[tagLen:])
		if valueLen < 0 {
			return 0
		}
		if num == storedLeaseTTL {
			return int64(min(value, math.MaxInt32))
		}
		encoded = encoded[tagLen+valueLen:]
	}
	return 0
}

// IsLease reports whether a row only carries the TTL of an etcd lease, and is not a change of a key.
func IsLease(r revlog.Row) bool { return r.Name == leaseRowName }
