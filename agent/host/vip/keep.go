package vip

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/avahi/lan"
)

// keepPace looks at once after a change: until then the virtual IP may be the first address of its
// interface. Programs that fight for the address are answered more slowly.
var keepPace = pace{settle: 50 * time.Millisecond, every: 5 * time.Second, atOnce: 20}

// repaired says what was wrong with the address.
type repaired int

const (
	wasGood    repaired = iota
	wasGone             // another program had removed it
	wasFirst            // it was not behind the host's own address, or not marked
	wasAlone            // its interface had no other address: it waits
	wasWaiting          // for that address
	wasBeside           // on another interface
	wasCut              // its interface was not connected, so a standby may have borrowed it
)

// keepInPlace puts the address where it belongs: on the interface that reaches the LAN, behind the host's
// own address (place.go), and back if another program has removed it. NetworkManager, dhcpcd and ifup
// remove addresses that they have not set when they configure an interface.
//
// It leaves an address alone that was released, and acts only with the lease: while this
// process stood still the fence may have removed the address.
func (a *Address) keepInPlace(context.Context) {
	was, from, to, err := a.repair()
	// Changes come in bursts. But what is over is told at once: a standby may be needed.
	if now := time.Now(); now.Sub(a.keep.judged) >= time.Second || len(a.keep.since) > 0 {
		a.keep.judged = now
		if v, err := a.look(); err == nil {
			a.seeTroubles(v, now)
		}
	}
	if err != nil {
		if text := err.Error(); text != a.keep.err {
			a.keep.err = text
			a.cfg.Log.Error("virtual IP is not in its place, and cannot be put there yet", "ip", a.IP().String(), "err", err)
		}
		return
	}
	a.keep.err = ""
	log := a.cfg.Log.With("ip", a.IP().String(), "interface", to)
	switch was {
	case wasGood:
		return
	case wasFirst:
		log.Info("virtual IP is behind the host's own address again")
		return // the neighbours need not know
	case wasAlone:
		log.Warn("the interface of the virtual IP has no other address: nobody reaches this host there until it has one")
		return
	case wasGone:
		log.Warn("another program on this host removed the virtual IP: added it again")
	case wasWaiting:
		log.Info("the interface of the virtual IP has an address again")
	case wasCut:
		log.Info("the interface of the virtual IP is connected again")
	case wasBeside:
		log.Warn("virtual IP moved to another interface of this host", "from", from)
	}
	a.hasMoved()
}

// repair puts the address in its place. It returns what was wrong, and the interfaces that had the address
// and that have it now.
func (a *Address) repair() (was repaired, from, to string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.taken {
		return wasGood, "", "", nil
	}
	if moved, err := a.putBehind(); moved || err != nil {
		return wasFirst, a.last.name, a.last.name, err
	}
	v, err := a.look()
	if err != nil {
		return wasGood, "", "", err
	}
	l, err := v.home(a.IP(), a.desiredInterface())
	if err != nil {
		return wasGood, "", "", err
	}
	if f, first := v.foreign(a.IP()); first {
		name := f.Attrs().Name
		return wasGood, name, name, fmt.Errorf("%v is the first address of %s, and relevo did not add it: k3s and flannel take it for the address of this node; remove it from the network settings of this host, and see `ip address show dev %s`", a.IP(), name, name)
	}
	steps := v.arrange(a.IP(), l.Attrs().Index)
	reconnected := a.down && lan.Connected(l)
	a.down = !lan.Connected(l)
	if len(steps) == 0 && reconnected {
		return wasCut, l.Attrs().Name, l.Attrs().Name, nil
	}
	if len(steps) == 0 || !a.leased() {
		return wasGood, "", "", nil
	}
	was, from, to = v.wrong(a, l)
	a.remember(v, l)
	return was, from, to, a.carryOut(steps, permanent)
}

// remember notes that l is the interface for the address. The caller holds mu.
func (a *Address) remember(v view, l netlink.Link) {
	a.last, a.waits = place{l.Attrs().Name, l.Attrs().Index}, !v.hasOwn(l.Attrs().Index, a.IP())
}

// putBehind moves the address behind the host's own where it is, and reports whether that was necessary. It
// asks for no interfaces, which takes a while on a host with many pods: k3s may start at this moment.
func (a *Address) putBehind() (moved bool, err error) {
	addrs, err := lan.Addresses()
	if err != nil {
		return false, err
	}
	v := view{addrs: addrs}
	if !slices.ContainsFunc(addrs, func(ad netlink.Addr) bool { return ad.LinkIndex == a.last.index && ad.IP.Equal(a.IP().AsSlice()) }) || !v.hasOwn(a.last.index, a.IP()) {
		return false, nil
	}
	steps := v.arrange(a.IP(), a.last.index)
	if len(steps) == 0 || !a.leased() {
		return false, nil
	}
	return true, a.carryOut(steps, permanent)
}

// wrong names what is wrong with the address if its interface is home.
func (v view) wrong(a *Address, home netlink.Link) (was repaired, from, to string) {
	to = home.Attrs().Name
	has := v.holder(a.IP())
	if has != nil {
		from = has.Attrs().Name
	}
	switch {
	case !v.hasOwn(home.Attrs().Index, a.IP()):
		return wasAlone, from, to
	case a.waits:
		return wasWaiting, from, to
	case has == nil:
		return wasGone, "", to
	case has.Attrs().Index != home.Attrs().Index:
		return wasBeside, from, to
	}
	return wasFirst, from, to
}

// leased reports whether this host may have the address now.
func (a *Address) leased() bool { return a.cfg.Leased == nil || a.cfg.Leased() }
