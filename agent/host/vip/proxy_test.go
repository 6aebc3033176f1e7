package vip

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// labCandidates are the other candidates of a host in the lab.
type labCandidates struct {
	connect   chan<- func() // runs something on that host
	addresses []netip.Addr
}

func (c labCandidates) Addresses() []netip.Addr { return c.addresses }

func (c labCandidates) Answers(ctx context.Context, ip netip.Addr, limit time.Duration) bool {
	result := make(chan error, 1)
	select {
	case c.connect <- func() {
		_, err := (&net.Dialer{Timeout: limit}).DialContext(ctx, "tcp4", netip.AddrPortFrom(ip, 7947).String())
		result <- err
	}:
		return errors.Is(<-result, syscall.ECONNREFUSED)
	case <-ctx.Done():
		return false
	}
}

// proxyLab has a master with the address, and a standby that knows it.
type proxyLab struct {
	router, master, standby *labHost
	address                 *Address // the standby's
}

func newProxyLab(t *testing.T) proxyLab {
	router, hosts := bridgedLab(t, "10.77.0.1", "10.77.0.2")
	l := proxyLab{router: router, master: hosts[0], standby: hosts[1]}
	l.master.do(func() error { return l.master.address(nil).Claim(t.Context(), 1) })
	l.standby.learn(l.master.ip, l.master.card(), netlink.NUD_STALE)
	connect := make(chan func())
	l.standby.start(func(ctx context.Context) {
		for {
			select {
			case f := <-connect:
				f()
			case <-ctx.Done():
				return
			}
		}
	})
	l.address = l.standby.address(labCandidates{connect, []netip.Addr{l.master.ip}})
	return l
}

func (l proxyLab) addProxy() {
	l.router.answerInPlaceOf(l.master, labVIP)
	l.router.answerInPlaceOf(l.master, l.master.ip)
}

func (l proxyLab) release() {
	l.master.do(func() error { return Remove(l.master.t.Context(), labVIP, l.address.cfg.Log) })
}

// kill silences the master. Its port stays up, as a station stays associated.
func (l proxyLab) kill() {
	l.release()
	l.master.do(func() error { return netlink.AddrDel(l.master.link, addr(l.master.ip.String()+"/16")) })
}

// block lets the standby's ARP through to the master, but no connection.
func (l proxyLab) block() {
	l.standby.do(func() error {
		return netlink.RouteAdd(&netlink.Route{Dst: addr("10.77.0.0/24").IPNet, Type: unix.RTN_BLACKHOLE})
	})
}

func (l proxyLab) borrow() { l.standby.do(func() error { return l.address.Retain(time.Hour) }) }

// TestProxyARP: only a proxy's answer for a silent candidate is disregarded.
func TestProxyARP(t *testing.T) {
	const enough = 500 * time.Millisecond // for a connection on a busy machine
	foreign := func(l proxyLab) { l.address.cfg.Candidates = labCandidates{} }
	type steps []func(proxyLab)
	for name, c := range map[string]struct {
		steps steps
		owned bool
	}{
		"a dead master":                           {steps{proxyLab.addProxy, proxyLab.kill}, false},
		"a dead master, seen by a borrower":       {steps{proxyLab.addProxy, proxyLab.kill, proxyLab.borrow}, false},
		"a master that has given it up":           {steps{proxyLab.addProxy, proxyLab.release}, false},
		"a live master":                           {steps{proxyLab.addProxy}, true},
		"a live master, seen by a borrower":       {steps{proxyLab.addProxy, proxyLab.borrow}, true},
		"a foreign device that sleeps":            {steps{proxyLab.addProxy, proxyLab.kill, foreign}, true},
		"a blocked master, and there is no proxy": {steps{proxyLab.block}, true},
		"a live master, and there is no proxy":    {nil, true},
	} {
		t.Run(name, func(t *testing.T) {
			l := newProxyLab(t)
			for _, step := range c.steps {
				step(l)
			}
			var heard Heard
			l.standby.do(func() (err error) {
				heard, err = l.address.Listen(t.Context(), enough, false)
				return err
			})
			if bytes.Equal(heard.Owner, l.master.card()) != c.owned || bytes.Equal(heard.proxied, l.master.card()) == c.owned {
				t.Errorf("heard %+v", heard)
			}
		})
	}
}

// hookedCandidates calls a function between the answer to a probe and the decoy.
type hookedCandidates struct {
	Candidates
	hook func()
}

func (c hookedCandidates) Addresses() []netip.Addr {
	c.hook()
	return c.Candidates.Addresses()
}

// TestProxyLearnsOfMove: the proxy's last answer does not drive the borrower away.
func TestProxyLearnsOfMove(t *testing.T) {
	l := newProxyLab(t)
	hook := func() {}
	l.address.cfg.Candidates = hookedCandidates{l.address.cfg.Candidates, func() { hook() }}
	l.addProxy()
	l.kill()
	l.borrow()
	listen := func() {
		l.standby.run(func() {
			if heard, err := l.address.Listen(t.Context(), 500*time.Millisecond, true); heard.Owner != nil || heard.proxied == nil {
				t.Errorf("heard %+v, %v", heard, err)
			}
		})
	}
	listen()
	hook = func() { l.router.learn(labVIP, l.standby.card(), netlink.NUD_PERMANENT) }
	listen()
}

// TestRetainerBehindProxy: a master that takes no connection is found by its own probes.
func TestRetainerBehindProxy(t *testing.T) {
	l := newProxyLab(t)
	l.addProxy()
	l.block()
	l.master.start(func(ctx context.Context) {
		for a := l.master.address(nil); ctx.Err() == nil; {
			_, _ = a.Listen(ctx, 10*time.Millisecond, false)
		}
	})
	l.standby.run(func() {
		if heard, err := l.address.Listen(t.Context(), time.Minute, false); !bytes.Equal(heard.Owner, l.master.card()) {
			t.Errorf("heard %+v, %v", heard, err)
		}
	})
}

// TestClaimBehindProxy: a promotion does not wait for the dead master, nor report it as a rival. A recovery still hears
// of the answer.
func TestClaimBehindProxy(t *testing.T) {
	l, ctx := newProxyLab(t), t.Context()
	l.addProxy()
	l.kill()
	a := l.address
	var log strings.Builder
	a.cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
	l.standby.run(func() {
		if owner, err := a.Owner(ctx); !bytes.Equal(owner, l.master.card()) || !a.wasRecentlyFree() {
			t.Errorf("the owner is %v, %v; free: %v", owner, err, a.wasRecentlyFree())
		}
		err := errors.Join(a.Release(ctx), a.Claim(ctx, 2))
		rival, defendErr := a.Defend(ctx)
		if err != nil || defendErr != nil || rival != nil || strings.Contains(log.String(), "another") {
			t.Errorf("%v, %v; the rival is %v\n%s", err, defendErr, rival, &log)
		}
	})
}
