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

// callTimeout ends a call that etcd does not answer. On a busy SD card, etcd itself gives up after seven seconds.
const callTimeout = 10 * time.Second

// maxReplyBytes limits the size of one answer: a page of values, or the names of all objects.
const maxReplyBytes = 256 << 20

// client calls etcd's JSON gateway, which is part of every etcd since 3.4. A gRPC client would be a
// third of relevo's binary.
type client struct {
	url  string
	tls  *tls.Config // nil = plain HTTP
	http *http.Client
	grpc *http.Transport // see rangeRevision
}

// newClient returns a client for the etcd at endpoint. It has two transports: one for the JSON gateway, and one with
// HTTP/2 for the single gRPC call of rangeRevision.
func newClient(endpoint Endpoint) (*client, error) {
	transport := &http.Transport{MaxIdleConnsPerHost: 2, IdleConnTimeout: time.Minute}
	if endpoint.CAFile != "" {
		ca, err := os.ReadFile(endpoint.CAFile)
		if err != nil {
			return nil, fmt.Errorf("read the CA of etcd: %w", err)
		}
		pool := x509.NewCertPool()
		if !pool.AppendCertsFromPEM(ca) {
			return nil, fmt.Errorf("read the CA of etcd: there is no certificate in %s", endpoint.CAFile)
		}
		transport.TLSClientConfig = &tls.Config{RootCAs: pool, MinVersion: tls.VersionTLS12}
		if endpoint.CertFile != "" {
			transport.TLSClientConfig.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
				cert, err := tls.LoadX509KeyPair(endpoint.CertFile, endpoint.KeyFile)
				return &cert, err
			}
		}
	}
	grpc := &http.Transport{TLSClientConfig: transport.TLSClientConfig.Clone(), Protocols: new(http.Protocols), DisableCompression: true}
	grpc.Protocols.SetHTTP2(true)
	grpc.Protocols.SetUnencryptedHTTP2(true)
	return &client{strings.TrimSuffix(endpoint.URL, "/"), transport.TLSClientConfig.Clone(), &http.Client{Transport: transport}, grpc}, nil
}

func (c *client) close() {
	c.http.CloseIdleConnections()
	c.grpc.CloseIdleConnections()
}

// jsonInt is an int64 in etcd's JSON, which writes such numbers as strings.
type jsonInt int64

// UnmarshalJSON reads a number, with or without quotes.
func (n *jsonInt) UnmarshalJSON(b []byte) error {
	v, err := strconv.ParseInt(strings.Trim(string(b), `"`), 10, 64)
	*n = jsonInt(v)
	return err
}

func (n jsonInt) decimal() string { return strconv.FormatInt(int64(n), 10) }

// keyValue is etcd's KeyValue as the JSON gateway sends it.
type keyValue struct {
	Key     []byte  `json:"key"`
	Create  jsonInt `json:"create_revision"`
	Mod     jsonInt `json:"mod_revision"`
	Version jsonInt `json:"version"`
	Value   []byte  `json:"value"`
	Lease   jsonInt `json:"lease"`
}

// row converts the entry to the model that kine and etcd share. That model has no column for etcd's version, which goes
// into PrevRevision.
func (kv *keyValue) row() revlog.Row {
	row := revlog.Row{
		ID:             int64(kv.Mod),
		Name:           string(kv.Key),
		CreateRevision: nullIfZero(int64(kv.Create)),
		PrevRevision:   nullIfZero(int64(kv.Version)),
		Lease:          nullIfZero(int64(kv.Lease)),
	}
	if len(kv.Value) > 0 {
		row.Value = kv.Value
	}
	return row
}

type responseHeader struct {
	Revision jsonInt `json:"revision"`
}

// errorReply is the body with which etcd refuses a call.
type errorReply struct {
	Code    int    `json:"code"` // gRPC status code
	Message string `json:"message"`
	Error   string `json:"error"` // the message, in etcd 3.5 and before
}

// grpcOutOfRange is the status code of a request for a revision that is compacted, or in the future.
const grpcOutOfRange = 11

// err converts the reply to an error, which is revlog.ErrCompacted if the requested revision is compacted.
func (r errorReply) err() error {
	text := r.Message
	if text == "" {
		text = r.Error
	}
	if r.Code == grpcOutOfRange && strings.Contains(text, "compacted") {
		return revlog.ErrCompacted
	}
	return fmt.Errorf("etcd refused: %s (gRPC code %d)", text, r.Code)
}

// post sends a request as JSON. If etcd accepts it, post returns the response, whose body the caller closes.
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
	var reply errorReply
	if json.Unmarshal(text, &reply) != nil || reply.Message+reply.Error == "" {
		return nil, fmt.Errorf("%s%s answered %s: %.200s", c.url, path, resp.Status, strings.TrimSpace(string(text)))
	}
	return nil, reply.err()
}

// call sends a request and reads the answer into reply.
func (c *client) call(ctx context.Context, path string, request, reply any) error {
	ctx, cancel := context.WithTimeoutCause(ctx, callTimeout, errors.New("etcd did not answer in time"))
	defer cancel()
	resp, err := c.post(ctx, path, request)
	if err == nil {
		body := io.LimitReader(resp.Body, maxReplyBytes)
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

// jsonObject holds the fields of a request to the JSON gateway.
type jsonObject map[string]any

// rangeReply answers a range request.
type rangeReply struct {
	Header responseHeader `json:"header"`
	Kvs    []keyValue     `json:"kvs"`
}

// allKeys, as both key and range_end of a request, selects every key. As range_end alone, it means "no upper limit".
var allKeys = []byte{0}

// revision returns the newest revision from etcd's status, or 0 if nothing was ever written.
func (c *client) revision(ctx context.Context) (int64, error) {
	var reply struct {
		Header responseHeader `json:"header"`
	}
	if err := c.call(ctx, "/v3/maintenance/status", jsonObject{}, &reply); err != nil {
		return 0, err
	}
	if reply.Header.Revision <= 1 { // an empty etcd is at revision 1
		return 0, nil
	}
	return int64(reply.Header.Revision), nil
}

// watchMessage is one message in the stream of a watch.
type watchMessage struct {
	Result struct {
		Header   responseHeader `json:"header"`
		Created  bool           `json:"created"`
		Canceled bool           `json:"canceled"`
		Compact  jsonInt        `json:"compact_revision"`
		Reason   string         `json:"cancel_reason"`
		Fragment bool           `json:"fragment"` // the next message continues this one
		Events   []struct {
			Type string   `json:"type"`
			KV   keyValue `json:"kv"`
		} `json:"events"`
	} `json:"result"`
	Error *errorReply `json:"error"`
}

// compactedError is the error of a watch that begins below the compaction mark. It carries that mark.
type compactedError struct{ revision int64 }

func (e compactedError) Error() string {
	return fmt.Sprintf("etcd is compacted up to revision %d", e.revision)
}
func (e compactedError) Unwrap() error { return revlog.ErrCompacted }

// watch calls handle with the changes from revision from on. Each call has all changes of one or more revisions,
// except that the first call has none and tells that the watch has begun. watch returns when handle returns false,
// when ctx ends, or at an error.
func (c *client) watch(ctx context.Context, from int64, handle func(rows []revlog.Row) bool) error {
	ctx, cancel := context.WithCancel(ctx) // ends the watch in etcd, too
	defer cancel()
	resp, err := c.post(ctx, "/v3/watch", jsonObject{"create_request": jsonObject{"key": allKeys, "range_end": allKeys, "start_revision": jsonInt(from).decimal(), "fragment": true}})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	decoder := json.NewDecoder(resp.Body)
	var rows []revlog.Row
	for {
		var message watchMessage
		if err := decoder.Decode(&message); err != nil {
			return fmt.Errorf("watch etcd: %w", err)
		}
		result := &message.Result
		switch {
		case message.Error != nil:
			return message.Error.err()
		case result.Compact > 0:
			return compactedError{int64(result.Compact)}
		case result.Canceled:
			return fmt.Errorf("etcd ended the watch: %s", result.Reason)
		}
		for i := range result.Events {
			event := &result.Events[i]
			if event.Type == "DELETE" {
				rows = append(rows, deletionRow(int64(event.KV.Mod), string(event.KV.Key)))
			} else {
				rows = append(rows, event.KV.row())
			}
		}
		if result.Fragment {
			continue
		}
		// A message without events only reports progress.
		if len(rows) == 0 && !result.Created {
			continue
		}
		if !handle(rows) {
			return nil
		}
		rows = nil
	}
}
