package avahi

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// linkCheckInterval sets how often the interfaces and addresses are checked.
	linkCheckInterval = 5 * time.Second
	// nameQueryTime gives other hosts time to claim a name. A probe of multicast DNS takes 750 ms.
	nameQueryTime = time.Second
	// maxServers limits how many services the library announces. Each costs two sockets and 128
	// KiB of buffers.
	maxServers = 64
	// maxParallelQueries limits how many queries run at the same time, each with its own socket.
	maxParallelQueries = 8
)

// zeroconfBackend speaks multicast DNS itself, for hosts without avahi-daemon.
type zeroconfBackend struct {
	announcements *Announcements
	cfg           Config
	mdns          mdns
	// handover reports whether another backend takes over when this one stops.
	handover func() bool

	label           string
	links           links
	registered      map[string]*registration // by key
	names           map[string]assignedName  // the last name of each service, which it gets again
	refused         map[string]refusal
	hosts           map[string]netip.Addr // the declared labels that no other device has
	foreignAddrs    map[netip.Addr]bool
	responder       responder
	responderFailed bool
	labels          atomic.Pointer[map[string][]netip.Addr] // the host labels of this host, folded
}

// registration is a service that the library announces.
type registration struct {
	offer offer
	name  string
	stop  func()
}

// asAnnounced returns the offer with the name under which it is announced.
func (r *registration) asAnnounced() offer {
	o := r.offer
	o.Name = r.name
	return o
}

// refusal is a refused offer, and the time before which it is not tried again unless it changes.
type refusal struct {
	offer   offer
	retryAt time.Time
}

// run announces and browses until ctx ends. why is the reason for using this backend, which is logged.
func (z *zeroconfBackend) run(ctx context.Context, why string) {
	z.mdns = z.cfg.mdns
	if z.mdns == nil {
		z.mdns = grandcat{}
	}
	z.label = zeroconfHostLabel(z.cfg.Host)
	z.links = links{}
	z.registered = map[string]*registration{}
	z.names = map[string]assignedName{}
	z.refused = map[string]refusal{}
	z.labels.Store(&map[string][]netip.Addr{})
	z.announcements.setBackend("zeroconf", why)
	browser := rounds{
		announcements: z.announcements,
		mdns:          z.mdns,
		log:           z.cfg.Log,
		interfaces:    func() []net.Interface { return z.currentLinks().ifaces },
		isLocalHost:   z.isOwnLabel,
	}
	var finder background
	finder.start(ctx, browser.run)
	defer finder.stop()
	defer z.shutDown()
	t := time.NewTicker(linkCheckInterval)
	defer t.Stop()
	for due := true; ; {
		if due {
			z.publish(ctx)
		}
		select {
		case <-ctx.Done():
			return
		case <-z.announcements.offersChanged:
			due = true
		case <-t.C:
			due = z.refreshLinks() || z.hasRetryDue()
		}
	}
}

// isOwnLabel reports whether this backend answers for a host label.
func (z *zeroconfBackend) isOwnLabel(host string) bool {
	_, ok := (*z.labels.Load())[foldName(host)]
	return ok
}

// currentLinks returns the present interfaces and addresses.
func (z *zeroconfBackend) currentLinks() links {
	if z.cfg.links != nil {
		return z.cfg.links()
	}
	ifaces := z.cfg.Interfaces
	if ifaces == nil {
		ifaces = realInterfaces
	}
	return ipv4Links(ifaces(), systemAddrs)
}

// withdrawAll withdraws all services, and stops the responder.
func (z *zeroconfBackend) withdrawAll() {
	for _, r := range z.registered {
		r.stop()
	}
	clear(z.registered)
	z.stopResponder()
}

// shutDown ends the backend. It withdraws everything, because the library cannot stop without that.
// If another backend takes over, other hosts keep the services for some seconds.
func (z *zeroconfBackend) shutDown() {
	var kept []offer
	for key, r := range z.registered {
		kept = append(kept, r.asAnnounced())
		r.stop()
		delete(z.registered, key)
	}
	if z.responder != nil {
		z.responder.setSubtypes(nil)
		if z.handover != nil && z.handover() {
			z.responder.keep(kept)
		}
	}
	z.stopResponder()
}

func (z *zeroconfBackend) stopResponder() {
	if z.responder != nil {
		z.responder.stop()
		z.responder = nil
	}
}

// publish brings the announced services in line with the current offers. After a change of the interfaces or addresses
// it announces them all again.
func (z *zeroconfBackend) publish(ctx context.Context) {
	z.noteForeignAddrs()
	z.refreshLinks()
	if len(z.links.addrs) == 0 {
		for key, o := range z.announcements.currentOffers() {
			z.announcements.setStatus(key, o, status{Waiting, o.Name, "there is no interface with an IPv4 address to announce it on"})
		}
		return
	}
	z.probeHosts(ctx)
	held, unchecked := z.announcements.currentHosts()
	z.hosts = held
	want := z.announcements.currentOffers()
	// The library would announce the address of a label that has just been declared, too.
	maps.DeleteFunc(want, func(_ string, o offer) bool { return unchecked[foldName(o.Host)].IsValid() })
	have := make(map[string]offer, len(z.registered))
	for key, r := range z.registered {
		have[key] = r.offer
	}
	steps := planFor(have, want)
	replaced := slices.Concat(steps.change, steps.text) // the library cannot change texts safely
	withdrawn := slices.Concat(steps.drop, replaced)
	z.withdrawKeys(withdrawn)
	keepOffered(z.names, want)
	keepOffered(z.refused, want)
	z.syncResponderHosts(want, len(withdrawn) > 0)
	z.add(ctx, slices.Concat(replaced, steps.add), want)
	z.syncResponderServices()
}

// noteForeignAddrs collects the addresses of services that are not this host's own, such as a virtual IP.
func (z *zeroconfBackend) noteForeignAddrs() {
	z.foreignAddrs = map[netip.Addr]bool{}
	for _, o := range z.announcements.currentOffers() {
		z.foreignAddrs[o.Addr] = true
	}
}

// refreshLinks reads this host's interfaces and addresses. If they have changed, it withdraws everything and returns true.
func (z *zeroconfBackend) refreshLinks() (changed bool) {
	current := z.currentLinks().without(z.foreignAddrs)
	if current.equal(z.links) {
		return false
	}
	z.withdrawAll()
	if len(z.links.addrs) > 0 { // not at the start: what avahi-daemon held until now is still this host's
		z.announcements.recheckHosts()
	}
	z.links = current
	return true
}

// hasRetryDue reports whether the responder or a refused offer should be tried again.
func (z *zeroconfBackend) hasRetryDue() bool {
	if z.responderFailed {
		return true
	}
	for _, r := range z.refused {
		if !z.isFull() && time.Now().After(r.retryAt) {
			return true
		}
	}
	return false
}

func (z *zeroconfBackend) isFull() bool { return len(z.registered) >= maxServers }

// startResponder starts the responder unless it runs, and reports whether it does now.
func (z *zeroconfBackend) startResponder() bool {
	if z.responder != nil {
		return true
	}
	r, err := z.mdns.newResponder(z.links.ifaces)
	z.responderFailed = err != nil
	if err != nil {
		z.cfg.Log.Debug("cannot answer for host names", "err", err)
		return false
	}
	z.responder = r
	return true
}

// probeHosts asks the LAN about the host labels that are new, and records which of them another device has.
func (z *zeroconfBackend) probeHosts(ctx context.Context) {
	held, unchecked := z.announcements.currentHosts()
	if len(unchecked) == 0 || !z.startResponder() {
		return
	}
	z.hosts = held // or this host would answer its own probe with a label's former address
	z.syncResponderHosts(z.announcements.currentOffers(), false)
	taken := z.responder.probe(ctx, unchecked)
	if ctx.Err() != nil {
		return
	}
	for label, addr := range unchecked {
		if taken[label] || (z.namesThisHost(label) && !slices.Contains(z.links.addrs, addr)) {
			z.announcements.setHostTaken(label, addr)
		} else {
			z.announcements.setHostHeld(label, addr)
		}
	}
}

// withdrawKeys withdraws the services with these keys. The library always sends a goodbye, so other hosts are then
// asked to keep the services that were handed over.
func (z *zeroconfBackend) withdrawKeys(keys []string) {
	var handedOver []offer
	for _, key := range keys {
		if z.announcements.takeHandedOver(key) {
			handedOver = append(handedOver, z.registered[key].asAnnounced())
		}
		z.registered[key].stop()
		delete(z.registered, key)
	}
	if z.responder != nil && len(handedOver) > 0 {
		z.syncResponderServices()
		z.responder.keep(handedOver)
	}
}

// syncResponderServices gives the responder the services that are announced now, and their subtypes.
func (z *zeroconfBackend) syncResponderServices() {
	if z.responder == nil {
		return
	}
	instances := map[string][]string{}
	var services []offer
	for _, key := range slices.Sorted(maps.Keys(z.registered)) {
		o := z.registered[key].asAnnounced()
		o.Host = cmp.Or(o.Host, z.label)
		services = append(services, o)
		for _, sub := range o.Subtypes {
			name := subtypeName(sub, o.Type)
			instances[name] = append(instances[name], o.instance())
		}
	}
	z.responder.setSubtypes(instances)
	z.responder.setServices(services)
}

// syncResponderHosts gives the responder the declared host labels and this host's own, and starts it if necessary.
// Set reannounce after a withdrawal: the library's goodbye for a service also removes the addresses of its host.
func (z *zeroconfBackend) syncResponderHosts(want map[string]offer, reannounce bool) {
	labels := asLists(z.hosts)
	for _, o := range want {
		labels[foldName(z.label)] = z.links.addrs
		if !o.Addr.IsValid() && z.namesThisHost(o.Host) {
			labels[foldName(o.Host)] = z.links.addrs
		}
	}
	z.labels.Store(&labels)
	if z.responder == nil && (len(labels) == 0 || !z.startResponder()) {
		return
	}
	z.responder.setHosts(labels)
	if reannounce {
		z.responder.announce()
	}
}

// namesThisHost reports whether a label is the name of this host. Without avahi-daemon nobody else answers for it.
func (z *zeroconfBackend) namesThisHost(label string) bool {
	return label != "" && (foldName(label) == systemLabel() || foldName(label) == foldName(z.cfg.Host))
}

// add announces the offers with these keys. A service that had a name until just now gets it again at once. For the
// others add first asks the LAN which names are taken.
func (z *zeroconfBackend) add(ctx context.Context, keys []string, want map[string]offer) {
	var resumed []offer  // other hosts may just have received a goodbye for them
	var unnamed []string // keys
	typesToQuery := map[string]bool{}
	for _, key := range keys {
		o := want[key]
		if r, ok := z.refused[key]; ok && r.offer.same(o) && time.Now().Before(r.retryAt) {
			continue
		}
		name := z.recentName(key, o)
		if name == "" {
			unnamed = append(unnamed, key)
			typesToQuery[o.Type] = true
			continue
		}
		z.register(key, o, name)
		resumed = append(resumed, offer{Name: name, Type: o.Type})
	}
	if z.responder != nil {
		z.responder.keep(resumed)
	}
	if len(unnamed) == 0 {
		return
	}
	taken, queryErr := z.queryTakenNames(ctx, typesToQuery)
	for _, key := range unnamed {
		if ctx.Err() != nil {
			return
		}
		o := want[key]
		name, nameErr := z.findFreeName(o, taken)
		if err := cmp.Or(queryErr, nameErr); err != nil {
			z.refuse(key, o, err)
			continue
		}
		z.register(key, o, name)
	}
}

// refuse records that an offer cannot be announced, and when to try it again.
func (z *zeroconfBackend) refuse(key string, o offer, err error) {
	z.refused[key] = refusal{o, time.Now().Add(offerRetry)}
	z.announcements.setStatus(key, o, status{Refused, o.Name, err.Error()})
}

// recentName returns the name that a service had until just now, in this backend or the previous one, or "".
func (z *zeroconfBackend) recentName(key string, o offer) string {
	return cmp.Or(z.names[key].nameFor(o), z.announcements.previousName(key, o))
}

// register has the library announce an offer under name, and records the offer's status.
func (z *zeroconfBackend) register(key string, o offer, name string) {
	if z.isFull() {
		z.refuse(key, o, fmt.Errorf("without avahi-daemon only %d services can be announced: install avahi-daemon", maxServers))
		return
	}
	label, addrs := z.targetHost(o)
	service := &registration{offer: o, name: name}
	var err error
	if service.stop, err = z.mdns.register(service.asAnnounced(), label, addrs, z.links.ifaces); err != nil {
		z.refuse(key, o, fmt.Errorf("announce %s: %w", o.Name, err))
		return
	}
	delete(z.refused, key)
	z.registered[key] = service
	z.names[key] = assignedName{o.Type, o.Name, name}
	reason := ""
	switch trimmed := trimTrailingDots(o.Name); {
	case name != trimmed:
		reason = "another host has the name " + trimmed
	case trimmed != o.Name:
		reason = "without avahi-daemon, a name has no dots at its end"
	}
	z.announcements.setStatus(key, o, status{Announced, name, reason})
}

// targetHost returns the host label that a service points to, and the addresses to announce for that label.
func (z *zeroconfBackend) targetHost(o offer) (label string, addrs []netip.Addr) {
	switch {
	case o.Host == "":
		return z.label, z.links.addrs
	case o.Addr.IsValid():
		return o.Host, []netip.Addr{o.Addr}
	case z.namesThisHost(o.Host):
		return o.Host, z.links.addrs
	case z.hosts[foldName(o.Host)].IsValid():
		return o.Host, []netip.Addr{z.hosts[foldName(o.Host)]}
	}
	return o.Host, nil // another host announces the label
}

// trimTrailingDots removes the dots at the end of a name, which the library would cut off, leaving half an escape. A name
// that has only dots becomes a middle dot.
func trimTrailingDots(name string) string {
	if s := strings.TrimRight(name, "."); s != "" {
		return s
	}
	return "·"
}

// queryTakenNames browses the types for a moment, and returns the services that answer, by their [foldedKey].
func (z *zeroconfBackend) queryTakenNames(ctx context.Context, types map[string]bool) (map[instanceKey]Entry, error) {
	var mu sync.Mutex
	taken := map[instanceKey]Entry{}
	var g errgroup.Group
	g.SetLimit(maxParallelQueries)
	for t := range types {
		g.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, nameQueryTime)
			defer cancel()
			err := z.mdns.browse(ctx, t, z.links.ifaces, func(e Entry) {
				mu.Lock()
				defer mu.Unlock()
				taken[foldedKey(t, e.Name)] = e
			})
			if err != nil {
				return fmt.Errorf("ask whether names are free: %w", err)
			}
			return nil
		})
	}
	return taken, g.Wait()
}

// findFreeName returns the name of the service, or the next one that no other host and no other
// service of this host has.
func (z *zeroconfBackend) findFreeName(o offer, taken map[instanceKey]Entry) (string, error) {
	localNames := map[string]bool{}
	for _, r := range z.registered {
		if r.offer.Type == o.Type {
			localNames[foldName(r.name)] = true
		}
	}
	label := cmp.Or(o.Host, z.label)
	name := trimTrailingDots(o.Name)
	for range maxNameTries {
		holder, inUse := taken[foldedKey(o.Type, name)]
		// The same host label and port belong to an earlier process of this host.
		isLeftover := foldName(holder.Host) == foldName(label) && holder.Port == o.Port
		if (!inUse || isLeftover) && !localNames[foldName(name)] {
			return name, nil
		}
		name = alternativeName(name)
	}
	return "", fmt.Errorf("service %s: other hosts have this name and the next %d", o.Name, maxNameTries-1)
}
