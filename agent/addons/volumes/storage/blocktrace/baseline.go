package blocktrace

import (
	"encoding/binary"
	"io"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
)

// file describes a file of a mirror: outside of dirty it equals what the disk has in extents, and zeros elsewhere.
// The slices are never changed in place, so baselines can share them.
type file struct {
	size    int64
	extents layout
	dirty   mirror.Spans
}

// baseline describes the large files of a mirror, by path, as the transfer with a token has left them.
type baseline struct {
	token uint64
	files map[string]file
}

// encodingVersion begins the saved baselines, which outlive an upgrade.
const encodingVersion = 1

// appendNumbers appends varints.
func appendNumbers(b []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		b = binary.AppendVarint(b, n)
	}
	return b
}

// appendSpans appends what [decoder.spans] reads.
func appendSpans(b []byte, spans mirror.Spans) []byte {
	b = appendNumbers(b, int64(len(spans)))
	for _, s := range spans {
		b = appendNumbers(b, s.Start, s.End-s.Start)
	}
	return b
}

// encodeBaselines returns what decodeBaselines reads.
func encodeBaselines(all []baseline) []byte {
	b := appendNumbers(nil, encodingVersion)
	for _, base := range all {
		b = appendNumbers(b, int64(base.token), int64(len(base.files)))
		for path, f := range base.files {
			b = append(appendNumbers(b, int64(len(path))), path...)
			b = appendSpans(b, f.dirty)
			b = appendNumbers(b, f.size, int64(len(f.extents)))
			for _, e := range f.extents {
				b = appendNumbers(b, e.Start, e.End, e.physical)
			}
		}
	}
	return b
}

// decodeBaselines returns none if one is cut off.
func decodeBaselines(b []byte) (all []baseline) {
	in := decoder{rest: b}
	if in.number() != encodingVersion {
		return nil
	}
	for in.more() {
		base := baseline{token: uint64(in.number()), files: map[string]file{}}
		for range in.count() {
			path := in.text()
			f := file{dirty: in.spans(), size: in.number()}
			for range in.count() {
				f.extents = append(f.extents, extent{Start: in.number(), End: in.number(), physical: in.number()})
			}
			base.files[path] = f
		}
		all = append(all, base)
	}
	if in.err != nil {
		return nil
	}
	return all
}

// decoder reads varints. After an error it returns zeros.
type decoder struct {
	rest []byte
	err  error
}

func (d *decoder) more() bool { return d.err == nil && len(d.rest) > 0 }

func (d *decoder) number() int64 {
	n, size := binary.Varint(d.rest)
	if size <= 0 || d.err != nil {
		d.err = io.ErrUnexpectedEOF
		return 0
	}
	d.rest = d.rest[size:]
	return n
}

// count reads the length of a list, which cannot exceed the bytes that are left.
func (d *decoder) count() int {
	n := d.number()
	if n < 0 || n > int64(len(d.rest)) {
		d.err = io.ErrUnexpectedEOF
		return 0
	}
	return int(n)
}

func (d *decoder) text() string {
	size := d.count()
	text := string(d.rest[:size])
	d.rest = d.rest[size:]
	return text
}

func (d *decoder) spans() (spans mirror.Spans) {
	for range d.count() {
		start := d.number()
		spans = append(spans, mirror.Span{Start: start, End: start + d.number()})
	}
	return spans
}
