package avahi

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/godbus/dbus/v5"
)

// Config configures [Announcements].
type Config struct {
	// Backend is one of: auto (avahi-daemon while it runs, otherwise zeroconf), avahi,
	// zeroconf, off.
	Backend string
	// Browse lists the types of services to look for all the time.
	Browse []string
	// Tracked reports whether the caller learns by other means that a found service moves or
	// ends. Among many services, avahi-daemon is not asked to watch such a one. nil = none is.
	Tracked func(Entry) bool
	// Host is the name of this host in what zeroconf announces; "" = the host name of the
	// system.
	Host string
	// Interfaces returns the interfaces for zeroconf; nil = all real ones.
	Interfaces func() []net.Interface
	// BusAddress is the address of D-Bus; "" = that of the system.
	BusAddress string
	Log        *slog.Logger

	// Tests replace D-Bus, the library and the addresses.
	dial  func(ctx context.Context, in *inbox) (*dbus.Conn, error)
	mdns  mdns
	links func() links
}

// State is the state of a service that should be announced.
type State string

// The states of a service.
const (
	Waiting   State = "waiting"   // not announced yet
	Announced State = "announced" // other hosts see it
	Refused   State = "refused"   // it cannot be announced
)

// Published is a service that should be announced, with its state.
type Published struct {
	Key        string
	Service           // as the caller declared it
	ActualName string // as other hosts see it: cut if it was too long, numbered if it was taken
	State      State
	// Reason tells why it is not announced, or what differs from the declaration.
	Reason string
}

// status is the state of an offer in the backend.
type status struct {
	state        State
	name, reason string
}

// assignedName is the name under which a service was announced, which may differ from its own.
type assignedName struct{ typ, own, given string }

func (n assignedName) of(o offer) string {
	if n.typ != o.Type || n.own != o.Name {
		return ""
	}
	return n.given
}

// Announcements announces the services of this host, and collects those of others.
type Announcements struct {
	cfg   Config
	found *found

	mu            sync.Mutex
	want          map[string]Service // as the caller declared them
	offers        map[string]offer   // those of them that can be announced
	refused       map[string]string  // why the rest cannot
	handedOver    map[string]bool    // keys that are withdrawn without a goodbye
	status        map[string]status
	names         map[string]assignedName // what is announced
	previousNames map[string]assignedName // the names that the previous backend used, until
	previousUntil time.Time
	backend       string
	why           string // why nothing is announced yet
	browsed       map[string]int
	offersChanged chan struct{} // buffered by one: offers changed
	typesChanged  chan struct{} // buffered by one: browsed changed
}

// New returns Announcements. They do nothing before [Announcements.Run].
func New(cfg Config) *Announcements {
	b := &Announcements{cfg: cfg, found: newFound(), handedOver: map[string]bool{}, status: map[string]status{}, names: map[string]assignedName{}, browsed: map[string]int{},
		offersChanged: make(chan struct{}, 1), typesChanged: make(chan struct{}, 1), why: "announcing has not begun yet"}
	b.Browse(cfg.Browse...)
	return b
}

// Publish declares all services that should be announced, by keys that the caller chooses. The
// package withdraws services that are no longer in the set, and changes the others in place if
// possible. Publish returns at once, and costs almost nothing if nothing has changed.
func (b *Announcements) Publish(want map[string]Service) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.want != nil && maps.EqualFunc(want, b.want, equalServices) {
		return
	}
	b.want = make(map[string]Service, len(want))
	for key, s := range want {
		s.TXT, s.Subtypes = slices.Clone(s.TXT), slices.Clone(s.Subtypes)
		b.want[key] = s
		delete(b.handedOver, key)
	}
	was := b.refused
	b.offers, b.refused = offersOf(b.want)
	for key, why := range b.refused {
		if was[key] != why {
			b.cfg.Log.Warn("service not announced", "key", key, "err", why)
		}
	}
	maps.DeleteFunc(b.status, func(key string, _ status) bool { _, ok := b.offers[key]; return !ok })
	maps.DeleteFunc(b.names, func(key string, _ assignedName) bool { _, ok := b.offers[key]; return !ok })
	signal(b.offersChanged)
	signal(b.found.changes)
}

// HandOver tells that another host announces this service from now on. The next Publish withdraws
// it without a goodbye. Browsers forget a service one second after a goodbye, and Avahi on the
// other host contradicts only some of them.
func (b *Announcements) HandOver(key string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.status[key].state == Announced {
		b.handedOver[key] = true
	}
}

func equalServices(a, b Service) bool {
	return a.Name == b.Name && a.Type == b.Type && a.Port == b.Port && a.Host == b.Host && a.Addr == b.Addr &&
		slices.Equal(a.TXT, b.TXT) && slices.Equal(a.Subtypes, b.Subtypes)
}

// Published returns all declared services with their state, sorted by key.
func (b *Announcements) Published() []Published {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := make([]Published, 0, len(b.want))
	for _, key := range slices.Sorted(maps.Keys(b.want)) {
		p := Published{Key: key, Service: b.want[key], ActualName: b.want[key].Name, State: Refused, Reason: b.refused[key]}
		if o, ok := b.offers[key]; ok {
			st, ok := b.status[key]
			if !ok {
				st = status{Waiting, o.Name, b.why}
			}
			p.ActualName, p.State, p.Reason = st.name, st.state, join(o.note, st.reason)
		}
		out = append(out, p)
	}
	return out
}

func join(notes ...string) string {
	return strings.Join(slices.DeleteFunc(notes, func(n string) bool { return n == "" }), "; ")
}

// Browse looks for services of these types until stop is called. [AllTypes] finds everything.
// On a busy LAN that is much traffic, so use it only while somebody wants to see the result.
func (b *Announcements) Browse(types ...string) (stop func()) {
	types = sortedTypes(types)
	b.changeBrowsed(types, 1)
	return sync.OnceFunc(func() { b.changeBrowsed(types, -1) })
}

func (b *Announcements) changeBrowsed(types []string, n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, t := range types {
		if b.browsed[t] += n; b.browsed[t] == 0 {
			delete(b.browsed, t)
		}
	}
	signal(b.typesChanged)
}

// Found returns the services in the LAN of the types that are browsed.
func (b *Announcements) Found() []Entry { return b.found.all() }

// Changes signals that a service was found or lost, or that the state of a declared one has
// changed.
func (b *Announcements) Changes() <-chan struct{} { return b.found.changes }

// Backend returns the backend in use: avahi, zeroconf, off, or "" if there is none now.
func (b *Announcements) Backend() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.backend
}

// The methods below are for the backends.

func (b *Announcements) currentOffers() map[string]offer {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.offers // replaced at each change, never modified
}

// takeHandedOver reports, once, whether a service that is being withdrawn goes on at another host.
func (b *Announcements) takeHandedOver(key string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	defer delete(b.handedOver, key)
	return b.handedOver[key]
}

// browsedTypes returns the types to look for. all tells that every type is wanted.
func (b *Announcements) browsedTypes() (types []string, all bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	all = b.browsed[AllTypes] > 0
	for t := range b.browsed {
		if t != AllTypes {
			types = append(types, t)
		}
	}
	slices.Sort(types)
	return types, all
}

// setStatus records the state of an offer. It logs only changes.
func (b *Announcements) setStatus(key string, o offer, st status) {
	b.mu.Lock()
	defer b.mu.Unlock()
	was := b.status[key]
	if _, ok := b.offers[key]; !ok || was == st {
		return
	}
	b.status[key] = st
	delete(b.names, key)
	if st.state == Announced {
		b.names[key] = assignedName{o.Type, o.Name, st.name}
	}
	signal(b.found.changes)
	switch {
	case st.state == Refused && was.reason != st.reason:
		b.cfg.Log.Warn("service not announced", "name", o.Name, "type", o.Type, "err", st.reason)
	case st.state == Announced && st.name != o.Name && was.name != st.name:
		b.cfg.Log.Warn("service announced under another name", "name", o.Name, "type", o.Type, "now", st.name)
	}
}

// setBackend switches to another backend, or to none, and records the reason.
func (b *Announcements) setBackend(backend, why string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if backend == "" && b.backend == "" && b.why == why {
		return
	}
	if b.backend != backend {
		b.cfg.Log.Info("announcing services", "backend", backend, "services", len(b.offers), "reason", why)
	}
	b.backend, b.why = backend, why
	if len(b.names) > 0 {
		b.previousNames, b.previousUntil, b.names = b.names, time.Now(), map[string]assignedName{}
	}
	clear(b.status)
	clear(b.handedOver)
	signal(b.offersChanged)
	signal(b.typesChanged)
	signal(b.found.changes)
}

// previousName returns the name under which the previous backend announced a service until just
// now. No other host can have taken it meanwhile.
func (b *Announcements) previousName(key string, o offer) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.previousUntil) > settleTime {
		return ""
	}
	return b.previousNames[key].of(o)
}

// Run announces and browses until ctx ends. It restarts a backend that fails, for ever: broken
// multicast DNS is no reason for an agent to stop.
func (b *Announcements) Run(ctx context.Context) error {
	z := &zeroconfBackend{b: b, cfg: b.cfg, handover: func() bool { return ctx.Err() == nil }}
	switch b.cfg.Backend {
	case "off":
		b.setBackend("off", "announcing is switched off in the configuration")
		<-ctx.Done()
	case "zeroconf":
		z.run(ctx, "the configuration says so")
	case "avahi":
		(&daemon{b: b, cfg: b.cfg}).run(ctx)
	default:
		(&daemon{b: b, cfg: b.cfg, substitute: z.run}).run(ctx)
	}
	return nil
}

// background is a goroutine that can be started, stopped and waited for.
type background struct {
	cancel context.CancelFunc
	done   chan struct{}
}

func (w *background) start(ctx context.Context, f func(context.Context)) {
	if w.cancel != nil {
		return
	}
	ctx, w.cancel = context.WithCancel(ctx)
	done := make(chan struct{})
	w.done = done
	go func() {
		defer close(done)
		f(ctx)
	}()
}

func (w *background) stop() {
	if w.cancel == nil {
		return
	}
	w.cancel()
	<-w.done
	w.cancel = nil
}
