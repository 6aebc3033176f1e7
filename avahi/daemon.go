package avahi

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/godbus/dbus/v5"
)

const (
	// busRetry is the pause between attempts to connect to D-Bus.
	busRetry = 2 * time.Second
	// offerRetry is the pause before an offer is tried again that avahi-daemon refused or did
	// not answer.
	offerRetry = 30 * time.Second
)

// daemon is the backend that works through avahi-daemon. While avahi-daemon is away, it runs a substitute backend.
type daemon struct {
	announcements *Announcements
	cfg           Config
	substitute    func(ctx context.Context, why string) // nil = wait for avahi-daemon

	substituteRun background // the substitute, while it runs
	finder        background
	denier        background            // gives the negative answers that avahi-daemon lacks
	denied        map[string]netip.Addr // the host labels that it answers for
	denials       atomic.Pointer[records]
	bus           *bus
	groups        *groups
	onBus         bool        // avahi-daemon is on the bus
	running       bool        // avahi-daemon has its host name, and accepts services
	retry         *time.Timer // for the next attempt after a failure or a refusal
	lastError     string      // the last logged error
}

// run connects to D-Bus, and reconnects after each failure, until ctx ends.
func (d *daemon) run(ctx context.Context) {
	defer d.substituteRun.stop()
	for ctx.Err() == nil {
		err := d.runSession(ctx)
		if ctx.Err() != nil {
			return
		}
		if err.Error() != d.lastError {
			d.lastError = err.Error()
			d.cfg.Log.Warn("avahi-daemon cannot be reached", "err", err)
		}
		d.useSubstitute(ctx, err.Error())
		sleep(ctx, busRetry)
	}
}

// longestBackoff limits the pause before a call to avahi-daemon is tried again.
const longestBackoff = 4 * time.Minute

// backoff returns the pause before a retry: first, doubled for each earlier failure, up to longest.
// It takes up to a quarter off at random, because hosts that boot together also fail together.
func backoff(first, longest time.Duration, failures int) time.Duration {
	const maxDoublings = 16 // keeps the shift from overflowing
	pause := min(first<<min(failures, maxDoublings), longest)
	return pause - rand.N(pause/4)
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}

// runSession works on one connection to D-Bus until that breaks.
func (d *daemon) runSession(ctx context.Context) (err error) {
	if d.bus, err = dialBus(ctx, d.cfg); err != nil {
		return err
	}
	// Closing the connection withdraws all services; so does a crash.
	defer d.bus.close()
	defer d.finder.stop()
	defer d.denier.stop()
	d.onBus = false
	d.running = false
	onBus, err := d.subscribe(ctx)
	if err != nil {
		return err
	}
	d.lastError = ""
	d.retry = stoppedTimer()
	defer d.retry.Stop()
	if onBus {
		d.onStart(ctx)
	} else {
		d.useSubstitute(ctx, notRunning)
	}
	for {
		d.syncDenier(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-d.bus.closed():
			return errBusLost
		case <-d.bus.inbox.full:
			return errFlooded
		case s := <-d.bus.inbox.signals:
			d.onSignal(ctx, s)
		case <-d.offersChanged():
			d.publish(ctx)
		case <-d.probeOverdue():
			d.scheduleRetry(ctx, d.groups.restartStuck(ctx))
		case <-d.retry.C:
			d.onRetry(ctx)
		}
	}
}

// onRetry tries the refused offers again. If avahi-daemon is on the bus but not known to run, it asks for its state.
func (d *daemon) onRetry(ctx context.Context) {
	if d.running {
		d.groups.retryRefused()
		d.publish(ctx)
	} else if d.onBus {
		d.askState(ctx)
	}
}

// probeOverdue returns a channel that delivers when avahi-daemon should have finished checking that a name is free.
// It returns nil, which never delivers, if no name is being checked.
func (d *daemon) probeOverdue() <-chan time.Time {
	if !d.running {
		return nil
	}
	g := d.groups.earliestProbe()
	if g == nil {
		return nil
	}
	return time.After(time.Until(g.probeDeadline))
}

// subscribe subscribes to avahi-daemon's starts, stops and states. It reports whether avahi-daemon is on the bus now.
func (d *daemon) subscribe(ctx context.Context) (onBus bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, busTimeout)
	defer cancel()
	for _, m := range [][]dbus.MatchOption{
		{dbus.WithMatchSender("org.freedesktop.DBus"), dbus.WithMatchMember("NameOwnerChanged"), dbus.WithMatchArg(0, busName)},
		{dbus.WithMatchSender(busName), dbus.WithMatchInterface(serverInterface), dbus.WithMatchMember("StateChanged")},
	} {
		if err := d.bus.conn.AddMatchSignalContext(ctx, m...); err != nil {
			return false, fmt.Errorf("listen on D-Bus: %w", err)
		}
	}
	if err := d.bus.conn.BusObject().CallWithContext(ctx, "org.freedesktop.DBus.NameHasOwner", 0, busName).Store(&onBus); err != nil {
		return false, fmt.Errorf("ask D-Bus for avahi-daemon: %w", err)
	}
	return onBus, nil
}

const notRunning = "avahi-daemon does not run"

// stoppedTimer returns a timer that does not fire before it is reset.
func stoppedTimer() *time.Timer {
	t := time.NewTimer(time.Hour)
	t.Stop()
	return t
}

// offersChanged returns the channel that signals changed offers. While avahi-daemon accepts no services it returns
// nil, so that the signal stays pending.
func (d *daemon) offersChanged() <-chan struct{} {
	if !d.running {
		return nil
	}
	return d.announcements.offersChanged
}

// onSignal handles a D-Bus signal about avahi-daemon or one of its entry groups.
func (d *daemon) onSignal(ctx context.Context, s *dbus.Signal) {
	switch s.Name {
	case "org.freedesktop.DBus.NameOwnerChanged":
		d.onOwnerChanged(ctx, s)
	case serverInterface + ".StateChanged":
		var state int32
		var msg string
		if d.onBus && dbus.Store(s.Body, &state, &msg) == nil {
			d.onState(ctx, state)
		}
	case groupInterface + ".StateChanged":
		if d.running {
			d.scheduleRetry(ctx, d.groups.onStateChanged(ctx, s))
		}
	}
}

// onOwnerChanged handles the signal that avahi-daemon has left the bus, joined it, or both.
func (d *daemon) onOwnerChanged(ctx context.Context, s *dbus.Signal) {
	var name, oldOwner, newOwner string
	if dbus.Store(s.Body, &name, &oldOwner, &newOwner) != nil || name != busName {
		return
	}
	if d.onBus {
		d.cfg.Log.Warn("avahi-daemon has stopped")
		d.onBus = false
		d.running = false
		d.finder.stop()
		// Do not wait for a restart: other hosts forget a service within a second after a
		// clean stop, and a new avahi-daemon needs that long to find its host name.
		d.useSubstitute(ctx, notRunning)
	}
	if newOwner != "" {
		d.onStart(ctx)
	}
}

// onStart begins anew with an avahi-daemon that has none of our services.
func (d *daemon) onStart(ctx context.Context) {
	d.onBus = true
	d.groups = newGroups(d.bus, d.announcements)
	d.askState(ctx)
}

// askState asks avahi-daemon for its state, and acts on the answer.
func (d *daemon) askState(ctx context.Context) {
	var state int32
	if err := d.bus.call(ctx, "/", serverInterface+".GetState").Store(&state); err != nil {
		d.scheduleRetry(ctx, fmt.Errorf("ask avahi-daemon for its state: %w", err))
		return
	}
	d.onState(ctx, state)
}

// onState switches to avahi-daemon and publishes the offers when its state becomes "running". In other states
// avahi-daemon is choosing a host name: it accepts no services, and has dropped the earlier ones.
func (d *daemon) onState(ctx context.Context, state int32) {
	if state != serverRunning {
		if d.running {
			d.groups.invalidate()
		}
		d.running = false
		return
	}
	if !d.running {
		d.running = true
		// Stop the substitute first: two programs on one host with the same services would be a
		// collision.
		d.substituteRun.stop()
		d.announcements.setBackend("avahi", "avahi-daemon has not confirmed it yet")
		d.finder.start(ctx, func(ctx context.Context) { browseThroughAvahi(ctx, d.cfg, d.announcements) })
	}
	d.publish(ctx)
}

// useSubstitute runs the substitute, if there is one, while avahi-daemon does not run.
func (d *daemon) useSubstitute(ctx context.Context, why string) {
	if d.substitute == nil {
		d.announcements.setBackend("", why)
		return
	}
	d.substituteRun.start(ctx, func(ctx context.Context) { d.substitute(ctx, why) })
}

// publish brings avahi-daemon in line with the current offers, and schedules a retry if that fails.
func (d *daemon) publish(ctx context.Context) {
	d.scheduleRetry(ctx, d.groups.reconcile(ctx))
}

// scheduleRetry logs err, if any, and sets the retry timer after an error or while an offer is refused.
func (d *daemon) scheduleRetry(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		d.cfg.Log.Warn("avahi-daemon failed", "err", err)
		d.retry.Reset(busTimeout)
	} else if d.groups.anyRefused() {
		d.retry.Reset(offerRetry)
	}
}
