package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/util/hangup"
)

// Limits that client and server share.
const (
	MaxHeader    = 8 << 10
	AskTimeout   = 5 * time.Second // for the Source to answer one question
	OrderTimeout = 5 * time.Minute // for one order: a master that leaves stops its control plane first
)

// answerTimeout is how long a client waits for the answer to a question.
const answerTimeout = 2 * AskTimeout

// maxAnswer limits the size of an answer: 50 hosts with 100 services each need less than 2 MiB.
const maxAnswer = 8 << 20

// ErrNotRunning means that no agent listens on the socket.
var ErrNotRunning = errors.New("the agent is not running")

// ErrNotAllowed means that this user may not open the socket.
var ErrNotAllowed = errors.New("permission denied")

// Client sends requests to an agent. Its errors are complete messages for people: what was
// asked, why there is no answer, and what to do.
type Client struct {
	// Absent may explain why nothing listens on the socket; nil, or no error = it cannot.
	Absent func() error
	// Err is why the client could not be set up. Each request returns it.
	Err error

	socket string
	where  string // name of the agent in messages if it is not reached over the socket; "" = socket
	http   http.Client
	ahead  atomic.Int64
}

// NewClient returns a client for a socket. It connects with the first request.
func NewClient(socket string) *Client {
	c := &Client{socket: socket}
	c.http.Transport = &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			var d net.Dialer
			conn, err := d.DialContext(ctx, "unix", socket)
			if err != nil {
				return nil, err
			}
			return hangup.Watch(conn), nil
		},
		MaxIdleConns:           1,
		IdleConnTimeout:        30 * time.Second,
		MaxResponseHeaderBytes: MaxHeader,
	}
	return c
}

// Ahead returns how far the clock of this host was ahead of the cluster's time at the last question; 0 = by less
// than a minute.
func (c *Client) Ahead() time.Duration {
	if d := time.Duration(c.ahead.Load()); d.Abs() > time.Minute {
		return d
	}
	return 0
}

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Status returns the state of the cluster.
func (c *Client) Status(ctx context.Context) (Status, error) { return get[Status](ctx, c, "status") }

// Members returns the members of the pool.
func (c *Client) Members(ctx context.Context) (Members, error) {
	return get[Members](ctx, c, "members")
}

// Services returns the services that the cluster offers.
func (c *Client) Services(ctx context.Context) (Services, error) {
	return get[Services](ctx, c, "services")
}

// Browse returns what other hosts announce on the LAN.
func (c *Client) Browse(ctx context.Context) (Services, error) {
	return get[Services](ctx, c, "services?browse")
}

// Health returns the health of the members.
func (c *Client) Health(ctx context.Context) (Health, error) { return get[Health](ctx, c, "health") }

// History returns the changes of master.
func (c *Client) History(ctx context.Context) (History, error) {
	return get[History](ctx, c, "history")
}

func get[T any](ctx context.Context, c *Client, what string) (T, error) {
	return ask[T](ctx, c, http.MethodGet, what, nil)
}

func post[T any](ctx context.Context, c *Client, what string, in any) (T, error) {
	b, err := json.Marshal(in)
	if err != nil {
		var none T
		return none, err
	}
	return ask[T](ctx, c, http.MethodPost, what, bytes.NewReader(b))
}

// Send makes a request, and returns the answer unread. what is the path after /v1/. A body that is too long ends
// one byte after the limit.
func (c *Client) Send(ctx context.Context, method, what string, body io.Reader) (*http.Response, error) {
	if c.Err != nil {
		return nil, c.Err
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://relevo/v1/"+what, body)
	if err != nil {
		return nil, err
	}
	resp, err := c.http.Do(req)
	if err != nil {
		what, _, _ = strings.Cut(what, "?") // messages name what was asked for, not the query
		return nil, c.explain(what, err)
	}
	if at, err := time.Parse(http.TimeFormat, resp.Header.Get("Date")); err == nil && method == http.MethodGet {
		c.ahead.Store(int64(time.Since(at)))
	}
	resp.Body = struct {
		io.Reader
		io.Closer
	}{io.LimitReader(resp.Body, maxAnswer+1), resp.Body}
	return resp, nil
}

func ask[T any](ctx context.Context, c *Client, method, what string, body io.Reader) (T, error) {
	var v T
	err := c.askInto(ctx, method, what, body, &v)
	return v, err
}

// askInto is not generic, so that the binary has its code once and not for each type of response.
func (c *Client) askInto(ctx context.Context, method, what string, body io.Reader, into any) error {
	limit := answerTimeout
	if method == http.MethodPost {
		limit = OrderTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	resp, err := c.Send(ctx, method, what, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	what, _, _ = strings.Cut(what, "?")
	return c.decode(resp, method, what, into)
}

// decode reads a whole response into a value, or returns the failure that it reports.
func (c *Client) decode(resp *http.Response, method, what string, into any) error {
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		return c.explain(what, err)
	}
	if len(b) > maxAnswer {
		return fmt.Errorf("ask the agent for %s: the answer is larger than %d MiB", what, maxAnswer>>20)
	}
	if resp.StatusCode != http.StatusOK {
		var f Failure
		if json.Unmarshal(b, &f) != nil || f.Error == "" {
			f.Error = resp.Status
		}
		if method == http.MethodPost {
			return codedError{f.Error, f.Code} // the person knows what was asked
		}
		return fmt.Errorf("ask the agent for %s: %s", what, f.Error)
	}
	if err := json.Unmarshal(b, into); err != nil {
		return fmt.Errorf("ask the agent for %s: the answer is not understood (is the agent of another version?): %.300s", what, err) // the JSON error may quote the whole answer
	}
	return nil
}

// explain turns an error of the network into a message with advice.
func (c *Client) explain(what string, err error) error {
	var timeout interface{ Timeout() bool }
	var unreached *dialError
	switch {
	case errors.Is(err, context.Canceled):
		return err
	case errors.As(err, &unreached):
		return unreached
	case c.where != "":
		return fmt.Errorf("ask %s for %s: %w", c.where, what, err)
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ECONNREFUSED):
		if c.Absent != nil {
			if why := c.Absent(); why != nil {
				return why
			}
		}
		return fmt.Errorf("%w (nothing listens on %s): start it with `systemctl start relevo`, or see why it stopped with `journalctl -u relevo -n 50`", ErrNotRunning, c.socket)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w on %s: use sudo, or join the group once with `sudo adduser $USER relevo` and log in again", ErrNotAllowed, c.socket)
	case errors.As(err, &timeout) && timeout.Timeout():
		return fmt.Errorf("ask the agent for %s: no answer in time: it may hang, see `journalctl -u relevo -n 50`", what)
	}
	return fmt.Errorf("ask the agent for %s: %w", what, err)
}
