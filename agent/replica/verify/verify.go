// Package verify carries the queries of revlog.Compare from one host to another.
//
// The package knows HTTP and the form of a query, but nothing of databases. The host that compares uses Ask to send
// each query as one GET. On the other host a Handler passes the query to the function that reads the database, and
// answers with JSON of at most maxReply bytes.
package verify

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/replica/revlog"
)

// Path is the URL path at which a Handler is served.
const Path = "/v1/replica/sums"

// maxReply limits the size of an answer, in bytes. A list of rows with the longest keys of Kubernetes needs a quarter
// of that.
const maxReply = 1 << 20

// Handler answers queries about one database. The caller decides who may ask. A query may read
// the whole database, so the handler answers one at a time.
type Handler struct {
	answer revlog.Ask
	slot   chan struct{}
}

// NewHandler returns a Handler. answer reads the database, like Reader.AnswerChecksumQuery.
func NewHandler(answer revlog.Ask) *Handler {
	return &Handler{answer: answer, slot: make(chan struct{}, 1)}
}

// ServeHTTP answers GET with the fields of a revlog.Query as parameters; a missing one is 0. The
// status is 400 for a malformed query, and 503 with a line of text if there is no answer at the
// moment.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet {
		http.Error(w, "only GET", http.StatusMethodNotAllowed)
		return
	}
	q, err := parseQuery(r.URL.Query())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	select {
	case h.slot <- struct{}{}:
		defer func() { <-h.slot }()
	case <-r.Context().Done():
		return
	}
	reply, err := h.answer(r.Context(), q)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(reply) // fails only if the client hung up
}

// parseQuery reads a revlog.Query from the parameters of a request, and validates it.
func parseQuery(params url.Values) (query revlog.Query, err error) {
	var parts int64
	for name, field := range map[string]*int64{"at": &query.At, "after": &query.After, "up_to": &query.UpTo, "parts": &parts} {
		text := params.Get(name)
		if text == "" {
			continue
		}
		if *field, err = strconv.ParseInt(text, 10, 64); err != nil {
			return query, fmt.Errorf("%s=%q is not a number", name, text)
		}
	}
	query.Parts = int(min(max(parts, -1), revlog.MaxParts+1)) // a value out of range stays out of range
	return query, query.Validate()
}

// Getter sends a GET for uri (path and query) to a host. The caller closes the body.
type Getter func(ctx context.Context, uri string) (*http.Response, error)

// Ask returns a function that sends each query of a comparison to another host's Handler through get.
func Ask(get Getter) revlog.Ask {
	return func(ctx context.Context, q revlog.Query) (revlog.Reply, error) {
		params := url.Values{}
		for name, n := range map[string]int64{"at": q.At, "after": q.After, "up_to": q.UpTo, "parts": int64(q.Parts)} {
			params.Set(name, strconv.FormatInt(n, 10))
		}
		resp, err := get(ctx, Path+"?"+params.Encode())
		if err != nil {
			return revlog.Reply{}, fmt.Errorf("request checksums: %w", err)
		}
		defer resp.Body.Close()
		body := io.LimitReader(resp.Body, maxReply)
		if resp.StatusCode != http.StatusOK {
			text, _ := io.ReadAll(io.LimitReader(body, 1<<10))
			return revlog.Reply{}, fmt.Errorf("request checksums: %s (%s)", strings.TrimSpace(string(text)), resp.Status)
		}
		var reply revlog.Reply
		if err := json.NewDecoder(body).Decode(&reply); err != nil {
			return revlog.Reply{}, fmt.Errorf("request checksums: %w", err)
		}
		return reply, nil
	}
}
