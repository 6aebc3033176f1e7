package vip

import (
	"fmt"
	"net/netip"
	"time"
)

// State tells how the address is on this host at this moment.
type State struct {
	Held      bool
	Retained  bool   // it is held without the lease; see [Address.Retain]
	Interface string // that has it
	Rival     string // Ethernet address of another device that answers for it; "" = none is known
}

// State looks where the address is.
func (a *Address) State() (s State, err error) {
	v, err := a.look()
	if l := v.holder(a.IP()); l != nil {
		s.Held, s.Interface = true, l.Attrs().Name
		s.Retained = a.retains(v)
	}
	if r := a.rival.Load(); r != nil {
		s.Rival = r.String()
	}
	return s, err
}

// Home returns the name of the interface at which the LAN should find the address.
func (a *Address) Home() (string, error) {
	l, err := a.link()
	if err != nil {
		return "", err
	}
	return l.Attrs().Name, nil
}

// Trouble is something that a person should know about the address on this host.
type Trouble struct {
	What, Do string
	// Outside is the network of the address's interface, if that does not contain the address.
	Outside netip.Prefix
	Cut     bool // the LAN does not reach the address here, so another host should have it
}

// troubleAfter is for how long something must be wrong. A DHCP client or Wi-Fi may need some seconds.
const troubleAfter = 10 * time.Second

// Troubles returns what is wrong with the address on this host.
func (a *Address) Troubles() (out []Trouble) {
	if t := a.troubles.Load(); t != nil {
		out = append(out, *t...)
	}
	if r := a.rival.Load(); r != nil {
		out = append(out, Trouble{What: fmt.Sprintf("another device, %v, also answers for the virtual IP %v, so some clients do not reach the API", r, a.IP()),
			Do: "find it by its hardware address and give it another address; keep the virtual IP out of the router's DHCP range"})
	}
	return out
}

// seeTroubles keeps what has been wrong for long enough. v is this host at now.
func (a *Address) seeTroubles(v view, now time.Time) {
	since, lasting := map[string]time.Time{}, []Trouble{}
	for _, t := range a.findTroubles(v) {
		since[t.What] = now
		if was, ok := a.keep.since[t.What]; ok {
			since[t.What] = was
		}
		if now.Sub(since[t.What]) >= troubleAfter {
			lasting = append(lasting, t)
		}
	}
	a.keep.since = since
	a.troubles.Store(&lasting)
}

func (a *Address) findTroubles(v view) (out []Trouble) {
	a.mu.Lock()
	taken, w := a.taken, a.desiredInterface()
	a.mu.Unlock()
	l, err := v.home(a.IP(), w)
	if err != nil {
		return []Trouble{{What: err.Error(), Cut: true}}
	}
	if why := v.unreachable(a.IP(), l, w); why != "" {
		out = append(out, Trouble{What: fmt.Sprintf("the LAN does not reach the virtual IP %v on this host: %s", a.IP(), why), Do: "check the network of this host with `ip address`",
			Cut: true, Outside: v.otherNetwork(a.IP(), l)})
	}
	if has := v.holder(a.IP()); has != nil && !taken && !a.leased() && !a.retains(v) {
		out = append(out, Trouble{What: fmt.Sprintf("%v is on %s, though this host is not the master: another program has put it there", a.IP(), has.Attrs().Name),
			Do: "take it out of kube-vip, keepalived or the network settings of this host: relevo moves it by itself"})
	}
	return out
}
