package vip

import (
	"context"
	"fmt"
	"time"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/avahi/lan"
)

// announce sends gratuitous ARP for the address on link, the given number of times. It stops as soon as this host lacks
// the lease, because a host that was frozen meanwhile would otherwise draw the clients away from the next master.
func (a *Address) announce(ctx context.Context, link netlink.Link, times int) error {
	socket, err := a.openARP(ctx, link)
	if err != nil {
		return fmt.Errorf("announce the virtual IP %v: %w", a.IP(), err)
	}
	defer socket.close()
	for i := range times {
		if !a.holdsLease() {
			return nil
		}
		for _, reply := range []bool{false, true} {
			if err := socket.send(announcementFrame(socket.hw, a.IP(), reply)); err != nil {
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

// reminderDelays are the times after a move of the address at which this host announces it again. Linux trusts its ARP
// table for up to 45 s before it asks, and a host on Wi-Fi may have slept through the first announcements.
var reminderDelays = []time.Duration{0, time.Second, 3 * time.Second, 7 * time.Second, 15 * time.Second, 30 * time.Second, time.Minute}

// restartReminders tells runReminders that the virtual IP has just moved, so that it starts its series of repeated ARP
// announcements again. The neighbours that ignore those are corrected meanwhile.
func (a *Address) restartReminders() {
	wait.Wake(a.moved)
	a.CorrectNeighbours()
}

// runReminders repeats the ARP announcement of the virtual IP at each of delays after every move, for neighbours that
// missed the first. It runs until ctx ends.
func (a *Address) runReminders(ctx context.Context, delays []time.Duration) {
	var movedAt time.Time
	var next <-chan time.Time
	for sent := len(delays); ; { // no reminder is due before the first move
		select {
		case <-ctx.Done():
			return
		case <-a.moved:
			movedAt = time.Now()
			sent = 0
		case <-next:
			if err := a.repeatAnnouncement(ctx); err != nil && ctx.Err() == nil {
				a.cfg.Log.Warn("virtual IP not announced", "ip", a.IP().String(), "err", err)
			}
			sent++
		}
		next = nil
		if sent < len(delays) {
			next = time.After(time.Until(movedAt.Add(delays[sent])))
		}
	}
}

// repeatAnnouncement announces the address once, if this host has claimed it, has the lease, and has it on the right,
// connected interface.
func (a *Address) repeatAnnouncement(ctx context.Context) error {
	snap, err := a.takeSnapshot()
	if err != nil {
		return err
	}
	a.mu.Lock()
	claimed := a.claimed
	a.mu.Unlock()
	link, err := a.chooseLink(snap)
	if err != nil || !claimed || !a.holdsLease() || snap.linkWith(a.IP()) != link || !lan.Connected(link) {
		return nil // if the address is misplaced, keepInPlace moves it, which restarts the reminders
	}
	err = a.announce(ctx, link, 1)
	if isNoSocket(err) {
		a.unannounced.Store(true)
		return nil // the socket pool has logged the error
	}
	return err
}
