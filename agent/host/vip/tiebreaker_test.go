package vip

import (
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"
)

// TestLine is the contract of the line in package testcluster: the router answers a marked request, and the other host
// hears the mark, but not through ports that are isolated.
func TestLine(t *testing.T) {
	router, hosts := bridgedLab(t, "10.77.0.1", "10.77.0.2")
	lines, stations := make([]*Line, 2), make([]Station, 2)
	for i, h := range hosts {
		h.do(func() (err error) {
			if lines[i], err = OpenLine(t.Context()); err != nil {
				return err
			}
			t.Cleanup(func() { lines[i].Close() })
			var tiebreaker netip.Addr
			if stations[i], tiebreaker, err = lines[i].Aim(h.ip, netip.Addr{}); tiebreaker != router.ip {
				t.Errorf("the gateway is %v", tiebreaker)
			}
			return err
		})
	}
	// The bridge has passed a request on before the router answers it.
	overheard := func(mark Mark) Overheard {
		lines[0].Ask(mark, stations[1])
		poll(t, "the router answers", func() bool { return lines[0].Drain(stations[1]).Tiebreaker })
		lines[1].Ask(Unmarked, stations[0])
		var heard Overheard
		poll(t, "the router answers the other", func() bool {
			now := lines[1].Drain(stations[0])
			heard.Claim, heard.Trial = heard.Claim || now.Claim, heard.Trial || now.Trial
			return now.Tiebreaker
		})
		return heard
	}
	for mark, want := range map[Mark]Overheard{Unmarked: {}, Claim: {Claim: true}, Trial: {Trial: true}} {
		if got := overheard(mark); got != want {
			t.Errorf("%q is heard as %+v", mark, got)
		}
	}
	for _, h := range hosts {
		router.do(func() error {
			port, err := netlink.LinkByName(h.ip.String())
			if err != nil {
				return err
			}
			return netlink.LinkSetIsolated(port, true)
		})
	}
	if overheard(Trial).Trial {
		t.Error("a trial passes isolated ports")
	}
	hosts[0].run(func() {
		if _, _, err := lines[0].Aim(hosts[0].ip, netip.MustParseAddr("192.0.2.1")); err == nil {
			t.Error("an address beyond the LAN is a tiebreaker")
		}
	})
}
