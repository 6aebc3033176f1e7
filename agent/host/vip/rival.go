package vip

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/avahi/lan"
)

// rivalEvery is how often a master asks whether another device answers for the address, as long as none
// is known to. A router may give the address to a phone at any time.
const rivalEvery = 30 * time.Second

// Defend finds out whether another device also answers for the address, and corrects the neighbours'
// tables if so. It returns that device; nil = there is none.
func (a *Address) Defend(ctx context.Context) (net.HardwareAddr, error) {
	a.mu.Lock()
	due := a.rival.Load() != nil || time.Since(a.asked) >= rivalEvery
	if due {
		a.asked = time.Now()
	}
	a.mu.Unlock()
	if !due {
		return nil, nil
	}
	l, err := a.link()
	if err != nil || !lan.Connected(l) || !a.leased() {
		return nil, err // without the lease the other device is the next master
	}
	owner, err := a.Probe(ctx, l)
	if isNoSocket(err) {
		return nil, nil // Run has logged it
	}
	if err != nil {
		return nil, err
	}
	a.noteRival(owner)
	if owner == nil {
		return nil, nil
	}
	return owner, a.announce(ctx, l, announcements)
}

// noteRival remembers which device answers for the address beside this host; nil = none does.
func (a *Address) noteRival(owner net.HardwareAddr) {
	if owner == nil {
		if a.rival.Swap(nil) != nil {
			a.cfg.Log.Info("no other host answers for the virtual IP any more", "ip", a.IP().String())
		}
		return
	}
	if was := a.rival.Swap(&owner); was == nil || was.String() != owner.String() {
		a.cfg.Log.Warn("another device also answers for the virtual IP", "ip", a.IP().String(), "by", owner.String())
	}
}

// Probe asks on a link which other host has the address; nil = no answer. It finds no standby that has borrowed it.
func (a *Address) Probe(ctx context.Context, l netlink.Link) (net.HardwareAddr, error) {
	heard, err := a.probe(ctx, l, probes, probeWait, false)
	return heard.Owner, err
}

// Heard names the other hosts that have the address; nil = there is none.
type Heard struct {
	Owner    net.HardwareAddr // it answers for the address
	Borrower net.HardwareAddr // it does so only to clients, and has sent a probe of its own
}

// probe asks several times, and waits up to limit for each answer. borrowed tells other candidates that this host has
// borrowed the address.
func (a *Address) probe(ctx context.Context, l netlink.Link, times int, limit time.Duration, borrowed bool) (heard Heard, err error) {
	s, err := a.openARP(ctx, l)
	if err != nil {
		return heard, fmt.Errorf("ask which host has the virtual IP %v: %w", a.IP(), err)
	}
	defer s.close()
	own, err := ownHardware()
	if err != nil {
		return heard, fmt.Errorf("ask which host has the virtual IP %v: %w", a.IP(), err)
	}
	question := probeFrame(s.hw, a.IP())
	question.noLease = borrowed
	for range times {
		if err := s.send(question); err != nil {
			return heard, fmt.Errorf("ask which host has the virtual IP %v: %w", a.IP(), err)
		}
		heard.Owner, err = s.listen(ctx, limit, func(f frame) bool {
			if own[f.senderHW.String()] {
				return false
			}
			if f.noLease && f.targetIP == a.IP() {
				heard.Borrower = slices.Clone(f.senderHW)
			}
			return f.showsOwner(a.IP())
		})
		if heard.Owner != nil || err != nil {
			break
		}
	}
	return heard, err
}

// Cards returns the Ethernet addresses at which this host may answer for the address.
func (a *Address) Cards() (out []string) {
	if _, leading, err := lan.Links(); err == nil {
		for _, l := range leading {
			if hw := l.Attrs().HardwareAddr.String(); lan.Connected(l) && !slices.Contains(out, hw) {
				out = append(out, hw)
			}
		}
	}
	return out
}

// ownHardware returns the Ethernet addresses of this host. Linux answers for an address at every
// interface: with cable and Wi-Fi in one network, a question on one is answered by the other.
func ownHardware() (map[string]bool, error) {
	all, _, err := lan.Links()
	own := map[string]bool{}
	for _, l := range all {
		own[l.Attrs().HardwareAddr.String()] = true
	}
	return own, err
}
