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

// Head returns a revision that covers every write that etcd has acknowledged, and every event that it has sent. That
// takes a linearizable read: the watch of this Reader may be behind, and so may a serializable read.
func (r *Reader) Head(ctx context.Context) (int64, error) {
	server, running := r.db.(*live)
	if !running {
		head, _, err := r.db.position(ctx)
		return head, err
	}
	if !server.noGRPC.Load() {
		if rev, err := server.client.rangeRevision(ctx); err == nil || ctx.Err() != nil {
			return rev, err
		}
	}
	// Fall back to the JSON gateway. With --listen-client-http-urls, its address does not serve gRPC.
	var reply rangeReply
	err := server.client.call(ctx, "/v3/kv/range", jsonObject{"key": allKeys}, &reply)
	// The gateway answers where gRPC did not, so later calls skip gRPC.
	if err == nil {
		server.noGRPC.Store(true)
	}
	return int64(reply.Header.Revision), err
}

// grpcHeaderLen is the length of the header of a gRPC message: a flag for compression, and four bytes of length.
const grpcHeaderLen = 5

// rangeRequest is a complete gRPC message: the header (not compressed, three bytes long) and a RangeRequest for the key
// 0x00.
var rangeRequest = []byte{0, 0, 0, 0, 3, 1<<3 | 2, 1, 0}

// rangeRevision returns the revision of a linearizable read, which it sends as gRPC over plain HTTP/2. It is called
// for each response of the API server, and through the JSON gateway it would cost etcd half as much again as the
// write itself.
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
	if err != nil || len(body) < grpcHeaderLen || resp.Trailer.Get("Grpc-Status") != "0" {
		return 0, errors.Join(err, fmt.Errorf("etcd answered %s, with %d bytes", resp.Status, len(body)))
	}
	var encodedHeader []byte
	err = forEachField(body[grpcHeaderLen:], func(num protowire.Number, _ uint64, b []byte) {
		if num == rangeResponseHeader {
			encodedHeader = b
		}
	})
	err = errors.Join(err, forEachField(encodedHeader, func(num protowire.Number, n uint64, _ []byte) {
		if num == headerRevision {
			revision = int64(n)
		}
	}))
	if err == nil && revision <= 0 {
		err = errors.New("the answer of etcd has no revision")
	}
	return revision, err
}
