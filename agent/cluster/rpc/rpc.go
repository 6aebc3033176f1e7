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
	"maps"
	"net/http"
	"slices"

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

// Rights names the lowest rank that may make a call, and the lowest that may answer it.
type Rights struct{ Caller, Callee peer.Rank }

// The rights that routes have.
var (
	Anybody        = Rights{peer.Guest, peer.Guest}
	Members        = Rights{peer.Member, peer.Guest}
	MemberToServer = Rights{peer.Member, peer.Server}
	Servers        = Rights{peer.Server, peer.Guest}
	// AmongServers is for what carries keys or data, and for answers that decide what a server runs.
	AmongServers = Rights{peer.Server, peer.Server}
)

// Mux holds all that the components answer: calls of members, other connections to the peer port, and questions of
// people.
type Mux struct {
	http.ServeMux
	Port      peer.PortConfig // with Join, Why, Domains and Uploads
	Questions []server.Question
	Streams   map[string]http.HandlerFunc

	rights map[string]Rights // by path
}

// Serve mounts a handler for something other than JSON.
func (m *Mux) Serve(path string, rights Rights, h http.Handler) {
	m.declare(path, rights)
	m.ServeMux.Handle(path, h)
}

func (m *Mux) declare(path string, rights Rights) {
	if m.rights == nil {
		m.rights = map[string]Rights{}
	}
	m.rights[path] = rights
}

// Stream mounts the handler for a stream of root on this host.
func (m *Mux) Stream(path string, h http.HandlerFunc) {
	if m.Streams == nil {
		m.Streams = map[string]http.HandlerFunc{}
	}
	m.Streams[path] = h
}

// Paths returns every path that is mounted.
func (m *Mux) Paths() []string { return slices.Sorted(maps.Keys(m.rights)) }

// Rights returns those of a path. One that is not mounted as it is, such as the files of a replica, is for servers alone.
func (m *Mux) Rights(path string) Rights {
	if rights, named := m.rights[path]; named {
		return rights
	}
	return AmongServers
}

// Handle mounts a call. A message that is no valid JSON is refused before f is called. Unknown
// fields are ignored: hosts are upgraded one after the other, so a newer agent may send them.
func Handle[In, Out any](m *Mux, path string, rights Rights, f Func[In, Out]) {
	m.declare(path, rights)
	newMessage := func() any { return new(In) }
	m.mount(path, newMessage, func(ctx context.Context, from string, in any) (any, error) {
		return f(ctx, from, *in.(*In))
	})
}

// mount is not generic, so that the binary has its code once and not for each call.
func (m *Mux) mount(path string, newMessage func() any, f Func[any, any]) {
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
