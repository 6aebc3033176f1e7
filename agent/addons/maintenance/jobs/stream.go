package jobs

import (
	"context"
	"io"
	"net/http"
	"net/url"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/rpc"
)

// Request is what a step on the member From asks for. Its Body may go on while it is answered.
type Request struct {
	From  string
	Rank  peer.Rank
	Query url.Values
	Body  io.Reader
}

// Offer mounts a stream by which a step gets something from another board: from that in [api.ParamNode], or else from
// the master. Root asks its own agent, which passes the stream on.
func (r *Runner) Offer(mux *rpc.Mux, path string, rights rpc.Rights, give func(ctx context.Context, out io.Writer, in Request) error) {
	mux.Stream(path, r.forwardStream)
	mux.Serve(path, rights, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		enableFullDuplex(w)
		ctx, cancel := server.LiftLimits(req.Context(), w)
		defer cancel()
		if err := r.cluster.RequireEnrolled(ctx, peer.NodeOf(req)); err != nil {
			server.Refuse(w, err)
			return
		}
		_ = server.Stream(w, func(out io.Writer) error {
			return give(ctx, out, Request{peer.NodeOf(req), r.cluster.Port.CallerRank(ctx), req.URL.Query(), req.Body})
		})
	}))
}

// enableFullDuplex lets the answer begin before the request has ended. What is left of the request spoils the connection.
func enableFullDuplex(w http.ResponseWriter) {
	_ = http.NewResponseController(w).EnableFullDuplex() // each of our servers can
	w.Header().Set("Connection", "close")
}

func (r *Runner) forwardStream(w http.ResponseWriter, req *http.Request) {
	enableFullDuplex(w)
	_ = server.Relay(w, func() (io.ReadCloser, error) { // the caller gets the error
		node := req.URL.Query().Get(api.ParamNode)
		if node == "" {
			master, err := r.cluster.Master(req.Context())
			if err != nil {
				return nil, err
			}
			node = master
		}
		return r.cluster.Stream(req.Context(), node, req.URL.Path, req.URL.Query(), req.Body)
	})
}
