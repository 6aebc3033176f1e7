package etcd

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/replica/revlog"
)

// Endpoint tells how to reach a running etcd. The files are read anew for each connection, because
// kubeadm renews them.
type Endpoint struct {
	URL      string // such as https://127.0.0.1:2379
	CAFile   string // "" for plain HTTP
	CertFile string // client certificate; "" = none
	KeyFile  string
}

// callLimit ends a call that etcd does not answer. On an SD card that is busy, etcd itself gives up after
// seven seconds.
const callLimit = 10 * time.Second

// maxReply limits one answer: a page of values, or the names of all objects.
const maxReply = 256 << 20

// client calls etcd's JSON gateway, which is part of every etcd since 3.4. A gRPC client would be a
// third of relevo's binary.
type client struct {
	url  string
	tls  *tls.Config // nil = plain HTTP
	http *http.Client
	grpc *http.Transport // see rangeRevision
}

func newClient(e Endpoint) (*client, error) {
	t := &http.Transport{MaxIdleConnsPerHost: 2, IdleConnTimeout: time.Minute}
	if e.CAFile != "" {
		ca, err := os.ReadFile(e.CAFile)
		if err != nil {
			return nil, fmt.Errorf("read the CA of etcd: %w", err)
		}
		pool := x509.NewCertPool()
		if !pool.AppendCertsFromPEM(ca) {
			return nil, fmt.Errorf("read the CA of etcd: there is no certificate in %s", e.CAFile)
		}
		t.TLSClientConfig = &tls.Config{RootCAs: pool, MinVersion: tls.VersionTLS12}
		if e.CertFile != "" {
			t.TLSClientConfig.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
				c, err := tls.LoadX509KeyPair(e.CertFile, e.KeyFile)
				return &c, err
			}
		}
	}
	grpc := &http.Transport{TLSClientConfig: t.TLSClientConfig.Clone(), Protocols: new(http.Protocols), DisableCompression: true}
	grpc.Protocols.SetHTTP2(true)
	grpc.Protocols.SetUnencryptedHTTP2(true)
	return &client{strings.TrimSuffix(e.URL, "/"), t.TLSClientConfig.Clone(), &http.Client{Transport: t}, grpc}, nil
}

func (c *client) close() {
	c.http.CloseIdleConnections()
	c.grpc.CloseIdleConnections()
}

// int64s are texts in etcd's JSON.
type integer int64

// UnmarshalJSON reads a number or a text with one.
func (n *integer) UnmarshalJSON(b []byte) error {
	v, err := strconv.ParseInt(strings.Trim(string(b), `"`), 10, 64)
	*n = integer(v)
	return err
}

func (n integer) text() string { return strconv.FormatInt(int64(n), 10) }

type keyValue struct {
	Key     []byte  `json:"key"`
	Create  integer `json:"create_revision"`
	Mod     integer `json:"mod_revision"`
	Version integer `json:"version"`
	Value   []byte  `json:"value"`
	Lease   integer `json:"lease"`
}

func (kv *keyValue) row() revlog.Row {
	r := revlog.Row{ID: int64(kv.Mod), Name: string(kv.Key), CreateRevision: number(int64(kv.Create)), PrevRevision: number(int64(kv.Version)), Lease: number(int64(kv.Lease))}
	if len(kv.Value) > 0 {
		r.Value = kv.Value
	}
	return r
}

type header struct {
	Revision integer `json:"revision"`
}

// refusal is what etcd says when it refuses a call.
type refusal struct {
	Code    int    `json:"code"` // of gRPC
	Message string `json:"message"`
	Error   string `json:"error"` // in 3.5 and before
}

// outOfRange is gRPC's code for a revision that is compacted, or in the future.
const outOfRange = 11

func (r refusal) err() error {
	text := r.Message
	if text == "" {
		text = r.Error
	}
	if r.Code == outOfRange && strings.Contains(text, "compacted") {
		return revlog.ErrCompacted
	}
	return fmt.Errorf("etcd refused: %s (gRPC code %d)", text, r.Code)
}

// post sends a request and returns the response if etcd took it.
func (c *client) post(ctx context.Context, path string, request any) (*http.Response, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp, nil
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
	if err != nil {
		return nil, err
	}
	var r refusal
	if json.Unmarshal(text, &r) != nil || r.Message+r.Error == "" {
		return nil, fmt.Errorf("%s%s answered %s: %.200s", c.url, path, resp.Status, strings.TrimSpace(string(text)))
	}
	return nil, r.err()
}

// call sends a request and reads the answer into reply.
func (c *client) call(ctx context.Context, path string, request, reply any) error {
	ctx, cancel := context.WithTimeoutCause(ctx, callLimit, errors.New("etcd did not answer in time"))
	defer cancel()
	resp, err := c.post(ctx, path, request)
	if err == nil {
		body := io.LimitReader(resp.Body, maxReply)
		err = json.NewDecoder(body).Decode(reply)
		if err == nil {
			_, err = io.Copy(io.Discard, io.LimitReader(body, 4<<10)) // so that the connection is used again
		}
		err = errors.Join(err, resp.Body.Close())
	}
	if cause := context.Cause(ctx); err != nil && cause != nil {
		err = fmt.Errorf("%w: %w", cause, err)
	}
	return err
}

// object is a map of a request's fields.
type object map[string]any

// rangeReply answers a range request.
type rangeReply struct {
	Header header     `json:"header"`
	Kvs    []keyValue `json:"kvs"`
}

// all is the range of every key, in both its fields.
var all = []byte{0}

// revision returns the newest revision.
func (c *client) revision(ctx context.Context) (int64, error) {
	var r struct {
		Header header `json:"header"`
	}
	if err := c.call(ctx, "/v3/maintenance/status", object{}, &r); err != nil {
		return 0, err
	}
	if r.Header.Revision <= 1 { // that of an etcd without any key
		return 0, nil
	}
	return int64(r.Header.Revision), nil
}

// watched is one message of a watch.
type watched struct {
	Result struct {
		Header   header  `json:"header"`
		Created  bool    `json:"created"`
		Canceled bool    `json:"canceled"`
		Compact  integer `json:"compact_revision"`
		Reason   string  `json:"cancel_reason"`
		Fragment bool    `json:"fragment"` // the next message continues this one
		Events   []struct {
			Type string   `json:"type"`
			KV   keyValue `json:"kv"`
		} `json:"events"`
	} `json:"result"`
	Error *refusal `json:"error"`
}

// compacted is the error of a watch that begins below the compaction mark.
type compacted struct{ at int64 }

func (e compacted) Error() string { return fmt.Sprintf("etcd is compacted up to revision %d", e.at) }
func (e compacted) Unwrap() error { return revlog.ErrCompacted }

// watch calls f with the changes from a revision on: all of one or more revisions at once, and none when
// the watch has begun. It returns when f returns false, when ctx ends, or with an error.
func (c *client) watch(ctx context.Context, from int64, f func(rows []revlog.Row) bool) error {
	ctx, cancel := context.WithCancel(ctx) // ends the watch in etcd, too
	defer cancel()
	resp, err := c.post(ctx, "/v3/watch", object{"create_request": object{"key": all, "range_end": all, "start_revision": integer(from).text(), "fragment": true}})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	dec := json.NewDecoder(resp.Body)
	var rows []revlog.Row
	for {
		var m watched
		if err := dec.Decode(&m); err != nil {
			return fmt.Errorf("watch etcd: %w", err)
		}
		r := &m.Result
		switch {
		case m.Error != nil:
			return m.Error.err()
		case r.Compact > 0:
			return compacted{int64(r.Compact)}
		case r.Canceled:
			return fmt.Errorf("etcd ended the watch: %s", r.Reason)
		}
		for i := range r.Events {
			e := &r.Events[i]
			if e.Type == "DELETE" {
				rows = append(rows, deletion(int64(e.KV.Mod), string(e.KV.Key)))
			} else {
				rows = append(rows, e.KV.row())
			}
		}
		if r.Fragment {
			continue
		}
		if len(rows) == 0 && !r.Created {
			continue
		}
		if !f(rows) {
			return nil
		}
		rows = nil
	}
}
