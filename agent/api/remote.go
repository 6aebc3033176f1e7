package api

import (
	"context"
	"fmt"
	"net"
	"net/http"
)

// NewRemoteClient returns a client that reaches an agent through dial, for instance over the
// peer port. Messages name the agent by where.
func NewRemoteClient(where string, dial func(context.Context) (net.Conn, error)) *Client {
	c := NewClient("")
	c.where = where
	c.http.Transport.(*http.Transport).DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		conn, err := dial(ctx)
		if err != nil {
			return nil, &dialError{where, err}
		}
		return conn, nil
	}
	return c
}

// dialError keeps the message free of what net/http adds.
type dialError struct {
	where string
	err   error
}

func (e *dialError) Error() string { return fmt.Sprintf("reach %s: %v", e.where, e.err) }
func (e *dialError) Unwrap() error { return e.err }
