package vip

import (
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
)

// retainLab has two hosts, whose cable is connected, and the address of each.
func retainLab(t *testing.T) (run [2]func(func()), addresses [2]*Address) {
	run = hosts(t)
	for i := range addresses {
		a, err := New(Config{Prefix: netip.MustParsePrefix("10.77.0.100/24"), Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		addresses[i] = a
		run[i](func() {
			poll(t, "the cable is connected", func() bool {
				_, err := a.Listen(t.Context(), 0, false)
				return err == nil
			})
		})
	}
	return run, addresses
}

func poll(t *testing.T, what string, done func() bool) {
	for end := time.Now().Add(time.Minute); !done(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Errorf("still not: %s", what)
			return
		}
	}
}

// TestRetainedAddress: only Yield and the kernel remove it, and only a claim makes it permanent.
func TestRetainedAddress(t *testing.T) {
	run, addresses := retainLab(t)
	a := addresses[0]
	ctx := t.Context()
	run[0](func() {
		check := func(after string, err error, held, retained bool) {
			if s, stateErr := a.State(); err != nil || stateErr != nil || s.Held != held || s.Retained != retained {
				t.Errorf("after %s: %+v, %v, %v", after, s, err, stateErr)
			}
		}
		check("Claim", a.Claim(ctx, 1), true, false)
		check("Yield by a master", a.Yield(ctx, nil), true, false)
		check("Retain", a.Retain(time.Hour), true, true)
		a.Reinstate(ctx)
		check("Reinstate", nil, true, false)
		check("Release", errors.Join(a.Retain(time.Hour), a.Release(ctx)), true, true)
		a.Reinstate(ctx)
		check("Reinstate without a claim", nil, true, true)
		if v, _ := a.takeSnapshot(); len(a.findTroubles(v)) > 0 || len(v.planChanges(a.IP(), a.lastLink.index)) > 0 {
			t.Errorf("a retained address is out of place: %v, %v", v.addrs, a.findTroubles(v))
		}
		check("another Claim", a.Claim(ctx, 2), true, false)
		check("Yield", errors.Join(a.Retain(time.Hour), a.Yield(ctx, nil)), false, false)
		if err := a.Retain(time.Second); err != nil {
			t.Error(err)
		}
		poll(t, "the kernel has removed the address", func() bool {
			held, err := a.Held()
			return !held && err == nil
		})
	})
}

// TestClaimIsHeard: a host that retains the address hears of a claim before the claimant has the address.
func TestClaimIsHeard(t *testing.T) {
	run, addresses := retainLab(t)
	old, next := addresses[0], addresses[1]
	ctx := t.Context()
	var wg sync.WaitGroup
	defer wg.Wait()
	run[0](func() {
		l, _ := old.currentLink()
		s, err := old.openARP(ctx, l)
		if err = errors.Join(err, old.Retain(time.Hour)); err != nil {
			t.Error(err)
			return
		}
		defer s.close()
		wg.Go(func() {
			run[1](func() {
				l, _ := next.currentLink()
				poll(t, "the claimant has met the other host", func() bool { return next.waitUntilFree(ctx, l, 2) == nil && next.rival.Load() != nil })
			})
		})
		if heard, err := s.listen(ctx, time.Minute, func(f frame) bool { return f.senderIP == old.IP() }); heard == nil {
			t.Errorf("the claim was not announced: %v", err)
		}
	})
}

// TestYieldRedirects: a neighbour that has learnt of the former master is sent to the present one.
func TestYieldRedirects(t *testing.T) {
	run, addresses := retainLab(t)
	old := addresses[0]
	believes := func(want net.HardwareAddr) {
		run[1](func() {
			poll(t, "the neighbour believes "+want.String(), func() bool {
				if c, err := net.Dial("udp", "10.77.0.100:9"); err == nil {
					c.Write([]byte("x"))
					c.Close()
				}
				entries, _ := netlink.NeighList(0, netlink.FAMILY_V4)
				for _, n := range entries {
					if n.IP.Equal(old.IP().AsSlice()) {
						return n.HardwareAddr.String() == want.String()
					}
				}
				return false
			})
		})
	}
	var own net.HardwareAddr
	var err error
	run[0](func() {
		own, _ = old.HardwareAddr()
		err = old.Retain(time.Hour)
	})
	if err != nil {
		t.Fatal(err)
	}
	believes(own)
	master := net.HardwareAddr{2, 0, 0, 0, 0, 9}
	run[0](func() { err = old.Yield(t.Context(), master) })
	if err != nil {
		t.Fatal(err)
	}
	believes(master)
}

// TestShowsOwner: nothing that a standby sends for a borrowed address passes for a master.
func TestShowsOwner(t *testing.T) {
	hw := net.HardwareAddr{2, 0, 0, 0, 0, 1}
	ip := netip.MustParseAddr("10.77.0.100")
	neighbour := netip.MustParseAddr("10.77.0.7")
	for name, c := range map[string]struct {
		op      uint16
		target  netip.Addr
		noLease bool
		want    bool
	}{
		"the answer to a probe":           {opReply, netip.IPv4Unspecified(), false, true},
		"an announcement":                 {opRequest, ip, false, true},
		"an announcement without a lease": {opRequest, ip, true, false},
		"a question for a neighbour":      {opRequest, neighbour, false, false},
		"the answer to a neighbour":       {opReply, neighbour, false, false},
	} {
		sent := frame{broadcast, hw, c.op, hw, hw, ip, c.target, c.noLease}
		padded := append(sent.encode(), make([]byte, 12)...)
		if f, err := decode(padded); err != nil || f.showsOwner(ip) != c.want {
			t.Errorf("%s shows an owner: %v, %v", name, !c.want, err)
		}
	}
}

// TestBorrowerIsHeard: another candidate learns of a borrower from its probes.
func TestBorrowerIsHeard(t *testing.T) {
	run, addresses := retainLab(t)
	var done atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer done.Store(true)
	wg.Go(func() {
		run[0](func() {
			for !done.Load() {
				if _, err := addresses[0].Listen(t.Context(), 10*time.Millisecond, true); err != nil {
					t.Error(err)
					return
				}
			}
		})
	})
	run[1](func() {
		poll(t, "the borrower is heard", func() bool {
			heard, err := addresses[1].Listen(t.Context(), probeWait, false)
			return err == nil && heard.Borrower != nil && heard.Owner == nil
		})
	})
}

func TestHearsRouter(t *testing.T) {
	run, addresses := retainLab(t)
	run[0](func() {
		routeVia := func(host byte) {
			if err := netlink.RouteReplace(&netlink.Route{Gw: net.IPv4(10, 77, 0, host)}); err != nil {
				t.Error(err)
			}
		}
		hears := func() bool { return addresses[0].HearsRouter(t.Context()) }
		if hears() {
			t.Error("it hears a router, and has none")
		}
		if routeVia(9); hears() {
			t.Error("it hears a router that is off")
		}
		routeVia(2)
		poll(t, "the router is heard", hears)
	})
}
