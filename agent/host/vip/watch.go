package vip

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// pace says when watch calls its callback.
type pace struct {
	settle time.Duration // the delay after a change, since more changes may follow
	every  time.Duration // the interval without changes, in case the kernel does not report one
	// atOnce is the number of changes that are handled without the delay. The count starts again after a whole interval
	// without a change.
	atOnce int
}

// WatchAddresses calls check until ctx ends: at once, after each change of this host's addresses or of an interface's
// carrier, and once per interval in case the kernel does not report a change. settle delays the call after a change,
// because a program that changes addresses removes the old ones first.
func WatchAddresses(ctx context.Context, settle, interval time.Duration, log *slog.Logger, check func(context.Context)) {
	watch(ctx, pace{settle: settle, every: interval}, log, check)
}

// watch calls check after each change of this host's addresses or links, with the delays that p gives, until ctx ends.
// It subscribes to the kernel's events again whenever a subscription breaks.
func watch(ctx context.Context, p pace, log *slog.Logger, check func(context.Context)) {
	for ctx.Err() == nil {
		watchUntilLost(ctx, p, log, check)
	}
}

// watchUntilLost subscribes to the kernel's address and link events, and calls check at the pace p. It returns when ctx
// ends, or after the first call that follows the loss of a subscription, which happens when the kernel's buffer for
// events overflows.
func watchUntilLost(ctx context.Context, p pace, log *slog.Logger, check func(context.Context)) {
	addrs := make(chan netlink.AddrUpdate, 64)
	links := make(chan netlink.LinkUpdate, 64)
	done := make(chan struct{})
	addrErr := netlink.AddrSubscribe(addrs, done)
	linkErr := netlink.LinkSubscribe(links, done)
	defer func() {
		close(done)
		if addrErr == nil {
			drain(addrs)
		}
		if linkErr == nil {
			drain(links)
		}
	}()
	if err := errors.Join(addrErr, linkErr); err != nil {
		log.Warn("the kernel does not report changes of the network: checking from time to time", "every", p.every, "err", err)
	}
	addrEvents := addrs // nil once the subscription is lost
	linkEvents := links
	lost := false
	running := map[int32]bool{} // interfaces that are connected
	timer := time.NewTimer(0)
	defer timer.Stop()
	scheduled := false // a call for a change is scheduled
	changes := 0
	scheduleCheck := func() {
		if scheduled {
			return
		}
		scheduled = true
		if changes++; changes <= p.atOnce {
			timer.Reset(0)
		} else {
			timer.Reset(p.settle)
		}
	}
	for {
		select {
		case <-ctx.Done():
			return
		case _, ok := <-addrEvents:
			if !ok {
				addrEvents = nil
				lost = true
				continue
			}
			scheduleCheck()
		case update, ok := <-linkEvents:
			if !ok {
				linkEvents = nil
				lost = true
				continue
			}
			// Only a change of the carrier counts: Wi-Fi sends many other events.
			isRunning := update.Header.Type == unix.RTM_NEWLINK && update.Flags&unix.IFF_RUNNING != 0
			if isRunning != running[update.Index] {
				delete(running, update.Index)
				if isRunning {
					running[update.Index] = true
				}
				scheduleCheck()
			}
		case <-timer.C:
			check(ctx)
			if lost {
				return
			}
			if !scheduled {
				changes = 0
			}
			scheduled = false
			timer.Reset(p.every)
		}
	}
}

// drain discards a subscription's remaining events until netlink closes the channel, so that its goroutine can end.
func drain[T any](updates <-chan T) {
	for range updates {
	}
}
