package vip

import (
	"context"
	"fmt"
	"time"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/avahi/lan"
)

// announce tells the neighbours several times that this host has the address. It does not without the lease:
// a host that stood still would take the clients from the next master.
func (a *Address) announce(ctx context.Context, l netlink.Link, times int) error {
	s, err := a.openARP(ctx, l)
	if err != nil {
		return fmt.Errorf("announce the virtual IP %v: %w", a.IP(), err)
	}
	defer s.close()
	for i := range times {
		if !a.leased() {
			return nil
		}
		for _, reply := range []bool{false, true} {
			if err := s.send(announcementFrame(s.hw, a.IP(), reply)); err != nil {
				return fmt.Errorf("announce the virtual IP %v: %w", a.IP(), err)
			}
		}
		if i == times-1 {
			break
		}
		if !wait.For(ctx, announceWait) {
			return nil // one announcement is enough; the others are for lost packets
		}
	}
	return nil
}

// reminders are the moments, after the address has moved, at which this host announces it once more. Linux
// believes its table for up to 45 s before it asks, and a board on Wi-Fi may have slept through the
// first announcements.
var reminders = []time.Duration{0, time.Second, 3 * time.Second, 7 * time.Second, 15 * time.Second, 30 * time.Second, time.Minute}

// hasMoved has remind begin anew.
func (a *Address) hasMoved() {
	select {
	case a.moved <- struct{}{}:
	default: // it begins anew in any case
	}
}

// remind announces the address at the moments in when, each time that it has moved, until ctx ends.
func (a *Address) remind(ctx context.Context, when []time.Duration) {
	var moved time.Time
	var next <-chan time.Time
	for n := len(when); ; {
		select {
		case <-ctx.Done():
			return
		case <-a.moved:
			moved, n = time.Now(), 0
		case <-next:
			if err := a.remindOnce(ctx); err != nil && ctx.Err() == nil {
				a.cfg.Log.Warn("virtual IP not announced", "ip", a.IP().String(), "err", err)
			}
			n++
		}
		next = nil
		if n < len(when) {
			next = time.After(time.Until(moved.Add(when[n])))
		}
	}
}

// remindOnce announces the address once, if this host still has it.
func (a *Address) remindOnce(ctx context.Context) error {
	v, err := a.look()
	if err != nil {
		return err
	}
	a.mu.Lock()
	taken := a.taken
	a.mu.Unlock()
	l, err := a.home(v)
	if err != nil || !taken || !a.leased() || v.holder(a.IP()) != l || !lan.Connected(l) {
		return nil // keepInPlace puts it in its place, and then it is announced
	}
	err = a.announce(ctx, l, 1)
	if isNoSocket(err) {
		a.unannounced.Store(true)
		return nil // Run has logged it
	}
	return err
}
