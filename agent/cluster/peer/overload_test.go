package peer

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/test/memnet"
)

// withSlowPeer runs f with the ports of n1 and n2. n2 needs handshakeTakes for a handshake, and serves h.
func withSlowPeer(t *testing.T, handshakeTakes time.Duration, h http.Handler, f func(t *testing.T, nw *labNet, a, b *Port)) {
	ids := cluster(t, "n1", "n2")
	synctest.Test(t, func(t *testing.T) {
		nw := newLab()
		if handshakeTakes > 0 {
			nw.SetSpeed("n2", int(memnet.HandshakeCost*time.Second/handshakeTakes))
		}
		a, stopA := nw.port(t, ids["n1"], "n1", nil)
		defer stopA()
		b, stopB := nw.port(t, ids["n2"], "n2", h, func(cfg *PortConfig) {
			cfg.Friend = func(string) bool { return true }
			cfg.Why = func(string, []byte) Verdict { return Verdict{} }
		})
		defer stopB()
		f(t, nw, a, b)
		time.Sleep(lateLimit) // the modelled processor cannot be interrupted
	})
}

func withinSecond(f func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	return f(ctx)
}

func callN2(a *Port, path string) error {
	return withinSecond(func(ctx context.Context) error { return a.PostJSON(ctx, "n2", path, nil, nil) })
}

// TestLostGreetingsLeaveRoom: handshakes whose first packet never arrives do not lock their member out.
func TestLostGreetingsLeaveRoom(t *testing.T) {
	withSlowPeer(t, 0, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), func(t *testing.T, _ *labNet, a, _ *Port) {
		addr, err := a.cfg.Resolve("n2")
		if err != nil {
			t.Fatal(err)
		}
		for range maxPendingPerIP {
			c, err := a.cfg.Dial(t.Context(), "tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
		}
		time.Sleep(evictAfter)
		if err := callN2(a, "/who"); err != nil {
			t.Error(err)
		}
	})
}

// TestImpatientCallersShareHandshake: it takes longer than any caller waits, and longer than a stranger's may.
func TestImpatientCallersShareHandshake(t *testing.T) {
	for name, call := range map[string]func(a *Port) error{
		"http": func(a *Port) error { return callN2(a, "/who") },
		"raft": func(a *Port) error {
			_, err := a.RaftLayer().Dial("n2", time.Second)
			return err
		},
		"why": func(a *Port) error {
			return withinSecond(func(ctx context.Context) error {
				_, err := a.Why(ctx, "n2")
				return err
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSlowPeer(t, 7500*time.Millisecond, handler(), func(t *testing.T, nw *labNet, a, _ *Port) {
				attempts := 1
				for ; call(a) != nil; attempts++ {
					if attempts == 20 {
						t.Fatalf("no success after %d handshakes", nw.Handshakes("n2"))
					}
				}
				if n := nw.Handshakes("n2"); n > 2 { // the last caller may have begun its own
					t.Errorf("%d handshakes for %d attempts", n, attempts)
				}
			})
		})
	}
}

// TestLateAnswerKeepsConnection: the handler still learns when its caller gives up.
func TestLateAnswerKeepsConnection(t *testing.T) {
	late := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	withSlowPeer(t, 0, late, func(t *testing.T, nw *labNet, a, _ *Port) {
		for range 5 {
			if err := callN2(a, "/"); !errors.Is(err, context.DeadlineExceeded) {
				t.Error(err)
			}
			time.Sleep(time.Second)
		}
		if n := nw.count(); n != 1 {
			t.Errorf("%d connections", n)
		}
	})
}

func TestHungHandlerLeavesConnectionsForOthers(t *testing.T) {
	var release atomic.Bool
	hung := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		for r.URL.Path == "/hung" && !release.Load() {
			time.Sleep(time.Second)
		}
	})
	withSlowPeer(t, 0, hung, func(t *testing.T, _ *labNet, a, _ *Port) {
		defer release.Store(true)
		var wg sync.WaitGroup
		for range maxToNode {
			wg.Go(func() { _ = callN2(a, "/hung") })
		}
		wg.Wait()
		if err := callN2(a, "/other"); err != nil {
			t.Error(err)
		}
		time.Sleep(lateLimit)
		a.mu.Lock()
		defer a.mu.Unlock()
		if len(a.late) > 0 {
			t.Errorf("it still waits for %v", a.late)
		}
	})
}

func TestRaftWaitsOnlyForLiveHost(t *testing.T) {
	withSlowPeer(t, 0, nil, func(t *testing.T, nw *labNet, a, b *Port) {
		c, err := a.RaftLayer().Dial("n2", time.Second)
		if err != nil {
			t.Fatal(err)
		}
		s, err := b.RaftLayer().Accept()
		if err != nil {
			t.Fatal(err)
		}
		ask := func() (time.Duration, error) {
			begin := time.Now()
			c.SetDeadline(begin.Add(time.Second))
			c.Write([]byte("?"))
			_, err := io.ReadFull(c, make([]byte, 1))
			return time.Since(begin), err
		}
		time.AfterFunc(5*time.Second, func() { s.Write([]byte("!")) })
		if _, err := ask(); err != nil {
			t.Errorf("a late answer: %v", err)
		}
		if took, err := ask(); err == nil || took != lateLimit {
			t.Errorf("no answer: %v after %v", err, took)
		}
		nw.powerCut()
		if took, err := ask(); err == nil || took != time.Second {
			t.Errorf("a dead host: %v after %v", err, took)
		}
	})
}

func TestDeadHandshakeHoldsNobodyUp(t *testing.T) {
	withSlowPeer(t, 0, handler(), func(t *testing.T, nw *labNet, a, _ *Port) {
		dial := a.cfg.Dial
		var once sync.Once
		a.cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			defer once.Do(nw.powerCut)
			return dial(ctx, network, addr)
		}
		if err := callN2(a, "/who"); err == nil {
			t.Fatal("the first connection works")
		}
		if err := callN2(a, "/who"); err != nil {
			t.Error(err)
		}
	})
}

// TestStalledOverTCP asks the real kernel about a peer that reads nothing, and about one that receives nothing.
func TestStalledOverTCP(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := dialTCP(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	s, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	await := func(want bool) {
		t.Helper()
		c.Write([]byte("?"))
		poll := time.NewTicker(10 * time.Millisecond)
		defer poll.Stop()
		limit := time.After(time.Minute)
		for stalled(c) != want {
			select {
			case <-poll.C:
			case <-limit:
				t.Fatalf("stalled is not %v", want)
			}
		}
	}
	await(false)
	raw, err := s.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	// A minimum TTL above the sender's drops every packet. A socket filter would need root on some kernels.
	setMinTTL := func(ttl int) {
		t.Helper()
		raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MINTTL, ttl) })
		if err != nil {
			t.Fatal(err)
		}
	}
	setMinTTL(255)
	await(true)
	setMinTTL(0)
	await(false)
}
