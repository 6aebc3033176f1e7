package avahi

import (
	"context"
	"errors"
	"fmt"
	"maps"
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

// browseThroughAvahi finds services until ctx ends. It has its own connection: avahi-daemon
// limits the objects of a connection, and the services of other hosts must not use up the room
// for ours.
func browseThroughAvahi(ctx context.Context, cfg Config, announcements *Announcements) {
	for failures := 0; ; failures++ {
		begun := time.Now()
		err := (&lookup{cfg: cfg, announcements: announcements}).run(ctx)
		if ctx.Err() != nil {
			return
		}
		if time.Since(begun) > longestBackoff {
			failures = 0 // it had worked for a long time
		}
		wait := backoff(busRetry, longestBackoff, failures)
		if errors.Is(err, errFlooded) {
			wait = max(wait, floodPause)
		}
		cfg.Log.Warn("the search for services was interrupted", "err", err, "again_in", wait.Round(time.Second))
		if !sleep(ctx, wait) {
			return
		}
	}
}

// lookup holds the browsers and resolvers of one connection. A resolver lives as long as its
// service, because it reports changed texts and addresses; parking.go has the exception.
type lookup struct {
	cfg           Config
	announcements *Announcements
	bus           objectClient

	typeBrowser dbus.ObjectPath            // the browser of types; "" = there is none
	foundTypes  map[string]int             // the types that it has found, and on how many interfaces
	browsers    map[string]dbus.ObjectPath // by type
	byBrowser   map[dbus.ObjectPath]string
	services    map[string]*browsedService // by id
	byResolver  map[dbus.ObjectPath]*browsedService
	overflowed  map[string]bool  // the types of services for which there was no room
	review      <-chan time.Time // delivers when reviewParked is due; nil = it is not
	retry       *time.Timer      // delivers when retryUnanswered is due
	overloaded  bool             // avahi-daemon is slow, so new resolvers wait for the next retry
}

// objectClient creates and calls the objects that avahi-daemon keeps for a connection. A [bus] implements it.
type objectClient interface {
	newObject(ctx context.Context, method string, args ...any) (dbus.ObjectPath, error)
	call(ctx context.Context, path dbus.ObjectPath, method string, args ...any) *dbus.Call
}

// browsedService is a service on one interface.
type browsedService struct {
	id                string
	iface, proto      int32
	name, typ, domain string
	local             bool
	host              string          // where it was last found
	resolver          dbus.ObjectPath // "" = there is none, because the service did not answer or is parked
	entry             Entry           // as it was last found
	parked            bool
}

// run browses and resolves on a new connection to D-Bus, until ctx ends or the connection fails.
func (l *lookup) run(ctx context.Context) error {
	bus, err := dialBus(ctx, l.cfg)
	if err != nil {
		return err
	}
	defer bus.close() // frees every browser and resolver
	l.attach(bus)
	defer l.retry.Stop()
	settle := time.NewTimer(settleTime)
	defer settle.Stop()
	if err := l.reconcile(ctx); err != nil {
		return err
	}
	for {
		var err error
		select {
		case <-ctx.Done():
			return nil
		case <-bus.closed():
			return errBusLost
		case <-bus.inbox.full:
			return errFlooded
		case s := <-bus.inbox.signals:
			err = l.onSignal(ctx, s)
		case <-l.announcements.typesChanged:
			err = l.reconcile(ctx)
		case <-l.retry.C:
			err = l.retryUnanswered(ctx)
		case <-l.review:
			err = l.reviewParked(ctx)
		case <-settle.C:
			l.announcements.found.dropExpired()
		}
		if err != nil {
			return err
		}
	}
}

// attach sets up the lookup for a connection that has no objects yet.
func (l *lookup) attach(bus objectClient) {
	l.bus = bus
	l.foundTypes = map[string]int{}
	l.browsers = map[string]dbus.ObjectPath{}
	l.byBrowser = map[dbus.ObjectPath]string{}
	l.services = map[string]*browsedService{}
	l.byResolver = map[dbus.ObjectPath]*browsedService{}
	l.overflowed = map[string]bool{}
	l.retry = stoppedTimer()
	l.announcements.found.beginFinder()
}

// reconcile starts and stops browsers until exactly the wanted types are browsed.
func (l *lookup) reconcile(ctx context.Context) error {
	types, all := l.announcements.browsedTypes()
	if err := l.setTypeBrowser(ctx, all); err != nil {
		return err
	}
	types = sortedTypes(slices.AppendSeq(types, maps.Keys(l.foundTypes)))
	isWanted := func(typ string) bool {
		_, ok := slices.BinarySearch(types, typ)
		return ok
	}
	for typ, path := range l.browsers {
		if isWanted(typ) {
			continue
		}
		if err := l.stopBrowser(ctx, typ, path); err != nil {
			return err
		}
	}
	l.announcements.found.keepTypes(func(typ string) bool { return all || isWanted(typ) })
	for _, typ := range types {
		if l.browsers[typ] != "" || len(l.browsers) >= maxTypes {
			continue
		}
		err := l.startBrowser(ctx, typ)
		if avahiErrorName(err) != "" {
			l.cfg.Log.Debug("type not looked for", "type", typ, "err", err)
			l.retry.Reset(resolveRetry)
		} else if err != nil {
			return fmt.Errorf("look for %s: %w", typ, err)
		}
	}
	return nil
}

// startBrowser asks avahi-daemon to report the services of a type.
func (l *lookup) startBrowser(ctx context.Context, typ string) error {
	path, err := l.bus.newObject(ctx, "ServiceBrowserNew", anyInterface, protoIPv4, typ, defaultDomain, noFlags)
	if err != nil {
		return err
	}
	l.browsers[typ] = path
	l.byBrowser[path] = typ
	return nil
}

// setTypeBrowser starts or stops the browser that reports which types of services exist.
func (l *lookup) setTypeBrowser(ctx context.Context, enabled bool) (err error) {
	switch {
	case enabled && l.typeBrowser == "":
		l.typeBrowser, err = l.bus.newObject(ctx, "ServiceTypeBrowserNew", anyInterface, protoIPv4, defaultDomain, noFlags)
		if avahiErrorName(err) != "" {
			l.cfg.Log.Debug("types not looked for", "err", err)
			l.retry.Reset(resolveRetry)
			return nil
		}
		if err != nil {
			return fmt.Errorf("look for all types: %w", err)
		}
	case !enabled && l.typeBrowser != "":
		err = l.free(ctx, l.typeBrowser, typeBrowserInterface)
		l.typeBrowser = ""
		clear(l.foundTypes)
	}
	return err
}

// stopBrowser frees the browser of a type, and forgets the services of that type.
func (l *lookup) stopBrowser(ctx context.Context, typ string, path dbus.ObjectPath) error {
	delete(l.browsers, typ)
	delete(l.byBrowser, path)
	if err := l.free(ctx, path, browserInterface); err != nil {
		return err
	}
	for _, service := range l.services {
		if service.typ == typ {
			if err := l.forget(ctx, service); err != nil {
				return err
			}
		}
	}
	return nil
}

// free frees an object in avahi-daemon. It fails only if avahi-daemon does not answer.
func (l *lookup) free(ctx context.Context, path dbus.ObjectPath, iface string) error {
	if err := l.bus.call(ctx, path, iface+".Free").Err; err != nil && avahiErrorName(err) == "" {
		return fmt.Errorf("stop looking: %w", err)
	}
	return nil
}

// onSignal handles a signal of a browser or a resolver. One that has failed is freed, and created again at the next retry.
func (l *lookup) onSignal(ctx context.Context, s *dbus.Signal) error {
	switch s.Name {
	case typeBrowserInterface + ".ItemNew", typeBrowserInterface + ".ItemRemove":
		return l.onType(ctx, s)
	case browserInterface + ".ItemNew", browserInterface + ".ItemRemove":
		return l.onService(ctx, s)
	case resolverInterface + ".Found":
		return l.onResolved(ctx, s)
	case resolverInterface + ".Failure":
		if service := l.byResolver[s.Path]; service != nil {
			l.retry.Reset(resolveRetry)
			l.announcements.found.remove(service.id)
			return l.stopResolver(ctx, service)
		}
	case browserInterface + ".Failure":
		if typ, ok := l.byBrowser[s.Path]; ok {
			l.retry.Reset(resolveRetry)
			return l.stopBrowser(ctx, typ, s.Path)
		}
	case typeBrowserInterface + ".Failure":
		if s.Path == l.typeBrowser {
			l.retry.Reset(resolveRetry)
			return l.setTypeBrowser(ctx, false)
		}
	}
	return nil
}

// onType handles the signal that a type of services has appeared on an interface, or disappeared from it.
func (l *lookup) onType(ctx context.Context, s *dbus.Signal) error {
	var iface, proto int32
	var typ, domain string
	var flags uint32
	if s.Path != l.typeBrowser || dbus.Store(s.Body, &iface, &proto, &typ, &domain, &flags) != nil || !ValidType(typ) {
		return nil
	}
	wasKnown := l.foundTypes[typ] > 0
	if strings.HasSuffix(s.Name, "New") {
		if !wasKnown && len(l.foundTypes) >= maxTypes {
			return nil
		}
		l.foundTypes[typ]++
	} else if wasKnown {
		l.foundTypes[typ]--
		if l.foundTypes[typ] == 0 {
			delete(l.foundTypes, typ)
		}
	}
	if isKnown := l.foundTypes[typ] > 0; isKnown == wasKnown {
		return nil
	}
	return l.reconcile(ctx)
}

// onService handles the signal that a service has appeared or disappeared.
func (l *lookup) onService(ctx context.Context, s *dbus.Signal) error {
	service := &browsedService{}
	var flags uint32
	err := dbus.Store(s.Body, &service.iface, &service.proto, &service.name, &service.typ, &service.domain, &flags)
	if err != nil || l.byBrowser[s.Path] != service.typ {
		return nil
	}
	service.id = fmt.Sprintf("%d/%d/%s/%s", service.iface, service.proto, service.typ, service.name)
	service.local = flags&flagsLocal != 0
	known := l.services[service.id]
	if strings.HasSuffix(s.Name, "Remove") {
		if known != nil {
			return l.forget(ctx, known)
		}
		return nil
	}
	if known != nil {
		return nil
	}
	if len(l.services) >= maxEntries { // no room: the next retry browses the type again
		if len(l.overflowed) == 0 {
			l.retry.Reset(resolveRetry)
		}
		l.overflowed[service.typ] = true
		return nil
	}
	l.services[service.id] = service
	return l.startResolver(ctx, service)
}

// startResolver starts a resolver for a service. A resolver sends queries to all hosts, so none is started while there are
// many services and avahi-daemon is overloaded: the daemons of the other hosts are probably overloaded as well.
// A slow answer counts as overload. If the daemon is overloaded or refuses, it returns nil, and a timer tries again.
func (l *lookup) startResolver(ctx context.Context, service *browsedService) error {
	if l.overloaded {
		return nil
	}
	asked := time.Now()
	path, err := l.bus.newObject(ctx, "ServiceResolverNew",
		service.iface, service.proto, service.name, service.typ, service.domain, protoIPv4, noFlags)
	if l.isCrowded() && time.Since(asked) > slowCall {
		l.overloaded = true
		l.retry.Reset(backoff(resolveRetry, longestBackoff, 0)) // at a random time, since the other hosts retry too
	}
	if avahiErrorName(err) != "" { // the daemon has refused, but the connection to it works
		l.retry.Reset(resolveRetry)
		return nil
	}
	if err != nil {
		return fmt.Errorf("find the address of %s: %w", Printable(service.name, maxShownName), err)
	}
	service.resolver = path
	l.byResolver[path] = service
	return nil
}

// stopResolver frees the resolver of a service, if it has one.
func (l *lookup) stopResolver(ctx context.Context, service *browsedService) error {
	path := service.resolver
	if path == "" {
		return nil
	}
	delete(l.byResolver, path)
	service.resolver = ""
	service.host = ""
	return l.free(ctx, path, resolverInterface)
}

// forget removes a service from the results, and frees its resolver.
func (l *lookup) forget(ctx context.Context, service *browsedService) error {
	delete(l.services, service.id)
	l.announcements.found.remove(service.id)
	return l.stopResolver(ctx, service)
}

// retryUnanswered starts the missing resolvers and browsers, and browses again the types whose services found no room.
func (l *lookup) retryUnanswered(ctx context.Context) error {
	l.overloaded = false
	for _, service := range l.services {
		if service.resolver == "" && !service.parked {
			if err := l.startResolver(ctx, service); err != nil {
				return err
			}
		}
	}
	for typ := range l.overflowed {
		if len(l.services) >= maxEntries {
			break
		}
		if err := l.browseAgain(ctx, typ); err != nil {
			return err
		}
	}
	if len(l.overflowed) > 0 {
		l.retry.Reset(resolveRetry)
	}
	return l.reconcile(ctx)
}

// browseAgain replaces the browser of a type, because a new one reports all services again. The
// last signals of the old browser are still on their way, and count.
func (l *lookup) browseAgain(ctx context.Context, typ string) error {
	old := l.browsers[typ]
	if old == "" { // the type is not wanted any more
		delete(l.overflowed, typ)
		return nil
	}
	err := l.startBrowser(ctx, typ)
	if avahiErrorName(err) != "" {
		return nil
	}
	if err != nil {
		return fmt.Errorf("look for %s: %w", typ, err)
	}
	delete(l.overflowed, typ)
	return l.free(ctx, old, browserInterface)
}

// onResolved stores the address and the texts that a resolver reports. Among many services it parks a new one.
func (l *lookup) onResolved(ctx context.Context, s *dbus.Signal) error {
	service := l.byResolver[s.Path]
	if service == nil {
		return nil
	}
	entry, host, err := service.parseResolved(s)
	if err != nil {
		return nil // a malformed signal is ignored
	}
	if service.host != "" && service.host != host {
		// The service has moved to another host, as after a failover. avahi-daemon 0.8 then
		// still reports the address of the old host. A new resolver reports the right one.
		if err := l.stopResolver(ctx, service); err != nil {
			return err
		}
		return l.startResolver(ctx, service)
	}
	service.host = host
	l.announcements.found.add(service.id, entry)
	isNew := service.entry.Type == ""
	service.entry = entry
	if !l.isCrowded() {
		return nil
	}
	if l.review == nil {
		l.review = time.After(reviewInterval)
	}
	if isNew {
		return l.park(ctx, service)
	}
	return nil
}

// parseResolved reads the signal Found of the service's resolver. host is the full name of the service's host.
func (service *browsedService) parseResolved(s *dbus.Signal) (entry Entry, host string, err error) {
	var iface, proto, addrProto int32
	var name, typ, domain, addr string
	var port uint16
	var texts [][]byte
	var flags uint32
	err = dbus.Store(s.Body, &iface, &proto, &name, &typ, &domain, &host, &addrProto, &addr, &port, &texts, &flags)
	if err != nil {
		return Entry{}, "", err
	}
	ip, _ := netip.ParseAddr(addr) // an entry without a valid address is dropped when it is stored
	entry = Entry{
		Name:  service.name,
		Type:  service.typ,
		Host:  WithoutLocal(host),
		Addr:  ip,
		Port:  int(port),
		Local: service.local || flags&flagsLocal != 0,
	}
	for _, text := range slices.Backward(texts) { // avahi-daemon sends them in reverse order
		entry.TXT = append(entry.TXT, string(text))
	}
	return entry, host, nil
}
