package avahi

import (
	"context"
	"fmt"
	"math/rand/v2"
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

// daemon works through avahi-daemon, and runs a substitute while that does not run.
type daemon struct {
	b          *Announcements
	cfg        Config
	substitute func(ctx context.Context, why string) // nil = wait for avahi-daemon

	substituteRun background // the substitute, while it runs
	finder        background
	bus           *bus
	groups        *groups
	present       bool // avahi-daemon is on the bus
	running       bool
	lastError     string // the last logged error
}

func (d *daemon) run(ctx context.Context) {
	defer d.substituteRun.stop()
	for ctx.Err() == nil {
		err := d.session(ctx)
		if ctx.Err() != nil {
			return
		}
		if err.Error() != d.lastError {
			d.lastError = err.Error()
			d.cfg.Log.Warn("avahi-daemon cannot be reached", "err", err)
		}
		d.useSubstitute(ctx, err.Error())
		pause(ctx, busRetry)
	}
}

// longestBackoff limits the result of backoff.
const longestBackoff = 4 * time.Minute

// backoff doubles first for each earlier failure. It takes up to a quarter off at random, because hosts that boot
// together also fail together.
func backoff(first time.Duration, failures int) time.Duration {
	d := min(first<<min(failures, 10), longestBackoff)
	return d - rand.N(d/4)
}

// pause waits. It returns false if ctx has ended.
func pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}

// session works on one connection to D-Bus until that breaks.
func (d *daemon) session(ctx context.Context) (err error) {
	if d.bus, err = dialBus(ctx, d.cfg); err != nil {
		return err
	}
	// Closing the connection withdraws all services; so does a crash.
	defer d.bus.close()
	defer d.finder.stop()
	d.present, d.running = false, false
	has, err := d.listen(ctx)
	if err != nil {
		return err
	}
	d.lastError = ""
	again := stoppedTimer()
	defer again.Stop()
	if has {
		d.onStart(ctx, again)
	} else {
		d.useSubstitute(ctx, notRunning)
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-d.bus.closed():
			return errBusLost
		case <-d.bus.in.full:
			return errFlooded
		case s := <-d.bus.in.signals:
			d.onSignal(ctx, s, again)
		case <-d.b.offersChangedIf(d.running):
			d.publish(ctx, again)
		case <-d.probeOverdue():
			d.retryAfter(ctx, d.groups.restartStuck(ctx), again)
		case <-again.C:
			if d.running {
				d.groups.retryRefused()
				d.publish(ctx, again)
			} else if d.present {
				d.askState(ctx, again)
			}
		}
	}
}

// probeOverdue delivers when avahi-daemon should have finished checking a name; nil if it checks none.
func (d *daemon) probeOverdue() <-chan time.Time {
	if !d.running {
		return nil
	}
	g := d.groups.firstDue()
	if g == nil {
		return nil
	}
	return time.After(time.Until(g.due))
}

// listen subscribes to avahi-daemon's starts, stops and states. has tells whether it runs now.
func (d *daemon) listen(ctx context.Context) (has bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, busTimeout)
	defer cancel()
	for _, m := range [][]dbus.MatchOption{
		{dbus.WithMatchSender("org.freedesktop.DBus"), dbus.WithMatchMember("NameOwnerChanged"), dbus.WithMatchArg(0, busName)},
		{dbus.WithMatchSender(busName), dbus.WithMatchInterface(ifServer), dbus.WithMatchMember("StateChanged")},
	} {
		if err := d.bus.conn.AddMatchSignalContext(ctx, m...); err != nil {
			return false, fmt.Errorf("listen on D-Bus: %w", err)
		}
	}
	if err := d.bus.conn.BusObject().CallWithContext(ctx, "org.freedesktop.DBus.NameHasOwner", 0, busName).Store(&has); err != nil {
		return false, fmt.Errorf("ask D-Bus for avahi-daemon: %w", err)
	}
	return has, nil
}

const notRunning = "avahi-daemon does not run"

func stoppedTimer() *time.Timer {
	t := time.NewTimer(time.Hour)
	t.Stop()
	return t
}

// offersChangedIf returns the signal of changed offers, or nil if the caller cannot act on it.
func (b *Announcements) offersChangedIf(can bool) <-chan struct{} {
	if !can {
		return nil
	}
	return b.offersChanged
}

func (d *daemon) onSignal(ctx context.Context, s *dbus.Signal, again *time.Timer) {
	switch s.Name {
	case "org.freedesktop.DBus.NameOwnerChanged":
		var name, old, now string
		if dbus.Store(s.Body, &name, &old, &now) != nil || name != busName {
			return
		}
		if d.present {
			d.cfg.Log.Warn("avahi-daemon has stopped")
			d.present, d.running = false, false
			d.finder.stop()
			// Do not wait for a restart: other hosts forget a service within a second after a
			// clean stop, and a new avahi-daemon needs that long to find its host name.
			d.useSubstitute(ctx, notRunning)
		}
		if now != "" {
			d.onStart(ctx, again)
		}
	case ifServer + ".StateChanged":
		var state int32
		var msg string
		if d.present && dbus.Store(s.Body, &state, &msg) == nil {
			d.onState(ctx, state, again)
		}
	case ifGroup + ".StateChanged":
		if d.running {
			d.retryAfter(ctx, d.groups.onStateChanged(ctx, s), again)
		}
	}
}

// onStart begins anew with an avahi-daemon that has none of our services.
func (d *daemon) onStart(ctx context.Context, again *time.Timer) {
	d.present = true
	d.groups = newGroups(d.bus, d.b)
	d.askState(ctx, again)
}

func (d *daemon) askState(ctx context.Context, again *time.Timer) {
	var state int32
	if err := d.bus.call(ctx, "/", ifServer+".GetState").Store(&state); err != nil {
		d.retryAfter(ctx, fmt.Errorf("ask avahi-daemon for its state: %w", err), again)
		return
	}
	d.onState(ctx, state, again)
}

// onState follows the state of avahi-daemon. It accepts no services before it has a host name,
// and forgets them when it takes another one.
func (d *daemon) onState(ctx context.Context, state int32, again *time.Timer) {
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
		d.b.setBackend("avahi", "avahi-daemon has not confirmed it yet")
		d.finder.start(ctx, func(ctx context.Context) { lookThroughAvahi(ctx, d.cfg, d.b) })
	}
	d.publish(ctx, again)
}

// useSubstitute runs the substitute, if there is one, while avahi-daemon does not run.
func (d *daemon) useSubstitute(ctx context.Context, why string) {
	if d.substitute == nil {
		d.b.setBackend("", why)
		return
	}
	d.substituteRun.start(ctx, func(ctx context.Context) { d.substitute(ctx, why) })
}

func (d *daemon) publish(ctx context.Context, again *time.Timer) {
	d.retryAfter(ctx, d.groups.reconcile(ctx), again)
}

// retryAfter logs an error, and schedules another attempt if one is needed.
func (d *daemon) retryAfter(ctx context.Context, err error, again *time.Timer) {
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		d.cfg.Log.Warn("avahi-daemon failed", "err", err)
		again.Reset(busTimeout)
	} else if d.groups.anyRefused() {
		again.Reset(offerRetry)
	}
}
