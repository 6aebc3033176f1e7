// Package rpc serves the calls between agents: JSON over the peer port.
//
// It knows the calling member from the certificate of the connection. A message comes in and goes
// to the function of a component, whose result goes out. The package touches nothing else.
package rpc

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster/peer"
)

// MaxMessage limits a message in bytes; the largest is a report of a few hundred bytes.
const MaxMessage = 64 << 10

// None is a message without content.
type None struct{}

// Func answers one call. from is the calling member.
type Func[In, Out any] func(ctx context.Context, from string, in In) (Out, error)

// Mux holds all that the components answer: calls of members, other connections to the peer port, and questions of
// people.
type Mux struct {
	http.ServeMux
	Port      peer.PortConfig // with Join, Why, Domains and Uploads
	Questions []server.Question
	Streams   map[string]http.HandlerFunc

	paths  []string
	guests map[string]bool
}

// Serve mounts a handler for something other than JSON. Guests may not call it.
func (m *Mux) Serve(path string, h http.Handler) {
	m.paths = append(m.paths, path)
	m.Handle(path, h)
}

// Stream mounts the handler for a stream of root on this host.
func (m *Mux) Stream(path string, h http.HandlerFunc) {
	if m.Streams == nil {
		m.Streams = map[string]http.HandlerFunc{}
	}
	m.Streams[path] = h
}

// Paths returns every path that is mounted.
func (m *Mux) Paths() []string { return m.paths }

// ForGuests reports whether a guest may call path.
func (m *Mux) ForGuests(path string) bool { return m.guests[path] }

// HandleGuests works like [Handle], and lets guests call, too.
func HandleGuests[In, Out any](m *Mux, path string, f Func[In, Out]) {
	if m.guests == nil {
		m.guests = map[string]bool{}
	}
	m.guests[path] = true
	Handle(m, path, f)
}

// Handle mounts a call. A message that is no valid JSON is refused before f is called. Unknown
// fields are ignored: hosts are upgraded one after the other, so a newer agent may send them.
func Handle[In, Out any](m *Mux, path string, f Func[In, Out]) {
	newMessage := func() any { return new(In) }
	m.mount(path, newMessage, func(ctx context.Context, from string, in any) (any, error) {
		return f(ctx, from, *in.(*In))
	})
}

// mount is not generic, so that the binary has its code once and not for each call.
func (m *Mux) mount(path string, newMessage func() any, f Func[any, any]) {
	m.paths = append(m.paths, path)
	m.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
		from := peer.NodeOf(r)
		if from == "" {
			http.Error(w, "no authenticated peer", http.StatusForbidden)
			return
		}
		in := newMessage()
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, MaxMessage))
		if err == nil {
			err = json.Unmarshal(body, in) // a Decoder would scan the message once more
		}
		if err != nil {
			http.Error(w, fmt.Sprintf("bad message for %s: %v", path, err), http.StatusBadRequest)
			return
		}
		out, err := f(r.Context(), from, in)
		if err != nil {
			w.Header().Set(peer.CodeHeader, string(api.FailureOf(err)))
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		w.Header()["Content-Type"] = nil // no agent reads it, and net/http would guess one
		enc := json.NewEncoder(w)
		enc.SetEscapeHTML(false) // what was signed stays as it is, and "<" is one byte
		enc.Encode(out)
	})
}
