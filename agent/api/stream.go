package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"relevo.dev/relevo/agent/util/sanitize"
)

// A stream is a POST whose request or answer is too long for the limits of an order. Only root on this host may
// begin one. Its answer begins before its outcome is known, so an error comes in a trailer.

// StreamLimit limits a stream: a Pi Zero compresses about a megabyte a second.
const StreamLimit = 6 * time.Hour

const (
	errorTrailer = "Relevo-Error"
	maxErrorText = 3000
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
		who.Name = cmp.Or(sanitize.Line(r.URL.Query().Get(ParamBy), 64), who.Name)
		ctx, cancel := LiftLimits(withCaller(r.Context(), who), w)
		defer cancel()
		serve(w, r.WithContext(ctx))
	})
}

// LiftLimits gives a request the time of a stream.
func LiftLimits(ctx context.Context, w http.ResponseWriter) (context.Context, context.CancelFunc) {
	end, c := time.Now().Add(StreamLimit), http.NewResponseController(w)
	_, _ = c.SetReadDeadline(end), c.SetWriteDeadline(end) // without deadlines there is nothing to lift
	return context.WithDeadline(ctx, end)
}

// Refuse answers a stream that does not begin.
func Refuse(w http.ResponseWriter, why error) {
	writeError(w, http.StatusServiceUnavailable, why.Error())
}

// Stream answers with what write writes, at once, and then with its error, which it also returns.
func Stream(w http.ResponseWriter, write func(io.Writer) error) error {
	w.Header().Set("Trailer", errorTrailer)
	out := flushing{w}
	_, err := out.Write(nil)
	if err == nil {
		err = write(out)
	}
	if err != nil {
		w.Header().Set(errorTrailer, sanitize.Line(err.Error(), maxErrorText))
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

// ErrNoStreams means that an agent does not know a stream.
var ErrNoStreams = errors.New("its relevo is too old for this: upgrade it")

// Streamed returns the body of an answer that [Stream] or [Refuse] gave. An error of the other side is that of its
// last Read.
func Streamed(resp *http.Response) (io.ReadCloser, error) {
	if resp.StatusCode == http.StatusOK {
		return streamed{resp}, nil
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound {
		return nil, ErrNoStreams
	}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 4*maxErrorText))
	f := Failure{Error: strings.TrimSpace(string(text))} // the peer port refuses in plain text
	_ = json.Unmarshal(text, &f)
	return nil, errors.New(sanitize.Line(cmp.Or(f.Error, resp.Status), maxErrorText))
}

type streamed struct{ *http.Response }

func (s streamed) Close() error { return s.Body.Close() }

func (s streamed) Read(p []byte) (int, error) {
	n, err := s.Body.Read(p)
	switch {
	case err == io.EOF && s.Trailer.Get(errorTrailer) != "":
		err = errors.New(sanitize.Line(s.Trailer.Get(errorTrailer), maxErrorText))
	case errors.Is(err, io.ErrUnexpectedEOF):
		err = errors.New("the agent has ended the connection: `journalctl -u relevo -n 50` shows why")
	}
	return n, err
}

// Stream begins a stream. The caller closes its answer.
func (c *Client) Stream(ctx context.Context, path string, q url.Values, body io.Reader) (io.ReadCloser, error) {
	if c.socket == "" {
		return nil, errors.New("backups and keys do not travel through --context: type this on one of the boards")
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://relevo"+path+"?"+q.Encode(), body)
	if err != nil {
		return nil, err
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, c.explain(strings.ReplaceAll(strings.TrimPrefix(path, "/v1/"), "/", " "), err)
	}
	answer, err := Streamed(resp)
	if errors.Is(err, ErrNoStreams) {
		err = fmt.Errorf("ask the agent of this host: %w, or `sudo systemctl restart relevo`", err)
	}
	return answer, err
}

// EachProgress calls f for each line of a long answer, and closes that.
func EachProgress(answer io.ReadCloser, f func(Progress) error) error {
	defer answer.Close()
	for dec := json.NewDecoder(io.LimitReader(answer, maxAnswer)); ; {
		var p Progress
		if err := dec.Decode(&p); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		sanitize.All(&p, sanitize.MaxItems)
		if err := f(p); err != nil {
			return err
		}
	}
}
