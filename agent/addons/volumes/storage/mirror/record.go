// Package mirror keeps a directory equal to one on another host, and writes only the 4 kB blocks that differ.
//
// [Send] reads the source, first while it is in use and then during a short pause. [Receive] changes the mirror in
// place. Before each change it saves what that destroys in an undo log, so the state before the transfer survives a
// power cut at any moment, and stays available as history: see [Restore] and [RollBack].
// A [Tracker] spares both sides from reading what has not changed, and [Verify] checks what they did not read.
//
// Owners, modes, modification times, extended attributes (with ACLs), hard links, symbolic links and holes are kept.
// Sockets, pipes and devices are not.
package mirror

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path/filepath"
)

// kind tells what a record means. The values are stored in undo logs, and sent between hosts.
type kind byte

const (
	kindDir     kind = 'd' // the path is a directory with these sorted names, separated by NUL
	kindFile    kind = 'f' // the path is a regular file of the size number
	kindData    kind = 'b' // the file has this data at the offset number
	kindAttrs   kind = 'a' // the file or directory has these attributes
	kindSymlink kind = 's' // the path is a symbolic link with these attributes, followed by its target
	kindLink    kind = 'h' // the path is a hard link to this path
	kindAsk     kind = '?' // asks for the checksums of a file that has the size number and these attributes
	kindSums    kind = '=' // the checksums of its blocks; with number 1 the file needs no comparison
	kindPass    kind = 'p' // a pass has ended
	kindStamps  kind = 'i' // a receipt; number 1 = the receiver knows kindMove, or from the sender: the mirror is consistent
	kindMove    kind = 'r' // the entry at the path in data is renamed to this path; in the response, number 1 = it was
	kindAbsent  kind = '-' // in an undo log: the path did not exist
	kindSaved   kind = 'm' // in an undo log: the entry was moved to the log's directory, under this name
)

const (
	maxPath = 4096
	// maxData holds the stamps of 8 million entries, or the names of a directory with 2 million.
	maxData    = 64 << 20
	headerSize = 15
)

// flagSet is the number of a record that says yes.
const flagSet = 1

// ErrDamaged means that a stream or an undo log is not as it was written.
var ErrDamaged = errors.New("damaged record")

type record struct {
	kind   kind
	path   string // relative to the top directory, which is "."
	number int64
	data   []byte
}

// appendTo appends the encoded record to b: kind, length of the path, number, length of the data, path, data, and a
// CRC of all that.
func (r record) appendTo(b []byte) []byte {
	start := len(b)
	b = append(b, byte(r.kind))
	b = binary.BigEndian.AppendUint16(b, uint16(len(r.path)))
	b = binary.BigEndian.AppendUint64(b, uint64(r.number))
	b = binary.BigEndian.AppendUint32(b, uint32(len(r.data)))
	b = append(b, r.path...)
	b = append(b, r.data...)
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b[start:]))
}

// writeTo writes the encoded record in a single call.
func (r record) writeTo(w io.Writer) error {
	_, err := w.Write(r.appendTo(nil))
	return err
}

// readRecord reads what [record.appendTo] has encoded. It fails with [ErrDamaged] for an oversized record, a wrong
// checksum, or a path that leaves the tree.
func readRecord(r io.Reader) (record, error) {
	var header [headerSize]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return record{}, err
	}
	// The header has the kind at offset 0, the length of the path at 1, the number at 3, and the length of the data at
	// 11.
	pathSize := uint32(binary.BigEndian.Uint16(header[1:]))
	dataSize := binary.BigEndian.Uint32(header[11:])
	if pathSize > maxPath || dataSize > maxData {
		return record{}, fmt.Errorf("%w: larger than %d MB", ErrDamaged, maxData>>20)
	}
	end := pathSize + dataSize
	body := make([]byte, end+crc32.Size)
	if _, err := io.ReadFull(r, body); err != nil {
		return record{}, err
	}
	if crc32.Update(crc32.ChecksumIEEE(header[:]), crc32.IEEETable, body[:end]) != binary.BigEndian.Uint32(body[end:]) {
		return record{}, fmt.Errorf("%w: wrong checksum", ErrDamaged)
	}
	rec := record{
		kind:   kind(header[0]),
		path:   string(body[:pathSize]),
		number: int64(binary.BigEndian.Uint64(header[3:])),
		data:   body[pathSize:end],
	}
	if rec.path != "" && !validPath(rec.path) {
		return record{}, fmt.Errorf("%w: invalid path %.200q", ErrDamaged, rec.path)
	}
	return rec, nil
}

// validPath reports whether a path is clean, and stays within the tree.
func validPath(path string) bool {
	return len(path) <= maxPath && filepath.IsLocal(path) && filepath.Clean(path) == path
}

// expect reads a record of one kind.
func expect(r io.Reader, want kind) (record, error) {
	rec, err := readRecord(r)
	if err == nil && rec.kind != want {
		err = fmt.Errorf("%w: kind %q in place of %q", ErrDamaged, rec.kind, want)
	}
	return rec, err
}

// encodeSums serialises checksums, in 8 big-endian bytes each.
func encodeSums(sums []uint64) []byte {
	b := make([]byte, 0, 8*len(sums))
	for _, sum := range sums {
		b = binary.BigEndian.AppendUint64(b, sum)
	}
	return b
}

// decodeSums parses the result of [encodeSums].
func decodeSums(b []byte) []uint64 {
	sums := make([]uint64, len(b)/8)
	for i := range sums {
		sums[i] = binary.BigEndian.Uint64(b[8*i:])
	}
	return sums
}

// pathError adds an operation and a path to an error. It returns nil for nil.
func pathError(op, path string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: path, Err: err}
}
