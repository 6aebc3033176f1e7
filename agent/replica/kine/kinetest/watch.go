package kinetest

import (
	"encoding/binary"
	"io"
	"net/http"
)

// WatchAnswer is the first answer of a watch after it was created.
type WatchAnswer struct {
	Compacted int64 // the watch was refused: everything up to this revision is compacted
	Events    bool  // the watch reported changes
}

// Watch asks for all changes of all keys from a revision on, calls created when kine has
// accepted the watch, and returns its first answer. The watch ends with the test.
func (s *Server) Watch(from int64, created func()) WatchAnswer {
	s.t.Helper()
	// WatchRequest.create_request: key "\0", range_end "\0" (all keys), start_revision.
	create := append(field(1, []byte{0}), field(2, []byte{0})...)
	create = binary.AppendUvarint(append(create, 3<<3), uint64(from))
	msg := field(1, create)
	body, w := io.Pipe()
	defer w.Close() // the stream must stay open until the answer is here
	go func() {     // ends with the pipe
		_, _ = w.Write(append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(msg))), msg...))
	}()
	req, err := http.NewRequestWithContext(s.t.Context(), http.MethodPost, s.url+"/etcdserverpb.Watch/Watch", body)
	if err != nil {
		s.t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/grpc")
	req.Header.Set("Te", "trailers")
	res, err := s.http.Do(req)
	if err != nil {
		s.t.Fatal(err)
	}
	defer res.Body.Close()
	for {
		var frameHeader [5]byte
		if _, err := io.ReadFull(res.Body, frameHeader[:]); err != nil {
			s.t.Fatalf("the watch ended without an answer: %v %v", err, res.Trailer)
		}
		answer := make([]byte, min(binary.BigEndian.Uint32(frameHeader[1:]), 4<<20))
		if _, err := io.ReadFull(res.Body, answer); err != nil {
			s.t.Fatal(err)
		}
		first, wasCreated := watchResponse(answer)
		if first != (WatchAnswer{}) {
			return first
		}
		if wasCreated && created != nil {
			created()
			created = nil
		}
	}
}

// watchResponse decodes a WatchResponse: created, canceled with compact_revision, events.
func watchResponse(b []byte) (first WatchAnswer, created bool) {
	for len(b) > 0 {
		tag, n := binary.Uvarint(b)
		v, m := binary.Uvarint(b[n:])
		b = b[n+m:]
		switch tag {
		case 3 << 3: // field 3, created
			created = v == 1
		case 5 << 3: // field 5, compact_revision
			first.Compacted = int64(v)
		case 11<<3 | 2: // field 11, events
			first.Events = true
		}
		if tag&7 == 2 { // length-delimited: skip the content
			b = b[v:]
		}
	}
	return first, created
}
