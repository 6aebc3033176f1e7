package peer

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// TestStatusError: a refusal is shown in the words of the host that refuses.
func TestStatusError(t *testing.T) {
	for want, e := range map[string]StatusError{
		"n2 says: n4 is alive":                         {"n2", "/v1/order", 503, "n4 is alive", ""},
		"/v1/order on n2: 503 Service Unavailable":     {"n2", "/v1/order", 503, "", ""},
		"/v1/order on n2: 403 Forbidden: who are you?": {"n2", "/v1/order", 403, "who are you?", ""},
	} {
		if got := e.Error(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// slowStart delays the first write, as a slow processor delays a handshake.
type slowStart struct {
	net.Conn
	once sync.Once
}

func (c *slowStart) Write(b []byte) (int, error) {
	c.once.Do(func() { time.Sleep(2 * time.Second) })
	return c.Conn.Write(b)
}

func (c *slowStart) Stalled() bool { return stalled(c.Conn) }

func TestSlowHandshakeServesNextCall(t *testing.T) {
	ids := cluster(t, "n1", "n2")
	synctest.Test(t, func(t *testing.T) {
		nw := newLab()
		a, stopA := nw.port(t, ids["n1"], "n1", nil, func(cfg *PortConfig) {
			cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
				c, err := nw.Dialer("n1")(ctx, network, addr)
				return &slowStart{Conn: c}, err
			}
		})
		defer stopA()
		_, stopB := nw.port(t, ids["n2"], "n2", handler())
		defer stopB()
		for _, want := range []error{context.DeadlineExceeded, nil} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if err := a.PostJSON(ctx, "n2", "/who", nil, nil); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
			cancel()
			time.Sleep(dialTimeout)
		}
	})
}

func TestOnlyPatientCallWaitsForMinutes(t *testing.T) {
	ids := cluster(t, "n1", "n2")
	synctest.Test(t, func(t *testing.T) {
		nw := newLab()
		a, stopA := nw.port(t, ids["n1"], "n1", nil)
		defer stopA()
		_, stopB := nw.port(t, ids["n2"], "n2", http.HandlerFunc(func(http.ResponseWriter, *http.Request) { time.Sleep(3 * time.Minute) }))
		defer stopB()
		if err := a.PostJSON(t.Context(), "n2", "/slow", nil, nil); err == nil {
			t.Error("an ordinary call has waited")
		}
		if err := a.PostJSON(Patiently(t.Context()), "n2", "/slow", nil, nil); err != nil {
			t.Error(err)
		}
	})
}
