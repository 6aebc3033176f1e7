package vip

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// twoCards gives the first of two hosts a second card, wlan0, in the same network. On the other host the
// two cables end in a bridge.
func twoCards(t *testing.T, run [2]func(func())) {
	t.Helper()
	fd := -1
	run[1](func() {
		var err error
		if fd, err = unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0); err != nil {
			t.Error(err)
		}
	})
	defer unix.Close(fd)
	run[0](func() {
		wlan := netlink.NewLinkAttrs()
		wlan.Name = "wlan0"
		if err := netlink.LinkAdd(&netlink.Veth{LinkAttrs: wlan, PeerName: "ap0", PeerNamespace: netlink.NsFd(fd)}); err != nil {
			t.Error(err)
			return
		}
		l, err := netlink.LinkByName("wlan0")
		if err == nil {
			err = errors.Join(netlink.LinkSetUp(l), netlink.AddrAdd(l, addr("10.77.0.3/24")))
		}
		if err != nil {
			t.Error(err)
		}
	})
	run[1](func() {
		at := netlink.NewLinkAttrs()
		at.Name = "br0"
		err := netlink.LinkAdd(&netlink.Bridge{LinkAttrs: at})
		br, berr := netlink.LinkByName("br0")
		err = errors.Join(err, berr)
		for _, port := range []string{"eth1", "ap0"} {
			l, perr := netlink.LinkByName(port)
			if err = errors.Join(err, perr); err == nil {
				err = errors.Join(netlink.LinkSetMaster(l, br), netlink.LinkSetUp(l))
			}
		}
		if err == nil {
			eth1, _ := netlink.LinkByName("eth1")
			err = errors.Join(netlink.AddrDel(eth1, addr("10.77.0.2/24")), netlink.LinkSetUp(br), netlink.AddrAdd(br, addr("10.77.0.2/24")))
		}
		if err != nil {
			t.Error(err)
		}
	})
}

// hearsFrom waits until a host announces ip at hw.
func hearsFrom(t *testing.T, ear int, ip netip.Addr, hw net.HardwareAddr) {
	t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); {
		if f, ok := read(ear); !ok {
			time.Sleep(time.Millisecond)
		} else if f.senderIP == ip && f.targetIP == ip && f.senderHW.String() == hw.String() {
			return
		}
	}
	t.Errorf("nothing was heard of %v at %v", ip, hw)
}

// TestCardPulled checks that the address moves to the card that lives, and back, and that the neighbours
// hear of it.
func TestCardPulled(t *testing.T) {
	run := hosts(t)
	twoCards(t, run)
	other, there := beside(t, run[0]), beside(t, run[1])
	a, err := New(Config{Prefix: netip.MustParsePrefix("10.77.0.100/24"), AgentInterface: "eth0", Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	hardware := map[string]net.HardwareAddr{}
	other(func() {
		for _, name := range []string{"eth0", "wlan0"} {
			if l, err := netlink.LinkByName(name); err != nil {
				t.Error(err)
			} else {
				hardware[name] = l.Attrs().HardwareAddr
			}
		}
	})
	var ear int
	there(func() { ear = listening(t, "br0") })
	ctx, stop := context.WithCancel(t.Context())
	run[0](func() {
		if err := a.Claim(ctx, 1); err != nil {
			t.Error(err)
		}
	})
	var parts sync.WaitGroup // each on a thread in the network of the host
	parts.Go(func() { run[0](func() { watch(ctx, keepPace, a.cfg.Log, a.keepInPlace) }) })
	parts.Go(func() { other(func() { a.runReminders(ctx, reminderDelays) }) })
	defer parts.Wait()
	defer stop()
	hearsFrom(t, ear, a.IP(), hardware["eth0"])
	other(func() {
		// Linux answers for the address at wlan0, too.
		if owner, err := a.Defend(ctx); owner != nil || err != nil {
			t.Errorf("it defends itself against its own card: %v, %v", owner, err)
		}
	})
	plug := func(in bool) {
		there(func() {
			l, err := netlink.LinkByName("eth1")
			if err == nil && in {
				err = netlink.LinkSetUp(l)
			} else if err == nil {
				err = netlink.LinkSetDown(l)
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	for _, tt := range []struct {
		in   bool
		card string
	}{{false, "wlan0"}, {true, "eth0"}} {
		plug(tt.in)
		hearsFrom(t, ear, a.IP(), hardware[tt.card])
		other(func() {
			if s, err := a.State(); !s.Held || s.Interface != tt.card || s.Rival != "" || err != nil {
				t.Errorf("with the cable %v: %+v, %v", tt.in, s, err)
			}
			l, err := netlink.LinkByName(tt.card)
			if err != nil {
				t.Error(err)
			} else if k3s, _ := nodeAddress(t, l); k3s == a.IP().String() {
				t.Errorf("k3s takes the virtual IP for the address of the node on %s", tt.card)
			}
		})
	}
}

// TestRival checks that a device which takes the address later is found, named and forgotten.
func TestRival(t *testing.T) {
	run := hosts(t)
	a, err := New(Config{Prefix: netip.MustParsePrefix("10.77.0.100/24"), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	looks := func() (s State, found net.HardwareAddr) {
		run[0](func() {
			var err error
			a.rivalProbedAt = time.Time{} // the next look is due
			if found, err = a.Defend(t.Context()); err != nil {
				t.Error(err)
			}
			if s, err = a.State(); err != nil {
				t.Error(err)
			}
		})
		return s, found
	}
	phone := func(change func(netlink.Link, *netlink.Addr) error) (hw string) {
		run[1](func() {
			l, err := netlink.LinkByName("eth1")
			if err == nil {
				hw, err = l.Attrs().HardwareAddr.String(), change(l, addr("10.77.0.100/24"))
			}
			if err != nil {
				t.Error(err)
			}
		})
		return hw
	}
	run[0](func() {
		if err := a.Claim(t.Context(), 1); err != nil {
			t.Error(err)
		}
	})
	if s, found := looks(); !s.Held || s.Interface != "eth0" || s.Rival != "" || found != nil || len(a.Troubles()) != 0 {
		t.Errorf("alone: %+v, %v, %v", s, found, a.Troubles())
	}
	hw := phone(netlink.AddrAdd)
	if s, found := looks(); s.Rival != hw || found.String() != hw || len(a.Troubles()) != 1 || a.Troubles()[0].Unreachable {
		t.Errorf("with %s: %+v, %v, %v", hw, s, found, a.Troubles())
	}
	phone(netlink.AddrDel)
	if s, found := looks(); s.Rival != "" || found != nil || len(a.Troubles()) != 0 {
		t.Errorf("alone again: %+v, %v, %v", s, found, a.Troubles())
	}
}

// TestRemind checks that the neighbours are told as often as planned, and not after the address is gone.
func TestRemind(t *testing.T) {
	run := hosts(t)
	other := beside(t, run[0])
	leased := true
	a, err := New(Config{Prefix: netip.MustParsePrefix("10.77.0.100/24"), HoldsLease: func() bool { return leased }, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	ear := -1
	run[1](func() { ear = listening(t, "eth1") })
	heard := func() (n int) {
		for {
			f, ok := read(ear)
			if !ok {
				return n
			}
			if f.senderIP == a.IP() {
				n++
			}
		}
	}
	other(func() {
		if err := a.Claim(t.Context(), 1); err != nil {
			t.Error(err)
		}
		if n := heard(); n != 2*announcementCount {
			t.Errorf("%d announcements at first", n)
		}
		for range 3 {
			if err := a.repeatAnnouncement(t.Context()); err != nil {
				t.Error(err)
			}
		}
		if n := heard(); n != 6 {
			t.Errorf("%d frames for three reminders", n)
		}
		// This host stood still, and the next master has the address.
		leased = false
		run[1](func() {
			l, err := netlink.LinkByName("eth1")
			if err == nil {
				err = netlink.AddrAdd(l, addr("10.77.0.100/32"))
			}
			if err != nil {
				t.Error(err)
			}
		})
		a.rivalProbedAt = time.Time{}
		_, err := a.Defend(t.Context())
		if err := errors.Join(err, a.Announce(t.Context()), a.repeatAnnouncement(t.Context())); err != nil {
			t.Error(err)
		}
		if n := heard(); n != 0 {
			t.Errorf("%d announcements without the lease", n)
		}
		leased = true
		if err := errors.Join(a.Release(t.Context()), a.repeatAnnouncement(t.Context())); err != nil {
			t.Error(err)
		}
		if n := heard(); n != 0 {
			t.Errorf("%d announcements of an address that is gone", n)
		}
	})
}

// TestTroubles checks that only what lasts is told, and an address that another program has put here.
func TestTroubles(t *testing.T) {
	leased := false
	a, err := New(Config{Prefix: netip.MustParsePrefix("10.77.0.100/24"), AgentInterface: "eth0", HoldsLease: func() bool { return leased }, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	begin := time.Now()
	sees := func(after time.Duration, host, want string, cut bool) {
		t.Helper()
		a.updateTroubles(hostOf(t, host), begin.Add(after))
		switch got := a.Troubles(); {
		case want == "" && len(got) != 0, want != "" && len(got) != 1:
			t.Errorf("after %v: %v", after, got)
		case want != "" && (!strings.Contains(got[0].What, want) || got[0].Unreachable != cut):
			t.Errorf("after %v: %+v", after, got[0])
		}
	}
	sees(0, "eth0- 10.77.0.1/24", "", false)
	sees(5*time.Second, "eth0 10.77.0.1/24", "", false)
	sees(9*time.Second, "eth0- 10.77.0.1/24", "", false)
	sees(18*time.Second, "eth0- 10.77.0.1/24", "", false)
	sees(19*time.Second, "eth0- 10.77.0.1/24", "eth0 is not connected", true)
	sees(20*time.Second, "eth0 10.77.0.1/24", "", false)
	const keepalived = "eth0 10.77.0.1/24 10.77.0.100/32old"
	sees(30*time.Second, keepalived, "", false)
	sees(40*time.Second, keepalived, "10.77.0.100 is on eth0, though this host is not the master", false)
	leased = true
	sees(50*time.Second, keepalived, "", false)
}

// TestOutside tells another subnet from a pulled cable and from a missing DHCP server.
func TestOutside(t *testing.T) {
	a, err := New(Config{Prefix: netip.MustParsePrefix("10.77.0.100/24"), AgentInterface: "eth0"})
	if err != nil {
		t.Fatal(err)
	}
	for host, network := range map[string]string{"eth0 10.78.0.1/24": "10.78.0.0/24", "eth0- 10.78.0.1/24": "", "eth0 169.254.3.4/16": ""} {
		want, _ := netip.ParsePrefix(network)
		if got := a.findTroubles(hostOf(t, host)); len(got) != 1 || got[0].Outside != want {
			t.Errorf("%s: %+v", host, got)
		}
	}
}
