package revlog

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
)

// ErrDamaged means that a file is not an intact database.
var ErrDamaged = errors.New("the database is damaged")

// UnknownChecksum is the checksum of a [Survivor] whose row cannot be read.
const UnknownChecksum = 0

var zeroSector [512]byte

// ZeroSectors counts the stretches of zeros in the row's values that are as long as a disk's sector.
func (r *Row) ZeroSectors() int {
	return bytes.Count(r.Value, zeroSector[:]) + bytes.Count(r.OldValue, zeroSector[:])
}

// CheckValues returns ErrDamaged if a value has zeros where Kubernetes writes none. Neither SQLite nor bbolt notices
// the loss of a page that holds nothing but a part of a large value.
func (r *Row) CheckValues() error {
	if strings.HasPrefix(r.Name, "/registry/") && (isZeroed(r.Value) || isZeroed(r.OldValue)) {
		return fmt.Errorf("%w: revision %d of %s reads as zeros in part", ErrDamaged, r.ID, r.Name)
	}
	return nil
}

// isZeroed reports whether a value has zeros where its format (protobuf, encrypted or JSON) allows none. It returns
// false for an unknown format.
func isZeroed(value []byte) bool {
	endsInZeros := bytes.HasSuffix(value, zeroSector[:8])
	switch {
	case bytes.HasPrefix(value, []byte("k8s\x00")): // protobuf: the object may contain zeros, but the envelope's fields follow it
		return endsInZeros
	case bytes.HasPrefix(value, []byte("k8s:enc:")), bytes.HasPrefix(value, []byte(`{"`)):
		return endsInZeros || bytes.Contains(value, zeroSector[:])
	}
	return false
}
