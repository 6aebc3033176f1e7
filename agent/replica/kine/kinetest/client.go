package kinetest

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"
)

// Client is an etcd client for kine. It knows what the API server uses and kine accepts: three
// transactions, a compaction and a list. Several goroutines may use it.
type Client struct {
	http *http.Client
	url  string
}

// NewClient returns a client for host:port; dial may be nil. It gives up a connection on which
// nothing comes back for a second, because the host may have no power.
func NewClient(address string, dial func(ctx context.Context, network, address string) (net.Conn, error)) *Client {
	var p http.Protocols
	p.SetUnencryptedHTTP2(true)
	tr := &http.Transport{Protocols: &p, DialContext: dial, HTTP2: &http.HTTP2Config{SendPingTimeout: time.Second, PingTimeout: time.Second}}
	return &Client{http: &http.Client{Transport: tr, Timeout: 30 * time.Second}, url: "http://" + address}
}

// BePatient stops the client from giving up a silent connection, for a server on this machine that may be slow. Call
// it before the first request.
func (c *Client) BePatient() { c.http.Transport.(*http.Transport).HTTP2 = nil }

// Close closes the client's connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Put creates a key, or, if rev is not 0, updates the key whose newest revision is rev. It
// returns the new revision.
func (c *Client) Put(ctx context.Context, key, value string, rev int64) (int64, error) {
	put := field(2, append(field(1, []byte(key)), field(2, []byte(value))...)) // RequestOp.request_put
	txn := append(compare(key, rev), field(2, put)...)
	if rev != 0 {
		txn = append(txn, field(3, field(1, field(1, []byte(key))))...) // TxnRequest.failure: a range request for the key
	}
	return c.txn(ctx, txn)
}

// Delete deletes a key whose newest revision is rev, and returns the revision of the deletion.
func (c *Client) Delete(ctx context.Context, key string, rev int64) (int64, error) {
	onSuccess := field(2, field(3, field(1, []byte(key)))) // TxnRequest.success: a delete request for the key
	onFailure := field(3, field(1, field(1, []byte(key)))) // TxnRequest.failure: a range request for the key
	txn := append(compare(key, rev), onSuccess...)
	return c.txn(ctx, append(txn, onFailure...))
}

// Compact asks for a compaction up to a revision, as an API server does.
func (c *Client) Compact(ctx context.Context, rev int64) error {
	_, err := c.call(ctx, "/etcdserverpb.KV/Compact", binary.AppendUvarint([]byte{1 << 3}, uint64(rev)))
	return err
}

// List returns the newest revision of each key below a prefix, which ends in a slash, and the
// revision of the list.
func (c *Client) List(ctx context.Context, prefix string) (revs map[string]int64, at int64, err error) {
	end := []byte(prefix)
	end[len(end)-1]++ // the first key after all that have the prefix
	answer, err := c.call(ctx, "/etcdserverpb.KV/Range", append(field(1, []byte(prefix)), field(2, end)...))
	if err != nil {
		return nil, 0, err
	}
	revs = map[string]int64{}
	err = forEachField(answer, func(n int, v uint64, data []byte) error { // RangeResponse
		switch n {
		case 1: // header
			at, err = revision(data)
		case 2: // kvs
			var key string
			err = forEachField(data, func(n int, v uint64, data []byte) error { // KeyValue
				switch n {
				case 1: // key
					key = string(data)
				case 3: // mod_revision
					revs[key] = int64(v)
				}
				return nil
			})
		}
		return err
	})
	return revs, at, err
}

// Values returns the values of the keys from key up to end, or with an empty end that of one key.
func (c *Client) Values(ctx context.Context, key, end string) (map[string]string, error) {
	answer, err := c.call(ctx, "/etcdserverpb.KV/Range", append(field(1, []byte(key)), field(2, []byte(end))...))
	if err != nil {
		return nil, err
	}
	values := map[string]string{}
	err = forEachField(answer, func(n int, _ uint64, keyValue []byte) error { // RangeResponse
		if n != 2 {
			return nil
		}
		texts := map[int]string{}
		err := forEachField(keyValue, func(n int, _ uint64, data []byte) error {
			texts[n] = string(data)
			return nil
		})
		values[texts[1]] = texts[5] // KeyValue.key and KeyValue.value
		return err
	})
	return values, err
}

// compare encodes TxnRequest.compare: the mod revision of key equals rev.
func compare(key string, rev int64) []byte {
	c := append([]byte{2 << 3, 2}, field(3, []byte(key))...) // target MOD
	return field(1, binary.AppendUvarint(append(c, 6<<3), uint64(rev)))
}

// field encodes one length-delimited field of a protobuf message.
func field(n int, data []byte) []byte {
	b := binary.AppendUvarint([]byte{byte(n<<3 | 2)}, uint64(len(data)))
	return append(b, data...)
}

// txn sends a transaction, which must succeed, and returns its revision.
func (c *Client) txn(ctx context.Context, msg []byte) (rev int64, err error) {
	answer, err := c.call(ctx, "/etcdserverpb.KV/Txn", msg)
	if err != nil {
		return 0, err
	}
	succeeded := false
	err = forEachField(answer, func(n int, v uint64, data []byte) error { // TxnResponse
		switch n {
		case 1:
			rev, err = revision(data)
		case 2:
			succeeded = v == 1
		}
		return err
	})
	if err == nil && !succeeded {
		err = fmt.Errorf("kine did not carry out the transaction: %q", answer)
	}
	return rev, err
}

// call makes one unary gRPC call.
func (c *Client) call(ctx context.Context, method string, msg []byte) ([]byte, error) {
	body := binary.BigEndian.AppendUint32([]byte{0}, uint32(len(msg)))
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url+method, bytes.NewReader(append(body, msg...)))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/grpc")
	req.Header.Set("Te", "trailers")
	res, err := c.http.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	answer, err := io.ReadAll(res.Body)
	if err != nil {
		return nil, fmt.Errorf("kine: %s: %w", method, err)
	}
	if status := res.Trailer.Get("Grpc-Status") + res.Header.Get("Grpc-Status"); status != "0" || len(answer) < 5 {
		return nil, fmt.Errorf("kine: %s: %s, status %s %s%s", method, res.Status, status, res.Trailer.Get("Grpc-Message"), res.Header.Get("Grpc-Message"))
	}
	return answer[5:], nil // without the gRPC header: a flag and the length
}

// revision reads ResponseHeader.revision.
func revision(header []byte) (rev int64, err error) {
	return rev, forEachField(header, func(n int, v uint64, _ []byte) error {
		if n == 3 {
			rev = int64(v)
		}
		return nil
	})
}

// forEachField calls visit for each field of a protobuf message. It passes a varint in v, and a length-delimited
// field in data. Other wire types are an error.
func forEachField(b []byte, visit func(n int, v uint64, data []byte) error) error {
	for len(b) > 0 {
		tag, n := binary.Uvarint(b)
		if n <= 0 {
			return errUndecodable
		}
		v, m := binary.Uvarint(b[n:])
		wireType := tag & 7 // 0 = varint, 2 = length-delimited
		if m <= 0 || (wireType != 0 && wireType != 2) {
			return errUndecodable
		}
		b = b[n+m:]
		var data []byte
		if wireType == 2 {
			if v > uint64(len(b)) {
				return errUndecodable
			}
			data = b[:v]
			b = b[v:]
		}
		if err := visit(int(tag>>3), v, data); err != nil {
			return err
		}
	}
	return nil
}

var errUndecodable = errors.New("this client cannot decode kine's answer")
