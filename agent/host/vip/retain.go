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

// Without the lease the last master retains the address for other services than the API, or a standby borrows it. Either
// way it has a lifetime, as one from DHCP does. So the kernel removes it when the agent hangs, even if the firewall is flushed.

// isRetained reports whether ad is the address, and has such a lifetime.
func (a *Address) isRetained(ad netlink.Addr) bool {
	bits, _ := ad.Mask.Size()
	return ad.IP.Equal(a.IP().AsSlice()) && bits == normalBits && ad.Flags&(unix.IFA_F_PERMANENT|unix.IFA_F_DEPRECATED) == unix.IFA_F_DEPRECATED
}

// Retain has the address on this host for lifetime, in whole seconds, and tells no neighbour. It refuses if this host
// could not hear that another has the address.
func (a *Address) Retain(lifetime time.Duration) error {
	if err := a.SocketError(); err != nil {
		return noSocketError{err}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	v, err := a.look()
	if err != nil {
		return err
	}
	l, err := v.home(a.IP(), a.desiredInterface())
	if err != nil {
		return err
	}
	index := l.Attrs().Index
	if !lan.Connected(l) {
		return a.notConnected(l)
	}
	if !v.hasOwn(index, a.IP()) {
		return fmt.Errorf("retain the virtual IP %v: %s has no other address", a.IP(), l.Attrs().Name)
	}
	if other, _ := v.foreign(a.IP()); other != nil {
		return fmt.Errorf("retain the virtual IP %v: another program has put it on %s", a.IP(), other.Attrs().Name)
	}
	a.remember(v, l)
	steps := v.arrange(a.IP(), index)
	if len(steps) == 0 {
		steps = []step{{true, index, normalBits}}
	}
	return a.carryOut(steps, uint32(max(1, lifetime/time.Second)))
}

func (a *Address) notConnected(l netlink.Link) error {
	return fmt.Errorf("retain the virtual IP %v: %s is not connected", a.IP(), l.Attrs().Name)
}

// Reinstate undoes Retain and Yield if this host has claimed the address and has the lease. It reports whether that is so.
func (a *Address) Reinstate(ctx context.Context) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.taken || !a.leased() {
		return false
	}
	_, err := a.assignLocked(ctx)
	return err == nil
}

// Listen asks once which host has the address. It returns when one answers or announces it, or after limit. borrowed
// means that this host has borrowed it.
func (a *Address) Listen(ctx context.Context, limit time.Duration, borrowed bool) (Heard, error) {
	l, err := a.link()
	if err != nil {
		return Heard{}, err
	}
	if !lan.Connected(l) {
		return Heard{}, a.notConnected(l)
	}
	return a.probe(ctx, l, 1, limit, borrowed)
}

// HearsRouter reports whether a router on the interface for the address answers ARP.
func (a *Address) HearsRouter(ctx context.Context) bool {
	l, err := a.link()
	if err != nil {
		return false
	}
	routes, _ := netlink.RouteList(l, netlink.FAMILY_V4) // an interrupted list may still have the router
	i := slices.IndexFunc(routes, func(r netlink.Route) bool { return r.Gw.To4() != nil })
	if i < 0 {
		return false
	}
	router := netip.AddrFrom4([4]byte(routes[i].Gw.To4()))
	s, err := a.openARP(ctx, l)
	if err != nil {
		return false
	}
	defer s.close()
	for range probes {
		if s.send(probeFrame(s.hw, router)) != nil {
			return false
		}
		if hw, _ := s.listen(ctx, probeWait, func(f frame) bool { return f.senderIP == router }); hw != nil {
			return true
		}
	}
	return false
}

// AnnounceBorrowed tells the neighbours once that this host has the address, although it has no lease.
func (a *Address) AnnounceBorrowed(ctx context.Context) error {
	own, err := a.Hardware()
	if err == nil {
		err = a.redirect(ctx, own, 1)
	}
	if err != nil {
		return fmt.Errorf("announce the borrowed virtual IP %v: %w", a.IP(), err)
	}
	return nil
}

// Yield removes a retained address. If owner has it too, neighbours may just have learnt of this host from its kernel,
// and would believe that for up to 45 s. They are sent to owner.
func (a *Address) Yield(ctx context.Context, owner net.HardwareAddr) error {
	a.mu.Lock()
	removed, err := a.remove(true)
	a.mu.Unlock()
	if err != nil || !removed || owner == nil {
		return err
	}
	if err := a.redirect(ctx, owner, announcements); err != nil {
		return fmt.Errorf("tell the neighbours that %v has the virtual IP %v: %w", owner, a.IP(), err)
	}
	return nil
}

// redirect tells the neighbours several times that owner has the address.
func (a *Address) redirect(ctx context.Context, owner net.HardwareAddr, times int) error {
	l, err := a.link()
	if err != nil {
		return err
	}
	s, err := a.openARP(ctx, l)
	if err != nil {
		return err
	}
	defer s.close()
	for i := range times {
		if i > 0 && !wait.For(ctx, announceWait) {
			break
		}
		for _, reply := range []bool{false, true} {
			f := announcementFrame(owner, a.IP(), reply)
			f.src = s.hw // switches must go on finding owner at its own port
			f.noLease = true
			if err := s.send(f); err != nil {
				return err
			}
		}
	}
	return nil
}

// retains reports whether this host has the address with a lifetime.
func (a *Address) retains(v view) bool { return slices.ContainsFunc(v.addrs, a.isRetained) }
