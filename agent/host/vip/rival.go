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

// Probe asks on a link which other host has the address; nil = no answer.
func (a *Address) Probe(ctx context.Context, l netlink.Link) (net.HardwareAddr, error) {
	return a.probe(ctx, l, probes, probeWait)
}

// probe asks several times, and waits up to limit for each answer.
func (a *Address) probe(ctx context.Context, l netlink.Link, times int, limit time.Duration) (net.HardwareAddr, error) {
	s, err := a.openARP(ctx, l)
	if err != nil {
		return nil, fmt.Errorf("ask which host has the virtual IP %v: %w", a.IP(), err)
	}
	defer s.close()
	own, err := ownHardware()
	if err != nil {
		return nil, fmt.Errorf("ask which host has the virtual IP %v: %w", a.IP(), err)
	}
	for range times {
		if err := s.send(probeFrame(s.hw, a.IP())); err != nil {
			return nil, fmt.Errorf("ask which host has the virtual IP %v: %w", a.IP(), err)
		}
		owner, err := s.listen(ctx, limit, func(f frame) bool {
			return f.senderIP == a.IP() && !own[f.senderHW.String()]
		})
		if owner != nil || err != nil {
			return owner, err
		}
	}
	return nil, nil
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
