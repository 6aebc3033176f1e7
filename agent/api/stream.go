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

	"relevo.dev/relevo/agent/util/hangup"
	"relevo.dev/relevo/agent/util/sanitize"
)

// A stream is a POST whose request or answer is too long for the limits of an order. Only root on this host may
// begin one. Its answer begins before its outcome is known, so an error comes in a trailer.

// StreamLimit limits a stream: a Pi Zero compresses about a megabyte a second.
const StreamLimit = 6 * time.Hour

// The trailer that carries the error of a stream, and the limit of its length.
const (
	ErrorTrailer = "Relevo-Error"
	MaxErrorText = 3000
)

// ErrNoStreams means that an agent does not know a stream.
var ErrNoStreams = errors.New("its relevo does not know this call: upgrade it")

// Streamed returns the body of an answer that server.Stream or server.Refuse gave. An error of the other side is that of its
// last Read.
func Streamed(resp *http.Response) (io.ReadCloser, error) {
	if resp.StatusCode == http.StatusOK {
		return streamed{resp}, nil
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound {
		return nil, ErrNoStreams
	}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 4*MaxErrorText))
	f := Failure{Error: strings.TrimSpace(string(text))} // the peer port refuses in plain text
	_ = json.Unmarshal(text, &f)
	return nil, errors.New(sanitize.Line(cmp.Or(f.Error, resp.Status), MaxErrorText))
}

type streamed struct{ *http.Response }

func (s streamed) Close() error { return s.Body.Close() }

func (s streamed) Read(p []byte) (int, error) {
	n, err := s.Body.Read(p)
	switch {
	case err == io.EOF && s.Trailer.Get(ErrorTrailer) != "":
		err = errors.New(sanitize.Line(s.Trailer.Get(ErrorTrailer), MaxErrorText))
	case errors.Is(err, io.ErrUnexpectedEOF):
		err = errors.New("the agent has ended the connection: `journalctl -u relevo -n 50` shows why")
	}
	return n, err
}

// Stream begins a stream. The caller closes its answer.
func (c *Client) Stream(ctx context.Context, path string, q url.Values, body io.Reader) (io.ReadCloser, error) {
	if c.socket == "" {
		return nil, errors.New("backups and keys do not travel through --context: type this on a server")
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://relevo"+path+"?"+q.Encode(), body)
	if err != nil {
		return nil, err
	}
	resp, err := c.http.Do(hangup.Guard(req))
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
