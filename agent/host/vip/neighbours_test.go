package vip

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/agent/util/wait"
)

// beStubborn makes the host send to a lost master, and change that only for a request for its own address.
func (h *labHost) beStubborn() {
	h.set("conf", "drop_gratuitous_arp", "1")
	h.set("neigh", "locktime", "120000")
	h.learn(labVIP, net.HardwareAddr{2, 0, 0, 0, 0, 9}, netlink.NUD_STALE)
}

// awaitCorrection waits until the host's entry for the virtual IP leads to holder.
func (h *labHost) awaitCorrection(holder *labHost) {
	h.run(func() {
		poll(h.t, h.ip.String()+" sends to the holder", func() bool {
			entries, _ := netlink.NeighList(0, netlink.FAMILY_V4)
			return slices.ContainsFunc(entries, func(n netlink.Neigh) bool {
				return toAddr(n.IP) == labVIP && bytes.Equal(n.HardwareAddr, holder.card())
			})
		})
	})
}

// answerInPlaceOf makes the router's bridge answer ARP requests for ip with the card of station, as hostapd has it do.
func (h *labHost) answerInPlaceOf(station *labHost, ip netip.Addr) {
	h.learn(ip, station.card(), netlink.NUD_PERMANENT)
	h.do(func() error {
		port, err := netlink.LinkByName(station.ip.String())
		if err != nil {
			return err
		}
		return netlink.LinkSetBrProxyArpWiFi(port, true)
	})
}

func (h *labHost) startCorrections(a *Address) {
	h.start(func(ctx context.Context) {
		a.runCorrections(ctx, correctionPace{batch: 16, pauses: wait.Backoff{First: time.Millisecond, Longest: 50 * time.Millisecond}})
	})
}

// TestCorrections: the holder corrects the router, a stranger near the address, a distant host that it knows, and a
// station whose access point keeps broadcasts from it.
func TestCorrections(t *testing.T) {
	for name, take := range map[string]func(*Address) error{
		"claimed": func(a *Address) error { return a.Claim(t.Context(), 1) },
		"borrowed": func(a *Address) error {
			defer a.CorrectNeighbours()
			return errors.Join(a.Retain(time.Hour), a.AnnounceBorrowed(t.Context()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			router, hosts := bridgedLab(t, "10.77.0.1", "10.77.0.2", "10.77.200.3", "10.77.0.4")
			holder, distant, station := hosts[0], hosts[2], hosts[3]
			holder.learn(distant.ip, distant.card(), netlink.NUD_STALE)
			router.answerInPlaceOf(station, station.ip)
			neighbours := append(hosts[1:], router)
			for _, n := range neighbours {
				n.beStubborn()
			}
			a := holder.address(nil)
			holder.startCorrections(a)
			holder.do(func() error { return take(a) })
			for _, n := range neighbours {
				n.awaitCorrection(holder)
			}
		})
	}
}

// TestRouterAway: a router that has missed both sweeps is asked until it answers, and then the correction ends.
func TestRouterAway(t *testing.T) {
	router, hosts := bridgedLab(t, "10.77.0.1")
	holder, ctx := hosts[0], t.Context()
	router.beStubborn()
	router.set("conf", "arp_ignore", "8") // it answers nothing
	a := holder.address(nil)
	c := correction{batch: 1, round: secondSweep + 1, answered: map[netip.Addr]bool{}}
	finishes := func() (finished bool) {
		holder.do(func() (err error) {
			finished, err = a.continueCorrection(ctx, &c)
			return err
		})
		return finished
	}
	holder.do(func() error { return a.Claim(ctx, 1) })
	for range 2 {
		if finishes() || len(c.answered) != 1 {
			t.Errorf("with a silent router the correction is %+v", c)
		}
	}
	router.set("conf", "arp_ignore", "0")
	poll(t, "the correction ends", finishes)
	router.awaitCorrection(holder)
}

// TestOnlyHolderCorrects: a sweep ends with the address or the lease.
func TestOnlyHolderCorrects(t *testing.T) {
	ctx := t.Context()
	for name, end := range map[string]func(*Address) error{
		"released":   func(a *Address) error { return a.Release(ctx) },
		"yielded":    func(a *Address) error { return errors.Join(a.Retain(time.Hour), a.Yield(ctx, nil)) },
		"fenced":     func(a *Address) error { return Remove(ctx, labVIP, a.cfg.Log) },
		"lease over": func(a *Address) error { a.cfg.HoldsLease = func() bool { return false }; return nil },
	} {
		t.Run(name, func(t *testing.T) {
			_, hosts := bridgedLab(t, "10.77.0.1")
			a := hosts[0].address(nil)
			c := correction{batch: 1, round: firstSweep, answered: map[netip.Addr]bool{}}
			hosts[0].do(func() error {
				if err := a.Claim(ctx, 1); err != nil {
					return err
				}
				_, err := a.continueCorrection(ctx, &c)
				if err = errors.Join(err, end(a)); err != nil {
					return err
				}
				if _, err := a.continueCorrection(ctx, &c); !errors.Is(err, errNotHolder) {
					t.Errorf("the sweep goes on: %v", err)
				}
				return nil
			})
		})
	}
}

func TestAddressesAround(t *testing.T) {
	for host, want := range map[string]struct {
		count       int
		first, last string
	}{
		"eth0 10.77.0.97/28":               {14, "10.77.0.97", "10.77.0.110"},
		"eth0 10.77.0.100/32 10.77.0.1/24": {254, "10.77.0.1", "10.77.0.254"},
		"eth0 10.77.9.1/16":                {1023, "10.77.0.1", "10.77.3.255"},
		"eth0 10.1.2.3/8":                  {1024, "10.77.0.0", "10.77.3.255"},
		"eth0 10.78.0.1/24 10.77.0.100/32": {},
	} {
		snap := hostOf(t, host)
		got := snap.addressesAround(labVIP, snap.byName("eth0"))
		if len(got) != want.count || len(got) > 0 && (got[0].String() != want.first || got[len(got)-1].String() != want.last) {
			t.Errorf("%s: %v", host, got)
		}
	}
}
