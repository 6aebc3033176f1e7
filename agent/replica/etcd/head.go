package etcd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"google.golang.org/protobuf/encoding/protowire"
)

// Head returns a revision that covers every write which etcd has acknowledged, and every event that it has sent.
// Only a linearizable read does: the watch of this Reader may be behind, and so may a serializable read.
func (r *Reader) Head(ctx context.Context) (int64, error) {
	l, runs := r.db.(*live)
	if !runs {
		head, _, err := r.db.position(ctx)
		return head, err
	}
	if !l.noGRPC.Load() {
		if rev, err := l.c.rangeRevision(ctx); err == nil || ctx.Err() != nil {
			return rev, err
		}
	}
	// With --listen-client-http-urls the address of the gateway speaks no gRPC.
	var reply rangeReply
	err := l.c.call(ctx, "/v3/kv/range", object{"key": all}, &reply)
	if err == nil {
		l.noGRPC.Store(true)
	}
	return int64(reply.Header.Revision), err
}

// rangeRequest is a message of gRPC: not compressed, three bytes, and a RangeRequest for the key 0x00.
var rangeRequest = []byte{0, 0, 0, 0, 3, 1<<3 | 2, 1, 0}

// rangeRevision reads by gRPC, which is HTTP/2 with these few bytes. It is asked for each answer of the API, and the
// gateway would cost etcd half as much again as the write itself.
func (c *client) rangeRevision(ctx context.Context) (revision int64, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url+"/etcdserverpb.KV/Range", bytes.NewReader(rangeRequest))
	if err != nil {
		return 0, err
	}
	req.Header = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}}
	resp, err := c.grpc.RoundTrip(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
	if err != nil || len(body) < 5 || resp.Trailer.Get("Grpc-Status") != "0" {
		return 0, errors.Join(err, fmt.Errorf("etcd answered %s, with %d bytes", resp.Status, len(body)))
	}
	var head []byte
	err = fields(body[5:], func(num protowire.Number, _ uint64, b []byte) {
		if num == 1 {
			head = b
		}
	})
	err = errors.Join(err, fields(head, func(num protowire.Number, n uint64, _ []byte) {
		if num == 3 {
			revision = int64(n)
		}
	}))
	if err == nil && revision <= 0 {
		err = errors.New("the answer of etcd has no revision")
	}
	return revision, err
}
