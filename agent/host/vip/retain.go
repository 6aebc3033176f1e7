package vip

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/avahi/lan"
)

// While no host has the lease, the last master retains the address for services other than the API, or a standby
// borrows it. In both cases the address has a limited lifetime, like one from DHCP. So the kernel removes it if the
// agent hangs, even if the firewall was flushed.

// isRetained reports whether addr is the virtual IP as [Address.Retain] adds it while no host has the lease. relevo
// always adds it as a deprecated /32, and only Retain gives it a limited lifetime.
func (a *Address) isRetained(addr netlink.Addr) bool {
	bits, _ := addr.Mask.Size()
	return addr.IP.Equal(a.IP().AsSlice()) && bits == vipPrefixBits && addr.Flags&(unix.IFA_F_PERMANENT|unix.IFA_F_DEPRECATED) == unix.IFA_F_DEPRECATED
}

// Retain puts the virtual IP on this host although it has no lease, so that services other than the API stay reachable
// while there is no master. The kernel removes the address after lifetime, in whole seconds, unless Retain is called
// again. Retain does not announce the address. It refuses if this host could not notice that another host has the
// address (without a packet socket, or without a working interface), or if another program has added it.
func (a *Address) Retain(lifetime time.Duration) error {
	if err := a.SocketError(); err != nil {
		return noSocketError{err}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	snap, err := a.takeSnapshot()
	if err != nil {
		return err
	}
	link, err := snap.chooseLink(a.IP(), a.desiredInterface())
	if err != nil {
		return err
	}
	index := link.Attrs().Index
	if !lan.Connected(link) {
		return a.notConnected(link)
	}
	if !snap.hasNodeAddress(index, a.IP()) {
		return fmt.Errorf("retain the virtual IP %v: %s has no other address", a.IP(), link.Attrs().Name)
	}
	if foreignLink, _ := snap.findAddedByOthers(a.IP()); foreignLink != nil {
		return fmt.Errorf("retain the virtual IP %v: another program has put it on %s", a.IP(), foreignLink.Attrs().Name)
	}
	a.rememberLink(snap, link)
	changes := snap.planChanges(a.IP(), index)
	if len(changes) == 0 {
		changes = []addrChange{addTo(index)} // the address is in place, so this only renews its lifetime
	}
	return a.place(snap, changes, uint32(max(1, lifetime/time.Second)))
}

func (a *Address) notConnected(link netlink.Link) error {
	return fmt.Errorf("retain the virtual IP %v: %s is not connected", a.IP(), link.Attrs().Name)
}

// Reinstate makes the address permanent again after [Address.Retain] or [Address.Yield], and reports whether it has
// done so. It does nothing unless this host has claimed the address and has the lease.
func (a *Address) Reinstate(ctx context.Context) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.claimed || !a.holdsLease() {
		return false
	}
	if _, err := a.assignLocked(ctx); err != nil {
		return false
	}
	a.CorrectNeighbours() // a standby may have borrowed the address meanwhile
	return true
}

// Listen sends one ARP probe for the address, and returns when another host answers or announces the address, or after
// limit. borrowed marks the probe, to tell other candidates that this host has borrowed the address.
func (a *Address) Listen(ctx context.Context, limit time.Duration, borrowed bool) (Heard, error) {
	link, err := a.currentLink()
	if err != nil {
		return Heard{}, err
	}
	if !lan.Connected(link) {
		return Heard{}, a.notConnected(link)
	}
	const probes = 1
	return a.probe(ctx, link, probes, limit, borrowed)
}

// HearsRouter reports whether the gateway on the address's interface answers an ARP probe, which shows that this host
// is not cut off from the LAN.
func (a *Address) HearsRouter(ctx context.Context) bool {
	link, err := a.currentLink()
	if err != nil {
		return false
	}
	routes, _ := netlink.RouteList(link, netlink.FAMILY_V4) // an interrupted list may still have the router
	i := slices.IndexFunc(routes, func(r netlink.Route) bool { return r.Gw.To4() != nil })
	if i < 0 {
		return false
	}
	router := netip.AddrFrom4([4]byte(routes[i].Gw.To4()))
	socket, err := a.openARP(ctx, link)
	if err != nil {
		return false
	}
	defer socket.close()
	for range probeCount {
		if socket.send(probeFrame(socket.hw, router)) != nil {
			return false
		}
		if hw, _ := socket.listen(ctx, probeWait, func(f frame) bool { return f.senderIP == router }); hw != nil {
			return true
		}
	}
	return false
}

// AnnounceBorrowed tells the neighbours once that this host has the address, although it has no lease.
func (a *Address) AnnounceBorrowed(ctx context.Context) error {
	own, err := a.HardwareAddr()
	if err == nil {
		err = a.redirect(ctx, own, 1)
	}
	if err != nil {
		return fmt.Errorf("announce the borrowed virtual IP %v: %w", a.IP(), err)
	}
	return nil
}

// Yield removes the virtual IP if this host has it without the lease (see Retain). owner is the hardware address of
// another host that has the address too, or nil. The neighbours may just have learnt this host's hardware address from
// its kernel, and would use that for up to 45 s, so Yield redirects them to owner.
func (a *Address) Yield(ctx context.Context, owner net.HardwareAddr) error {
	a.mu.Lock()
	const retained = true
	removed, err := a.remove(retained)
	a.mu.Unlock()
	if err != nil || !removed || owner == nil {
		return err
	}
	if err := a.redirect(ctx, owner, announcementCount); err != nil {
		return fmt.Errorf("tell the neighbours that %v has the virtual IP %v: %w", owner, a.IP(), err)
	}
	return nil
}

// redirect announces, the given number of times, that the address is at the hardware address owner. The frames carry
// unleasedMark, which tells other candidates that they are no sign of a master.
func (a *Address) redirect(ctx context.Context, owner net.HardwareAddr, times int) error {
	link, err := a.currentLink()
	if err != nil {
		return err
	}
	socket, err := a.openARP(ctx, link)
	if err != nil {
		return err
	}
	defer socket.close()
	for i := range times {
		if i > 0 && !wait.For(ctx, announceWait) {
			break
		}
		for _, reply := range []bool{false, true} {
			announcement := announcementFrame(owner, a.IP(), reply)
			announcement.src = socket.hw // with owner as the source, switches would send its traffic to this host's port
			announcement.unleased = true
			if err := socket.send(announcement); err != nil {
				return err
			}
		}
	}
	return nil
}

// retains reports whether this host has the virtual IP as [Address.Retain] adds it without the lease: with a limited
// lifetime.
func (a *Address) retains(snap snapshot) bool { return slices.ContainsFunc(snap.addrs, a.isRetained) }
