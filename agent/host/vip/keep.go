package vip

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/avahi/lan"
)

// keepPace makes keepInPlace run at once after a change, because until then the virtual IP may be the first address of
// its interface. It slows down if another program keeps changing the addresses.
var keepPace = pace{settle: 50 * time.Millisecond, every: 5 * time.Second, atOnce: 20}

// fault is what repair found wrong with the address.
type fault int

const (
	noFault            fault = iota // nothing
	faultRemoved                    // another program had removed it
	faultOrder                      // it was not behind the host's own address, or not marked as deprecated
	faultNoNodeAddress              // its interface has no other address, so it is parked until there is one
	faultStillParked                // it was kept off its interface (see place.go), and its interface has an address again
	faultWrongLink                  // it was on the wrong interface
	faultDisconnected               // its interface was disconnected, so a standby may have borrowed it
)

// keepInPlace puts the virtual IP, if this host has claimed it, where it belongs: on the interface that reaches the
// LAN, and behind the host's own address (see place.go). It adds the address again if another program has removed it,
// as NetworkManager, dhcpcd and ifup do when they configure an interface. It then logs the repair, has the address
// announced, and updates [Address.Troubles].
//
// It leaves a released address alone, and acts only with the lease, because the fence may have removed the address
// while this process was frozen.
func (a *Address) keepInPlace(context.Context) {
	found, from, to, err := a.repair()
	// Changes come in bursts, so look for new troubles at most once a second. Known troubles are checked every time, so
	// that their end is reported at once: this host may be needed as a standby.
	if now := time.Now(); now.Sub(a.keep.checkedAt) >= time.Second || len(a.keep.since) > 0 {
		a.keep.checkedAt = now
		if snap, err := a.takeSnapshot(); err == nil {
			a.updateTroubles(snap, now)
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
	switch found {
	case noFault:
		return
	case faultOrder:
		log.Info("virtual IP is behind the host's own address again")
		return // the neighbours need not know
	case faultNoNodeAddress:
		log.Warn("the interface of the virtual IP has no other address: nobody reaches this host there until it has one")
		return
	case faultRemoved:
		log.Warn("another program on this host removed the virtual IP: added it again")
	case faultStillParked:
		log.Info("the interface of the virtual IP has an address again")
	case faultDisconnected:
		log.Info("the interface of the virtual IP is connected again")
	case faultWrongLink:
		log.Warn("virtual IP moved to another interface of this host", "from", from)
	}
	a.restartReminders()
}

// repair moves the virtual IP to the right interface, and behind the host's own address there, if this host has claimed
// it and has the lease. It returns what was wrong, and the names of the interface that had the address and of the one
// that it belongs on. It fails if another program has made the virtual IP the first address of an interface.
func (a *Address) repair() (found fault, from, to string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.claimed {
		return noFault, "", "", nil
	}
	if moved, err := a.moveBehindNodeAddress(); moved || err != nil {
		return faultOrder, a.lastLink.name, a.lastLink.name, err
	}
	snap, err := a.takeSnapshot()
	if err != nil {
		return noFault, "", "", err
	}
	link, err := snap.chooseLink(a.IP(), a.desiredInterface())
	if err != nil {
		return noFault, "", "", err
	}
	if foreignLink, isFirst := snap.findAddedByOthers(a.IP()); isFirst {
		name := foreignLink.Attrs().Name
		return noFault, name, name, fmt.Errorf("%v is the first address of %s, and relevo did not add it: k3s and flannel take it for the address of this node; remove it from the network settings of this host, and see `ip address show dev %s`", a.IP(), name, name)
	}
	changes := snap.planChanges(a.IP(), link.Attrs().Index)
	reconnected := a.linkDown && lan.Connected(link)
	a.linkDown = !lan.Connected(link)
	if len(changes) == 0 && reconnected {
		return faultDisconnected, link.Attrs().Name, link.Attrs().Name, nil
	}
	if len(changes) == 0 || !a.holdsLease() {
		return noFault, "", "", nil
	}
	found, from, to = snap.diagnose(a, link)
	a.rememberLink(snap, link)
	return found, from, to, a.place(snap, changes, permanent)
}

// rememberLink records that link is the interface for the virtual IP. If link has no other address, it also records
// that the virtual IP is parked: kept off link, so that Kubernetes does not take it for the node's IP. The caller holds
// mu.
func (a *Address) rememberLink(snap snapshot, link netlink.Link) {
	a.lastLink = linkID{link.Attrs().Name, link.Attrs().Index}
	a.parked = !snap.hasNodeAddress(link.Attrs().Index, a.IP())
}

// moveBehindNodeAddress is the fast path of repair. If the virtual IP is still on its last interface, it moves it
// behind the host's own address in that interface's list, and reports whether that was necessary. It does not list the
// interfaces, which is slow on a host with many pods, because k3s may be choosing the node's address at this moment.
// The caller holds mu.
func (a *Address) moveBehindNodeAddress() (moved bool, err error) {
	addrs, err := lan.Addresses()
	if err != nil {
		return false, err
	}
	snap := snapshot{addrs: addrs}
	onLastLink := slices.ContainsFunc(addrs, func(addr netlink.Addr) bool {
		return addr.LinkIndex == a.lastLink.index && addr.IP.Equal(a.IP().AsSlice())
	})
	if !onLastLink || !snap.hasNodeAddress(a.lastLink.index, a.IP()) {
		return false, nil
	}
	changes := snap.planChanges(a.IP(), a.lastLink.index)
	if len(changes) == 0 || !a.holdsLease() {
		return false, nil
	}
	return true, a.applyChanges(changes, permanent)
}

// diagnose classifies, for the log, why the virtual IP is not in its place on home, the interface on which it belongs.
// from and to name the interface that has the address now, if any, and home.
func (snap snapshot) diagnose(a *Address, home netlink.Link) (found fault, from, to string) {
	to = home.Attrs().Name
	current := snap.linkWith(a.IP())
	if current != nil {
		from = current.Attrs().Name
	}
	switch {
	case !snap.hasNodeAddress(home.Attrs().Index, a.IP()):
		return faultNoNodeAddress, from, to
	case a.parked:
		return faultStillParked, from, to
	case current == nil:
		return faultRemoved, "", to
	case current.Attrs().Index != home.Attrs().Index:
		return faultWrongLink, from, to
	}
	return faultOrder, from, to
}

// holdsLease reports whether this host holds the master's lease now, and so may have the virtual IP.
func (a *Address) holdsLease() bool { return a.cfg.HoldsLease == nil || a.cfg.HoldsLease() }
