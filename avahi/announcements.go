package avahi

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"net"
	"net/netip"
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
	// ends. Among many services, avahi-daemon is not asked to watch a tracked one. nil = none is tracked.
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
	// Reason says why it is not announced, or what differs from the declaration.
	Reason string
	Since  time.Time // when its key was first declared
}

// status is the state of an offer in the backend.
type status struct {
	state  State
	name   string // the name that is announced or tried
	reason string
}

// assignedName is the name under which a service was announced, which may differ from the declared one.
type assignedName struct{ typ, declared, actual string }

// nameFor returns the assigned name if o still has the type and name that it was assigned for, and otherwise "".
func (n assignedName) nameFor(o offer) string {
	if n.typ != o.Type || n.declared != o.Name {
		return ""
	}
	return n.actual
}

// Announcements announces the services of this host, and collects those of others.
type Announcements struct {
	cfg   Config
	found *foundServices

	mu            sync.Mutex
	declared      map[string]Service // as the caller declared them
	declaredAt    map[string]time.Time
	offers        map[string]offer  // the declared services that can be announced
	refused       map[string]string // why the rest cannot
	declaredHosts map[string]netip.Addr
	claims        map[string]*hostClaim // by label in lower case
	handedOver    map[string]bool       // keys that are withdrawn without a goodbye
	status        map[string]status
	names         map[string]assignedName // what is announced
	previousNames map[string]assignedName // the names that the previous backend used
	previousUntil time.Time               // when that backend ended
	backend       string
	waitReason    string         // why nothing is announced yet
	browsed       map[string]int // the number of callers that browse each type
	offersChanged chan struct{}  // buffered by one: offers changed
	typesChanged  chan struct{}  // buffered by one: browsed changed
}

// New returns Announcements. They do nothing before [Announcements.Run].
func New(cfg Config) *Announcements {
	a := &Announcements{
		cfg:           cfg,
		found:         newFoundServices(),
		claims:        map[string]*hostClaim{},
		handedOver:    map[string]bool{},
		status:        map[string]status{},
		names:         map[string]assignedName{},
		browsed:       map[string]int{},
		offersChanged: make(chan struct{}, 1),
		typesChanged:  make(chan struct{}, 1),
		waitReason:    "announcing has not begun yet",
	}
	a.Browse(cfg.Browse...)
	return a
}

// Publish declares all services that should be announced, by keys that the caller chooses. The
// package withdraws services that are no longer in the set, and changes the others in place if
// possible. Publish returns at once, and costs almost nothing if nothing has changed.
func (a *Announcements) Publish(want map[string]Service) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.declared != nil && maps.EqualFunc(want, a.declared, equalServices) {
		return
	}
	a.declared = make(map[string]Service, len(want))
	earlier := a.declaredAt
	now := time.Now()
	a.declaredAt = make(map[string]time.Time, len(want))
	for key, s := range want {
		a.declaredAt[key] = cmp.Or(earlier[key], now)
		s.TXT = slices.Clone(s.TXT)
		s.Subtypes = slices.Clone(s.Subtypes)
		a.declared[key] = s
		delete(a.handedOver, key)
	}
	previouslyRefused := a.refused
	a.offers, a.refused = buildOffers(a.declared)
	for key, why := range a.refused {
		if previouslyRefused[key] != why {
			a.cfg.Log.Warn("service not announced", "key", key, "err", why)
		}
	}
	keepOffered(a.status, a.offers)
	keepOffered(a.names, a.offers)
	a.updateClaims()
}

// keepOffered deletes the entries of byKey whose key is not in offers.
func keepOffered[V any](byKey map[string]V, offers map[string]offer) {
	maps.DeleteFunc(byKey, func(key string, _ V) bool {
		_, offered := offers[key]
		return !offered
	})
}

// HandOver declares that another host announces this service from now on. The next Publish withdraws
// it without a goodbye. Browsers forget a service one second after a goodbye, and Avahi on the
// other host contradicts only some of them.
func (a *Announcements) HandOver(key string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.status[key].state == Announced {
		a.handedOver[key] = true
	}
}

func equalServices(a, b Service) bool {
	return a.Name == b.Name && a.Type == b.Type && a.Port == b.Port && a.Host == b.Host && a.Addr == b.Addr &&
		slices.Equal(a.TXT, b.TXT) && slices.Equal(a.Subtypes, b.Subtypes)
}

// Published returns all declared services with their state, sorted by key.
func (a *Announcements) Published() []Published {
	a.mu.Lock()
	defer a.mu.Unlock()
	list := make([]Published, 0, len(a.declared))
	for _, key := range slices.Sorted(maps.Keys(a.declared)) {
		current := a.statusOf(key)
		list = append(list, Published{
			Key:        key,
			Service:    a.declared[key],
			ActualName: current.name,
			State:      current.state,
			Reason:     current.reason,
			Since:      a.declaredAt[key],
		})
	}
	return list
}

// statusOf returns the status of a declared service, with all reasons joined. The caller holds the lock.
func (a *Announcements) statusOf(key string) status {
	o, offered := a.offers[key]
	if !offered {
		return status{Refused, a.declared[key].Name, a.refused[key]}
	}
	if a.claims[foldName(o.Host)].isTaken() {
		return status{Refused, o.Name, "another device has the host name " + o.Host + ".local"}
	}
	current, ok := a.status[key]
	if !ok {
		current = status{Waiting, o.Name, a.waitReason}
	}
	current.reason = joinReasons(o.adjustments, current.reason)
	return current
}

// joinReasons joins the reasons that are not empty.
func joinReasons(reasons ...string) string {
	return strings.Join(slices.DeleteFunc(reasons, func(reason string) bool { return reason == "" }), "; ")
}

// Browse looks for services of these types until stop is called. [AllTypes] finds everything.
// On a busy LAN that is much traffic, so use it only while somebody wants to see the result.
func (a *Announcements) Browse(types ...string) (stop func()) {
	types = sortedTypes(types)
	a.changeBrowsed(types, 1)
	return sync.OnceFunc(func() { a.changeBrowsed(types, -1) })
}

// changeBrowsed adds delta to the number of callers that browse each of types.
func (a *Announcements) changeBrowsed(types []string, delta int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, typ := range types {
		a.browsed[typ] += delta
		if a.browsed[typ] == 0 {
			delete(a.browsed, typ)
		}
	}
	signal(a.typesChanged)
}

// Found returns the services in the LAN of the types that are browsed.
func (a *Announcements) Found() []Entry { return a.found.all() }

// Changes signals that a service was found or lost, or that the state of a declared one has
// changed.
func (a *Announcements) Changes() <-chan struct{} { return a.found.changes }

// Backend returns the backend in use: avahi, zeroconf, off, or "" if there is none now.
func (a *Announcements) Backend() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.backend
}

// The methods below are for the backends.

// currentOffers returns the offers to announce now.
func (a *Announcements) currentOffers() map[string]offer {
	a.mu.Lock()
	defer a.mu.Unlock()
	offers := maps.Clone(a.offers)
	maps.DeleteFunc(offers, func(_ string, o offer) bool { return a.isContested(o) })
	return offers
}

// currentOffer returns one offer, and whether it is still declared.
func (a *Announcements) currentOffer(key string) (offer, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	o, ok := a.offers[key]
	return o, ok
}

// takeHandedOver reports, once, whether a service that is being withdrawn goes on at another host.
func (a *Announcements) takeHandedOver(key string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	defer delete(a.handedOver, key)
	return a.handedOver[key]
}

// browsedTypes returns the types to look for. all reports whether every type is wanted.
func (a *Announcements) browsedTypes() (types []string, all bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	all = a.browsed[AllTypes] > 0
	for t := range a.browsed {
		if t != AllTypes {
			types = append(types, t)
		}
	}
	slices.Sort(types)
	return types, all
}

// setStatus records the state of an offer, unless it was withdrawn meanwhile. It logs a new refusal or a new substitute name.
func (a *Announcements) setStatus(key string, o offer, current status) {
	a.mu.Lock()
	defer a.mu.Unlock()
	previous := a.status[key]
	if _, ok := a.offers[key]; !ok || previous == current {
		return
	}
	a.status[key] = current
	delete(a.names, key)
	if current.state == Announced {
		a.names[key] = assignedName{o.Type, o.Name, current.name}
	}
	signal(a.found.changes)
	switch {
	case current.state == Refused && previous.reason != current.reason:
		a.cfg.Log.Warn("service not announced", "name", o.Name, "type", o.Type, "err", current.reason)
	case current.state == Announced && current.name != o.Name && previous.name != current.name:
		a.cfg.Log.Warn("service announced under another name", "name", o.Name, "type", o.Type, "now", current.name)
	}
}

// setBackend switches to another backend, or to none, and records the reason.
func (a *Announcements) setBackend(backend, why string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if backend == "" && a.backend == "" && a.waitReason == why {
		return
	}
	if a.backend != backend {
		a.cfg.Log.Info("announcing services", "backend", backend, "services", len(a.offers), "reason", why)
	}
	a.backend = backend
	a.waitReason = why
	if len(a.names) > 0 {
		a.previousNames = a.names
		a.previousUntil = time.Now()
		a.names = map[string]assignedName{}
	}
	clear(a.status)
	clear(a.handedOver)
	signal(a.offersChanged)
	signal(a.typesChanged)
	signal(a.found.changes)
}

// previousName returns the name under which the previous backend announced a service, or "" if that backend ended more
// than settleTime ago. Within that time no other host can have taken the name.
func (a *Announcements) previousName(key string, o offer) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if time.Since(a.previousUntil) > settleTime {
		return ""
	}
	return a.previousNames[key].nameFor(o)
}

// Run announces and browses until ctx ends. It restarts a backend that fails, for ever: broken
// multicast DNS is no reason for an agent to stop.
func (a *Announcements) Run(ctx context.Context) error {
	builtIn := &zeroconfBackend{announcements: a, cfg: a.cfg, handover: func() bool { return ctx.Err() == nil }}
	switch a.cfg.Backend {
	case "off":
		a.setBackend("off", "announcing is switched off in the configuration")
		<-ctx.Done()
	case "zeroconf":
		builtIn.run(ctx, "the configuration says so")
	case "avahi":
		(&daemon{announcements: a, cfg: a.cfg}).run(ctx)
	default:
		(&daemon{announcements: a, cfg: a.cfg, substitute: builtIn.run}).run(ctx)
	}
	return nil
}

// background is a goroutine that can be started, stopped and waited for.
type background struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// start runs f in a new goroutine, unless one was started and not yet stopped.
func (b *background) start(ctx context.Context, f func(context.Context)) {
	if b.cancel != nil {
		return
	}
	ctx, b.cancel = context.WithCancel(ctx)
	done := make(chan struct{})
	b.done = done
	go func() {
		defer close(done)
		f(ctx)
	}()
}

// stop cancels the goroutine, if there is one, and waits for its end.
func (b *background) stop() {
	if b.cancel == nil {
		return
	}
	b.cancel()
	<-b.done
	b.cancel = nil
}
