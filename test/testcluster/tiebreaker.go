package testcluster

import (
	"context"
	"net"
	"net/netip"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/vip"
)

// router is the gateway of every world.
var router = netip.MustParseAddr("10.0.0.254")

// testARP is what ARP does on the LAN. The tests of package vip hold the real one to the same.
type testARP struct {
	routerOff bool
	isolated  bool // the hosts reach the router, and do not hear each other's ARP
	unplugged map[*Host]bool
	heard     map[*Host]vip.Overheard
	requests  int
}

// UseTiebreaker configures one on all hosts, before they boot.
func (w *World) UseTiebreaker() {
	for _, h := range w.Hosts {
		h.Config.Tiebreaker = config.TiebreakerGateway
	}
}

// Armed waits until a host is the master, and a standby would take over by the tiebreaker.
func (w *World) Armed(name string) {
	w.T.Helper()
	h := w.Host(name)
	w.Until(3*time.Minute, name+" is the master of an armed pair", func() bool {
		if w.Master() != name || h.Agent == nil || h.Agent.Cluster.Pair.State().Bond == 0 {
			return false
		}
		forecast, err := h.Agent.Mastership.ForecastNow(w.T.Context())
		return err == nil && forecast.Possible
	})
	w.Tell("%s is the master of an armed pair", name)
}

func (w *World) changeARP(what string, on bool, change func(*testARP)) {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	w.note("%s: %v", what, on)
	change(&w.arp)
}

// SetRouterOff switches the router off, or on.
func (w *World) SetRouterOff(off bool) {
	w.changeARP("the router is off", off, func(a *testARP) { a.routerOff = off })
}

// IsolatePorts breaks what the tiebreaker assumes, or ends that.
func (w *World) IsolatePorts(on bool) {
	w.changeARP("ports are isolated", on, func(a *testARP) { a.isolated = on })
	for _, h := range w.Hosts {
		w.Isolate(h, on)
	}
}

// DropHostsARP is the same for ARP alone.
func (w *World) DropHostsARP(on bool) {
	w.changeARP("the hosts do not hear each other's ARP", on, func(a *testARP) { a.isolated = on })
}

// PullCable cuts a host off from the others and from the router, or connects it again.
func (w *World) PullCable(h *Host, pulled bool) {
	w.changeARP("the cable of "+h.Name+" is pulled", pulled, func(a *testARP) { a.unplugged[h] = pulled })
	w.Isolate(h, pulled)
}

// ARPRequests returns how often the router was asked.
func (w *World) ARPRequests() int {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	return w.arp.requests
}

type testLine struct{ h *Host }

func (h *Host) openTiebreaker(context.Context) (host.TiebreakerLine, error) {
	line := testLine{h}
	line.Drain(vip.Station{})
	return line, nil
}

func (l testLine) Aim(own, tiebreaker netip.Addr) (vip.Station, netip.Addr, error) {
	if !tiebreaker.IsValid() {
		tiebreaker = router
	}
	return vip.Station{Addr: own, Hardware: net.HardwareAddr{2, 0, 0, 0, 0, own.As4()[3]}}, tiebreaker, nil
}

func (l testLine) Ask(mark vip.Mark, _ vip.Station) {
	var off bool
	l.h.Set(func() { off = l.h.off })
	w := l.h.World
	w.Mu.Lock()
	defer w.Mu.Unlock()
	if off || w.arp.unplugged[l.h] {
		return
	}
	w.arp.requests++
	for _, h := range w.Hosts {
		heard := w.arp.heard[h]
		if h == l.h {
			heard.Tiebreaker = heard.Tiebreaker || !w.arp.routerOff
		} else if !w.arp.isolated && !w.arp.unplugged[h] {
			heard.Claim = heard.Claim || mark == vip.Claim
			heard.Trial = heard.Trial || mark == vip.Trial
		}
		w.arp.heard[h] = heard
	}
}

func (l testLine) Drain(vip.Station) vip.Overheard {
	w := l.h.World
	w.Mu.Lock()
	defer w.Mu.Unlock()
	defer delete(w.arp.heard, l.h)
	return w.arp.heard[l.h]
}

func (testLine) Close() error { return nil }
