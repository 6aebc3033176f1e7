package vip

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// beside returns a function that runs something on the first of two hosts while that is busy.
func beside(t *testing.T, run func(func())) func(func()) {
	t.Helper()
	ns := -1
	run(func() { ns, _ = unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0) })
	if ns < 0 {
		t.Fatal("no way into the network namespace")
	}
	t.Cleanup(func() { unix.Close(ns) })
	return func(f func()) {
		done := make(chan error)
		go func() {
			runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
			err := unix.Setns(ns, unix.CLONE_NEWNET)
			if err == nil {
				f()
			}
			done <- err
		}()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
}

// TestKeep checks that an address which NetworkManager or a similar program removes is back at
// once, as long as the host has the lease and has not released the address. The host's own
// address stays the first.
func TestKeep(t *testing.T) {
	run := hosts(t)
	other := beside(t, run[0])
	var leased atomic.Bool
	leased.Store(true)
	a, err := New(Config{Prefix: netip.MustParsePrefix("10.77.0.100/24"), HoldsLease: leased.Load, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	told, done := make(chan netlink.AddrUpdate, 64), make(chan struct{})
	defer close(done)
	other(func() {
		if err := netlink.AddrSubscribe(told, done); err != nil {
			t.Error(err)
		}
	})
	comes := func(there bool) {
		t.Helper()
		for {
			select {
			case u := <-told:
				if u.LinkAddress.IP.Equal(net.IPv4(10, 77, 0, 100)) && u.NewAddr == there {
					return
				}
			case <-ctx.Done():
				t.Fatalf("after a minute the address is still not there: %v", there)
			}
		}
	}
	takeOff := func() {
		t.Helper()
		other(func() {
			l, err := netlink.LinkByName("eth0")
			if err == nil {
				err = netlink.AddrDel(l, &netlink.Addr{IPNet: &net.IPNet{IP: net.IPv4(10, 77, 0, 100), Mask: net.CIDRMask(32, 32)}})
			}
			if err != nil {
				t.Error(err)
			}
		})
		comes(false)
	}
	held := func() (held bool) {
		other(func() { held, _ = a.Held() })
		return held
	}
	run[0](func() {
		if err := a.Claim(ctx, 1); err != nil {
			t.Error(err)
		}
	})
	comes(true)
	watching, stop := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		run[0](func() { watch(watching, keepPace, a.cfg.Log, a.keepInPlace) })
	}()
	for range 2 {
		takeOff()
		comes(true)
	}
	// A DHCP client gets another address: the virtual IP moves behind it, in two steps.
	other(func() {
		l, err := netlink.LinkByName("eth0")
		if err == nil {
			err = errors.Join(netlink.AddrDel(l, addr("10.77.0.1/24")), netlink.AddrAdd(l, addr("10.77.0.5/24")))
		}
		if err != nil {
			t.Error(err)
		}
	})
	comes(false)
	comes(false)
	other(func() {
		l, err := netlink.LinkByName("eth0")
		if err != nil {
			t.Error(err)
			return
		}
		if k3s, _ := nodeAddress(t, l); k3s != "10.77.0.5" {
			t.Errorf("k3s takes %s for the node's own address", k3s)
		}
	})
	stop()
	<-ended
	leased.Store(false)
	takeOff()
	if run[0](func() { a.keepInPlace(ctx) }); held() {
		t.Error("taken without the lease")
	}
	leased.Store(true)
	if run[0](func() { a.keepInPlace(ctx) }); !held() {
		t.Error("not taken with the lease")
	}
	run[0](func() {
		if err := a.Release(ctx); err != nil {
			t.Error(err)
		}
		a.keepInPlace(ctx)
	})
	if held() {
		t.Error("taken after it was given up")
	}
	off, cancelled := context.WithCancel(ctx)
	cancelled()
	run[0](func() {
		if err := a.Claim(off, 2); err == nil {
			t.Error("taken for a promotion that was called off")
		}
	})
	if held() {
		t.Error("held for a promotion that was called off")
	}
}
