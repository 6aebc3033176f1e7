package vip

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// pace says when to look at the addresses of this host.
type pace struct {
	settle time.Duration // to wait after a change; more changes may follow
	every  time.Duration // to look again, in case the kernel does not report a change
	// atOnce is the number of changes after which the look does not wait. Once none has come for every,
	// they count anew.
	atOnce int
}

// WatchAddresses calls look at once, soon after the addresses or connections of this host have changed,
// and every so often in case the kernel does not report it, until ctx ends. settle delays the call
// after a change: a program that changes addresses removes the old ones first.
func WatchAddresses(ctx context.Context, settle, every time.Duration, log *slog.Logger, look func(context.Context)) {
	watch(ctx, pace{settle: settle, every: every}, log, look)
}

func watch(ctx context.Context, p pace, log *slog.Logger, look func(context.Context)) {
	for ctx.Err() == nil {
		watchUntilLost(ctx, p, log, look)
	}
}

// watchUntilLost returns when ctx ends, or a while after the kernel had more to report than it could keep.
func watchUntilLost(ctx context.Context, p pace, log *slog.Logger, look func(context.Context)) {
	addrs, links, done := make(chan netlink.AddrUpdate, 64), make(chan netlink.LinkUpdate, 64), make(chan struct{})
	addrErr, linkErr := netlink.AddrSubscribe(addrs, done), netlink.LinkSubscribe(links, done)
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
	addrEvents, linkEvents, lost := addrs, links, false
	running := map[int32]bool{} // interfaces that are connected
	next := time.NewTimer(0)
	defer next.Stop()
	soon, changes := false, 0
	changed := func() {
		if soon {
			return
		}
		soon = true
		if changes++; changes <= p.atOnce {
			next.Reset(0)
		} else {
			next.Reset(p.settle)
		}
	}
	for {
		select {
		case <-ctx.Done():
			return
		case _, ok := <-addrEvents:
			if !ok {
				addrEvents, lost = nil, true
				continue
			}
			changed()
		case u, ok := <-linkEvents:
			if !ok {
				linkEvents, lost = nil, true
				continue
			}
			// Wi-Fi reports much more than that it has come or gone.
			if now := u.Header.Type == unix.RTM_NEWLINK && u.Flags&unix.IFF_RUNNING != 0; now != running[u.Index] {
				if delete(running, u.Index); now {
					running[u.Index] = true
				}
				changed()
			}
		case <-next.C:
			look(ctx)
			if lost {
				return
			}
			if !soon {
				changes = 0
			}
			soon = false
			next.Reset(p.every)
		}
	}
}

// drain reads what a subscription still has, until netlink closes it.
func drain[T any](updates <-chan T) {
	for range updates {
	}
}
