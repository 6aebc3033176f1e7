package avahi

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/godbus/dbus/v5"
)

const (
	// maxTypes limits how many types are browsed at once.
	maxTypes = 100
	// resolveRetry is the pause before services are asked again that did not report their
	// address.
	resolveRetry = 30 * time.Second
	// floodPause is the pause after more signals than could be handled. The next attempt would
	// meet the same flood.
	floodPause = time.Minute
)

// lookThroughAvahi finds services until ctx ends. It has its own connection: avahi-daemon
// limits the objects of a connection, and the services of other hosts must not use up the room
// for ours.
func lookThroughAvahi(ctx context.Context, cfg Config, b *Announcements) {
	for failures := 0; ; failures++ {
		begun := time.Now()
		err := (&lookup{cfg: cfg, b: b}).run(ctx)
		if ctx.Err() != nil {
			return
		}
		if time.Since(begun) > longestBackoff {
			failures = 0
		}
		wait := backoff(busRetry, failures)
		if errors.Is(err, errFlooded) {
			wait = max(wait, floodPause)
		}
		cfg.Log.Warn("the search for services was interrupted", "err", err, "again_in", wait.Round(time.Second))
		if !pause(ctx, wait) {
			return
		}
	}
}

// lookup holds the browsers and resolvers of one connection. A resolver lives as long as its
// service, because it reports changed texts and addresses; parking.go has the exception.
type lookup struct {
	cfg Config
	b   *Announcements
	bus objects

	all        dbus.ObjectPath            // the browser of types; "" = there is none
	announced  map[string]int             // the types that it has found, and on how many interfaces
	browsers   map[string]dbus.ObjectPath // by type
	byBrowser  map[dbus.ObjectPath]string
	items      map[string]*item // by id
	byPath     map[dbus.ObjectPath]*item
	overflowed map[string]bool  // the types of services for which there was no room
	review     <-chan time.Time // delivers when reviewParked is due; nil = it is not
	overloaded bool             // avahi-daemon is slow, so new resolvers wait for the next retry
}

// objects are the objects that avahi-daemon keeps for a connection; see [bus].
type objects interface {
	newObject(ctx context.Context, method string, args ...any) (dbus.ObjectPath, error)
	call(ctx context.Context, path dbus.ObjectPath, method string, args ...any) *dbus.Call
}

// item is a service on one interface.
type item struct {
	id                string
	ifc, proto        int32
	name, typ, domain string
	local             bool
	host              string          // where it was last found
	resolver          dbus.ObjectPath // "" = there is none, because the service did not answer or is parked
	entry             Entry           // as it was last found
	parked            bool
}

func (l *lookup) run(ctx context.Context) error {
	bus, err := dialBus(ctx, l.cfg)
	if err != nil {
		return err
	}
	defer bus.close() // frees every browser and resolver
	l.begin(bus)
	settle, retry := time.NewTimer(settleTime), stoppedTimer()
	defer settle.Stop()
	defer retry.Stop()
	if err := l.reconcile(ctx, retry); err != nil {
		return err
	}
	for {
		var err error
		select {
		case <-ctx.Done():
			return nil
		case <-bus.closed():
			return errBusLost
		case <-bus.in.full:
			return errFlooded
		case s := <-bus.in.signals:
			err = l.onSignal(ctx, s, retry)
		case <-l.b.typesChanged:
			err = l.reconcile(ctx, retry)
		case <-retry.C:
			err = l.retryUnanswered(ctx, retry)
		case <-l.review:
			err = l.reviewParked(ctx, retry)
		case <-settle.C:
			l.b.found.settled()
		}
		if err != nil {
			return err
		}
	}
}

// begin starts with a connection that has no objects yet.
func (l *lookup) begin(bus objects) {
	l.bus = bus
	l.announced, l.browsers, l.byBrowser = map[string]int{}, map[string]dbus.ObjectPath{}, map[dbus.ObjectPath]string{}
	l.items, l.byPath, l.overflowed = map[string]*item{}, map[dbus.ObjectPath]*item{}, map[string]bool{}
	l.b.found.begin()
}

// reconcile browses exactly the types that are wanted.
func (l *lookup) reconcile(ctx context.Context, retry *time.Timer) error {
	want, all := l.b.browsedTypes()
	if err := l.browseTypes(ctx, all, retry); err != nil {
		return err
	}
	for t := range l.announced {
		want = append(want, t)
	}
	want = sortedTypes(want)
	for t, path := range l.browsers {
		if _, ok := slices.BinarySearch(want, t); !ok {
			if err := l.stop(ctx, t, path); err != nil {
				return err
			}
		}
	}
	l.b.found.keepTypes(func(t string) bool { _, ok := slices.BinarySearch(want, t); return ok || all })
	for _, t := range want {
		if l.browsers[t] != "" || len(l.browsers) >= maxTypes {
			continue
		}
		path, err := l.bus.newObject(ctx, "ServiceBrowserNew", anyInterface, protoIPv4, t, "", noFlags)
		if avahiError(err) != "" {
			l.cfg.Log.Debug("type not looked for", "type", t, "err", err)
			retry.Reset(resolveRetry)
			continue
		}
		if err != nil {
			return fmt.Errorf("look for %s: %w", t, err)
		}
		l.browsers[t], l.byBrowser[path] = path, t
	}
	return nil
}

func (l *lookup) browseTypes(ctx context.Context, all bool, retry *time.Timer) (err error) {
	switch {
	case all && l.all == "":
		l.all, err = l.bus.newObject(ctx, "ServiceTypeBrowserNew", anyInterface, protoIPv4, "", noFlags)
		if avahiError(err) != "" {
			l.cfg.Log.Debug("types not looked for", "err", err)
			retry.Reset(resolveRetry)
			return nil
		}
		if err != nil {
			return fmt.Errorf("look for all types: %w", err)
		}
	case !all && l.all != "":
		err = l.free(ctx, l.all, ifTypeBrowser)
		l.all = ""
		clear(l.announced)
	}
	return err
}

// stop stops browsing a type.
func (l *lookup) stop(ctx context.Context, typ string, path dbus.ObjectPath) error {
	delete(l.browsers, typ)
	delete(l.byBrowser, path)
	if err := l.free(ctx, path, ifBrowser); err != nil {
		return err
	}
	for _, it := range l.items {
		if it.typ == typ {
			if err := l.forget(ctx, it); err != nil {
				return err
			}
		}
	}
	return nil
}

func (l *lookup) free(ctx context.Context, path dbus.ObjectPath, ifc string) error {
	if err := l.bus.call(ctx, path, ifc+".Free").Err; err != nil && avahiError(err) == "" {
		return fmt.Errorf("stop looking: %w", err)
	}
	return nil
}

func (l *lookup) onSignal(ctx context.Context, s *dbus.Signal, retry *time.Timer) error {
	switch s.Name {
	case ifTypeBrowser + ".ItemNew", ifTypeBrowser + ".ItemRemove":
		return l.onType(ctx, s, retry)
	case ifBrowser + ".ItemNew", ifBrowser + ".ItemRemove":
		return l.onService(ctx, s, retry)
	case ifResolver + ".Found":
		return l.onResolved(ctx, s, retry)
	case ifResolver + ".Failure":
		if it := l.byPath[s.Path]; it != nil {
			retry.Reset(resolveRetry)
			l.b.found.remove(it.id)
			return l.unresolve(ctx, it)
		}
	case ifBrowser + ".Failure":
		if t, ok := l.byBrowser[s.Path]; ok {
			retry.Reset(resolveRetry)
			return l.stop(ctx, t, s.Path)
		}
	case ifTypeBrowser + ".Failure":
		if s.Path == l.all {
			retry.Reset(resolveRetry)
			return l.browseTypes(ctx, false, retry)
		}
	}
	return nil
}

// onType handles that a type of services has appeared or disappeared.
func (l *lookup) onType(ctx context.Context, s *dbus.Signal, retry *time.Timer) error {
	var ifc, proto int32
	var t, domain string
	var flags uint32
	if s.Path != l.all || dbus.Store(s.Body, &ifc, &proto, &t, &domain, &flags) != nil || !ValidType(t) {
		return nil
	}
	was := l.announced[t]
	if strings.HasSuffix(s.Name, "New") {
		if was == 0 && len(l.announced) >= maxTypes {
			return nil
		}
		l.announced[t]++
	} else if was > 0 {
		if l.announced[t]--; l.announced[t] == 0 {
			delete(l.announced, t)
		}
	}
	if (was == 0) == (l.announced[t] == 0) {
		return nil
	}
	return l.reconcile(ctx, retry)
}

// onService handles that a service has appeared or disappeared.
func (l *lookup) onService(ctx context.Context, s *dbus.Signal, retry *time.Timer) error {
	it := &item{}
	var flags uint32
	if dbus.Store(s.Body, &it.ifc, &it.proto, &it.name, &it.typ, &it.domain, &flags) != nil || l.byBrowser[s.Path] != it.typ {
		return nil
	}
	it.id = fmt.Sprintf("%d/%d/%s/%s", it.ifc, it.proto, it.typ, it.name)
	it.local = flags&flagsLocal != 0
	was := l.items[it.id]
	if strings.HasSuffix(s.Name, "Remove") {
		if was != nil {
			return l.forget(ctx, was)
		}
		return nil
	}
	if was != nil {
		return nil
	}
	if len(l.items) >= maxEntries {
		if len(l.overflowed) == 0 {
			retry.Reset(resolveRetry)
		}
		l.overflowed[it.typ] = true
		return nil
	}
	l.items[it.id] = it
	return l.resolve(ctx, it, retry)
}

// resolve starts a resolver. Each one sends questions to all hosts, so among many services it yields to an overloaded
// daemon: the daemons of the other hosts are probably overloaded as well.
func (l *lookup) resolve(ctx context.Context, it *item, retry *time.Timer) error {
	if l.overloaded {
		return nil
	}
	asked := time.Now()
	path, err := l.bus.newObject(ctx, "ServiceResolverNew", it.ifc, it.proto, it.name, it.typ, it.domain, protoIPv4, noFlags)
	if l.crowded() && time.Since(asked) > slowCall {
		l.overloaded = true
		retry.Reset(backoff(resolveRetry, 0))
	}
	if avahiError(err) != "" {
		retry.Reset(resolveRetry)
		return nil
	}
	if err != nil {
		return fmt.Errorf("find the address of %s: %w", Printable(it.name, maxShownName), err)
	}
	it.resolver, l.byPath[path] = path, it
	return nil
}

func (l *lookup) unresolve(ctx context.Context, it *item) error {
	path := it.resolver
	if path == "" {
		return nil
	}
	delete(l.byPath, path)
	it.resolver, it.host = "", ""
	return l.free(ctx, path, ifResolver)
}

func (l *lookup) forget(ctx context.Context, it *item) error {
	delete(l.items, it.id)
	l.b.found.remove(it.id)
	return l.unresolve(ctx, it)
}

// retryUnanswered asks again for everything that was not answered.
func (l *lookup) retryUnanswered(ctx context.Context, retry *time.Timer) error {
	l.overloaded = false
	for _, it := range l.items {
		if it.resolver == "" && !it.parked {
			if err := l.resolve(ctx, it, retry); err != nil {
				return err
			}
		}
	}
	for t := range l.overflowed {
		if len(l.items) >= maxEntries {
			break
		}
		if err := l.browseAgain(ctx, t); err != nil {
			return err
		}
	}
	if len(l.overflowed) > 0 {
		retry.Reset(resolveRetry)
	}
	return l.reconcile(ctx, retry)
}

// browseAgain replaces the browser of a type, because a new one reports all services again. The
// last signals of the old browser are still on their way, and count.
func (l *lookup) browseAgain(ctx context.Context, typ string) error {
	old := l.browsers[typ]
	if old == "" { // the type is not wanted any more
		delete(l.overflowed, typ)
		return nil
	}
	path, err := l.bus.newObject(ctx, "ServiceBrowserNew", anyInterface, protoIPv4, typ, "", noFlags)
	if avahiError(err) != "" {
		return nil
	}
	if err != nil {
		return fmt.Errorf("look for %s: %w", typ, err)
	}
	delete(l.overflowed, typ)
	l.browsers[typ], l.byBrowser[path] = path, typ
	return l.free(ctx, old, ifBrowser)
}

// onResolved handles the address and the texts of a service.
func (l *lookup) onResolved(ctx context.Context, s *dbus.Signal, retry *time.Timer) error {
	it := l.byPath[s.Path]
	var ifc, proto, aproto int32
	var name, typ, domain, host, addr string
	var port uint16
	var txt [][]byte
	var flags uint32
	if it == nil || dbus.Store(s.Body, &ifc, &proto, &name, &typ, &domain, &host, &aproto, &addr, &port, &txt, &flags) != nil {
		return nil
	}
	if it.host != "" && it.host != host {
		// The service has moved to another host, as after a failover. avahi-daemon 0.8 then
		// still reports the address of the old host. A new resolver reports the right one.
		if err := l.unresolve(ctx, it); err != nil {
			return err
		}
		return l.resolve(ctx, it, retry)
	}
	it.host = host
	ip, _ := netip.ParseAddr(addr)
	e := Entry{Name: it.name, Type: it.typ, Host: WithoutLocal(host), Addr: ip, Port: int(port), Local: it.local || flags&flagsLocal != 0}
	for _, t := range slices.Backward(txt) { // avahi-daemon sends them in reverse order
		e.TXT = append(e.TXT, string(t))
	}
	l.b.found.add(it.id, e)
	isNew := it.entry.Type == ""
	it.entry = e
	if !l.crowded() {
		return nil
	}
	if l.review == nil {
		l.review = time.After(reviewEvery)
	}
	if isNew {
		return l.park(ctx, it)
	}
	return nil
}
