package vip

import (
	"fmt"
	"net/netip"
	"time"
)

// State tells whether and where this host has the address.
type State struct {
	Held      bool
	Retained  bool   // it is held without the lease; see [Address.Retain]
	Interface string // the interface that has the address
	Rival     string // Ethernet address of another device that answers for it; "" = none is known
}

// State asks the kernel whether and where this host has the address now.
func (a *Address) State() (state State, err error) {
	snap, err := a.takeSnapshot()
	if link := snap.linkWith(a.IP()); link != nil {
		state.Held = true
		state.Interface = link.Attrs().Name
		state.Retained = a.retains(snap)
	}
	if rival := a.rival.Load(); rival != nil {
		state.Rival = rival.String()
	}
	return state, err
}

// Home returns the name of the interface at which the LAN should find the address.
func (a *Address) Home() (string, error) {
	link, err := a.currentLink()
	if err != nil {
		return "", err
	}
	return link.Attrs().Name, nil
}

// Trouble is a problem with the address on this host, for the owner to read.
type Trouble struct {
	What, Do string // the problem, and the advice
	// Outside is the network of the address's interface, if that does not contain the address.
	Outside     netip.Prefix
	Unreachable bool // the LAN does not reach the address here, so another host should have it
}

// troubleDelay is how long a problem must last before it is reported. A DHCP client or Wi-Fi may need some seconds.
const troubleDelay = 10 * time.Second

// Troubles returns this host's problems with the virtual IP that have lasted for troubleDelay, and one more if another
// device also answers for the address.
func (a *Address) Troubles() (troubles []Trouble) {
	if lasting := a.troubles.Load(); lasting != nil {
		troubles = append(troubles, *lasting...)
	}
	if rival := a.rival.Load(); rival != nil {
		troubles = append(troubles, Trouble{What: fmt.Sprintf("another device, %v, also answers for the virtual IP %v, so some clients do not reach the API", rival, a.IP()),
			Do: "find it by its hardware address and give it another address; keep the virtual IP out of the router's DHCP range"})
	}
	return troubles
}

// updateTroubles finds the problems in snap, which was taken at now, and publishes those that have lasted for
// troubleDelay.
func (a *Address) updateTroubles(snap snapshot, now time.Time) {
	since := map[string]time.Time{}
	lasting := []Trouble{}
	for _, trouble := range a.findTroubles(snap) {
		since[trouble.What] = now
		if firstSeen, ok := a.keep.since[trouble.What]; ok {
			since[trouble.What] = firstSeen
		}
		if now.Sub(since[trouble.What]) >= troubleDelay {
			lasting = append(lasting, trouble)
		}
	}
	a.keep.since = since
	a.troubles.Store(&lasting)
}

// findTroubles returns the problems that snap shows: the LAN cannot reach the address on this host, or another program
// has put the address on a host that is not the master.
func (a *Address) findTroubles(snap snapshot) (troubles []Trouble) {
	a.mu.Lock()
	claimed := a.claimed
	desired := a.desiredInterface()
	a.mu.Unlock()
	link, err := snap.chooseLink(a.IP(), desired)
	if err != nil {
		return []Trouble{{What: err.Error(), Unreachable: true}}
	}
	if why := snap.whyUnreachable(a.IP(), link, desired); why != "" {
		troubles = append(troubles, Trouble{What: fmt.Sprintf("the LAN does not reach the virtual IP %v on this host: %s", a.IP(), why), Do: "check the network of this host with `ip address`",
			Unreachable: true, Outside: snap.mismatchedNetwork(a.IP(), link)})
	}
	if current := snap.linkWith(a.IP()); current != nil && !claimed && !a.holdsLease() && !a.retains(snap) {
		troubles = append(troubles, Trouble{What: fmt.Sprintf("%v is on %s, though this host is not the master: another program has put it there", a.IP(), current.Attrs().Name),
			Do: "take it out of kube-vip, keepalived or the network settings of this host: relevo moves it by itself"})
	}
	return troubles
}
