package mirror

import (
	"bytes"
	"encoding/binary"
)

// receipt is what a sender has to know of the transfer before. The receiver stores it unread, as [Received.Stamps].
type receipt struct {
	stamps    []uint64 // sorted
	token     uint64   // see [Sent.Token]
	landmarks []landmark
}

// receiptMark ends a receipt that has more than stamps.
const receiptMark = "receipt1"

// encode returns the stamps, a record for each landmark, the number of stamps, the token and receiptMark.
func (r receipt) encode() []byte {
	b := encodeSums(r.stamps)
	for _, l := range r.landmarks {
		b = record{kind: l.kind, path: l.path, number: int64(l.inode)}.appendTo(b)
	}
	b = binary.BigEndian.AppendUint64(b, uint64(len(r.stamps)))
	b = binary.BigEndian.AppendUint64(b, r.token)
	return append(b, receiptMark...)
}

// decodeReceipt parses the result of [receipt.encode], or the bare stamps of an older release.
func decodeReceipt(b []byte) receipt {
	b, marked := bytes.CutSuffix(b, []byte(receiptMark))
	end := len(b) - 16
	if !marked || end < 0 {
		return receipt{stamps: decodeSums(b)}
	}
	count := binary.BigEndian.Uint64(b[end:])
	if count > uint64(end/8) {
		return receipt{}
	}
	r := receipt{stamps: decodeSums(b[:8*count]), token: binary.BigEndian.Uint64(b[end+8:])}
	for in := bytes.NewReader(b[8*count : end]); in.Len() > 0 && len(r.landmarks) < maxLandmarks; {
		rec, err := readRecord(in)
		if err != nil {
			return receipt{}
		}
		r.landmarks = append(r.landmarks, landmark{kind: rec.kind, path: rec.path, inode: uint64(rec.number)})
	}
	return r
}
