package server

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

// withStreams adds the streams to h, the handler of the socket.
func (s *Server) withStreams(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		serve := s.cfg.Streams[r.URL.Path]
		if serve == nil || r.Method != http.MethodPost {
			h.ServeHTTP(w, r)
			return
		}
		who := s.localCaller(r)
		if err := who.May(actionOf(r), s.cfg.Node); err != nil {
			s.deny(w, who, changeOf(r), err)
			return
		}
		who.Name = cmp.Or(sanitize.Line(r.URL.Query().Get(api.ParamBy), 64), who.Name)
		ctx, cancel := LiftLimits(api.WithWho(r.Context(), who), w)
		defer cancel()
		serve(w, r.WithContext(ctx))
	})
}

// LiftLimits gives a request the time of a stream.
func LiftLimits(ctx context.Context, w http.ResponseWriter) (context.Context, context.CancelFunc) {
	end, c := time.Now().Add(api.StreamLimit), http.NewResponseController(w)
	_, _ = c.SetReadDeadline(end), c.SetWriteDeadline(end) // without deadlines there is nothing to lift
	return context.WithDeadline(ctx, end)
}

// Refuse answers a stream that does not begin.
func Refuse(w http.ResponseWriter, why error) {
	writeError(w, http.StatusServiceUnavailable, why.Error())
}

// Stream answers with what write writes, at once, and then with its error, which it also returns.
func Stream(w http.ResponseWriter, write func(io.Writer) error) error {
	w.Header().Set("Trailer", api.ErrorTrailer)
	out := flushing{w}
	_, err := out.Write(nil)
	if err == nil {
		err = write(out)
	}
	if err != nil {
		w.Header().Set(api.ErrorTrailer, sanitize.Line(err.Error(), api.MaxErrorText))
	}
	return err
}

type flushing struct{ w http.ResponseWriter }

func (f flushing) Write(p []byte) (int, error) {
	n, err := f.w.Write(p)
	if err == nil {
		err = http.NewResponseController(f.w).Flush()
	}
	return n, err
}

// Relay responds with the stream that open returns, or refuses with its error. It returns the error that the client gets.
func Relay(w http.ResponseWriter, open func() (io.ReadCloser, error)) error {
	upstream, err := open()
	if err != nil {
		Refuse(w, err)
		return err
	}
	defer upstream.Close()
	return Stream(w, func(out io.Writer) error {
		_, err := io.Copy(out, upstream)
		return err
	})
}
