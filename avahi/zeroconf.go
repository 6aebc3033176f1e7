package avahi

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// linksEvery sets how often the interfaces and addresses are checked.
	linksEvery = 5 * time.Second
	// lookUpFor gives other hosts time to claim a name. A probe of multicast DNS takes 750 ms.
	lookUpFor = time.Second
	// maxServers limits how many services the library announces. Each costs two sockets and 128
	// KiB of buffers.
	maxServers = 64
	// atOnce limits how many questions are asked at the same time, each with its own socket.
	atOnce = 8
)

// zeroconfBackend speaks multicast DNS itself, for hosts without avahi-daemon.
type zeroconfBackend struct {
	b    *Announcements
	cfg  Config
	mdns mdns
	// handover reports whether another backend takes over when this one stops.
	handover func() bool

	label   string
	links   links
	have    map[string]*registered  // by key
	names   map[string]assignedName // the last name of each service, which it gets again
	refused map[string]retryAt
	hosts   hostAnswers
	labels  atomic.Pointer[map[string][]netip.Addr] // the host labels of this host, folded
}

type registered struct {
	offer offer
	name  string
	stop  func()
}

// asAnnounced returns the offer with the name under which it is announced.
func (r *registered) asAnnounced() offer {
	o := r.offer
	o.Name = r.name
	return o
}

type retryAt struct {
	offer offer
	at    time.Time
}

func (z *zeroconfBackend) run(ctx context.Context, why string) {
	z.mdns = z.cfg.mdns
	if z.mdns == nil {
		z.mdns = grandcat{}
	}
	z.label = ownLabel(z.cfg.Host)
	z.links, z.have, z.names, z.refused = links{}, map[string]*registered{}, map[string]assignedName{}, map[string]retryAt{}
	z.labels.Store(&map[string][]netip.Addr{})
	z.b.setBackend("zeroconf", why)
	r := rounds{b: z.b, mdns: z.mdns, log: z.cfg.Log, interfaces: func() []net.Interface { return z.currentLinks().ifs }, local: z.isOwn}
	var finder background
	finder.start(ctx, r.run)
	defer finder.stop()
	defer z.withdrawForGood()
	t := time.NewTicker(linksEvery)
	defer t.Stop()
	for {
		z.publish(ctx)
		select {
		case <-ctx.Done():
			return
		case <-z.b.offersChanged:
		case <-t.C:
		}
	}
}

func (z *zeroconfBackend) isOwn(host string) bool {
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
	return linksOf(ifaces(), systemAddrs)
}

func (z *zeroconfBackend) withdraw() {
	for _, r := range z.have {
		r.stop()
	}
	clear(z.have)
	z.stopHosts()
}

// withdrawForGood withdraws everything, because the library cannot stop without that. If
// another backend takes over, other hosts keep the services for some seconds.
func (z *zeroconfBackend) withdrawForGood() {
	var kept []offer
	for key, r := range z.have {
		kept = append(kept, r.asAnnounced())
		r.stop()
		delete(z.have, key)
	}
	if z.hosts != nil {
		z.hosts.setSubtypes(nil)
		if z.handover != nil && z.handover() {
			z.hosts.keep(kept)
		}
	}
	z.stopHosts()
}

func (z *zeroconfBackend) stopHosts() {
	if z.hosts != nil {
		z.hosts.stop()
		z.hosts = nil
	}
}

// publish announces what is wanted, on the present addresses.
func (z *zeroconfBackend) publish(ctx context.Context) {
	want := z.b.currentOffers()
	vips := map[netip.Addr]bool{}
	for _, o := range want {
		vips[o.Addr] = true
	}
	now := z.currentLinks().without(vips)
	if !now.equal(z.links) {
		z.withdraw()
		z.links = now
	}
	if len(now.addrs) == 0 {
		for key, o := range want {
			z.b.setStatus(key, o, status{Waiting, o.Name, "there is no interface with an IPv4 address to announce it on"})
		}
		return
	}
	have := make(map[string]offer, len(z.have))
	for key, r := range z.have {
		have[key] = r.offer
	}
	p := planFor(have, want)
	again := slices.Concat(p.change, p.text) // the library cannot change texts safely
	var moved []offer
	for _, key := range slices.Concat(p.drop, again) {
		if z.b.takeHandedOver(key) {
			moved = append(moved, z.have[key].asAnnounced())
		}
		z.have[key].stop()
		delete(z.have, key)
	}
	if z.hosts != nil && len(moved) > 0 { // the library always says goodbye
		z.answerSubtypes()
		z.hosts.keep(moved)
	}
	gone := func(key string) bool { _, ok := want[key]; return !ok }
	maps.DeleteFunc(z.names, func(key string, _ assignedName) bool { return gone(key) })
	maps.DeleteFunc(z.refused, func(key string, _ retryAt) bool { return gone(key) })
	z.answerHostNames(want, len(p.drop)+len(again) > 0)
	z.add(ctx, slices.Concat(again, p.add), want)
	z.answerSubtypes()
}

// answerSubtypes answers for the services that are announced, and for their subtypes.
func (z *zeroconfBackend) answerSubtypes() {
	if z.hosts == nil {
		return
	}
	instances := map[string][]string{}
	var services []offer
	for _, key := range slices.Sorted(maps.Keys(z.have)) {
		o := z.have[key].asAnnounced()
		o.Host = cmp.Or(o.Host, z.label)
		services = append(services, o)
		for _, sub := range o.Subtypes {
			name := subtypeName(sub, o.Type)
			instances[name] = append(instances[name], o.instance())
		}
	}
	z.hosts.setSubtypes(instances)
	z.hosts.setServices(services)
}

// answerHostNames answers for the host labels. again announces them once more, because a
// withdrawn service has removed the addresses of its host.
func (z *zeroconfBackend) answerHostNames(want map[string]offer, again bool) {
	labels := map[string][]netip.Addr{foldName(z.label): z.links.addrs}
	for _, o := range want {
		if o.Addr.IsValid() {
			labels[foldName(o.Host)] = []netip.Addr{o.Addr}
		} else if z.namesThisHost(o.Host) {
			labels[foldName(o.Host)] = z.links.addrs
		}
	}
	if len(want) == 0 {
		clear(labels)
	}
	z.labels.Store(&labels)
	if z.hosts == nil && len(labels) > 0 {
		h, err := z.mdns.answer(z.links.ifs)
		if err != nil {
			z.cfg.Log.Debug("cannot answer for host names", "err", err)
			return
		}
		z.hosts = h
	}
	if z.hosts != nil {
		z.hosts.set(labels)
		if again {
			z.hosts.announce()
		}
	}
}

// namesThisHost reports whether a label is the name of this host. Without avahi-daemon nobody else answers for it.
func (z *zeroconfBackend) namesThisHost(label string) bool {
	system, _ := os.Hostname()
	system, _, _ = strings.Cut(system, ".")
	return label != "" && (foldName(label) == foldName(system) || foldName(label) == foldName(z.cfg.Host))
}

// add announces new services. One that had its name until just now gets it at once. For the
// others it first asks which names are free.
func (z *zeroconfBackend) add(ctx context.Context, keys []string, want map[string]offer) {
	var kept []offer // other hosts may just have learnt that they are gone
	var fresh []string
	ask := map[string]bool{}
	for _, key := range keys {
		o := want[key]
		if r, ok := z.refused[key]; ok && r.offer.same(o) && time.Now().Before(r.at) {
			continue
		}
		name := z.recentName(key, o)
		if name == "" {
			fresh = append(fresh, key)
			ask[o.Type] = true
			continue
		}
		z.register(key, o, name)
		kept = append(kept, offer{Service: Service{Name: name, Type: o.Type}})
	}
	if z.hosts != nil {
		z.hosts.keep(kept)
	}
	if len(fresh) == 0 {
		return
	}
	taken, err := z.takenNames(ctx, ask)
	for _, key := range fresh {
		if ctx.Err() != nil {
			return
		}
		o := want[key]
		name, none := z.freeName(o, taken)
		if err := cmp.Or(err, none); err != nil {
			z.refuse(key, o, err)
			continue
		}
		z.register(key, o, name)
	}
}

func (z *zeroconfBackend) refuse(key string, o offer, err error) {
	z.refused[key] = retryAt{o, time.Now().Add(offerRetry)}
	z.b.setStatus(key, o, status{Refused, o.Name, err.Error()})
}

// recentName returns the name that a service had until just now.
func (z *zeroconfBackend) recentName(key string, o offer) string {
	return cmp.Or(z.names[key].of(o), z.b.previousName(key, o))
}

func (z *zeroconfBackend) register(key string, o offer, name string) {
	if len(z.have) >= maxServers {
		z.refuse(key, o, fmt.Errorf("without avahi-daemon only %d services can be announced: install avahi-daemon", maxServers))
		return
	}
	label, addrs := z.label, z.links.addrs
	if o.Host != "" {
		label = o.Host
		if addrs = nil; o.Addr.IsValid() {
			addrs = []netip.Addr{o.Addr}
		} else if z.namesThisHost(label) {
			addrs = z.links.addrs
		}
	}
	r := &registered{offer: o, name: name}
	var err error
	if r.stop, err = z.mdns.register(r.asAnnounced(), label, addrs, z.links.ifs); err != nil {
		z.refuse(key, o, fmt.Errorf("announce %s: %w", o.Name, err))
		return
	}
	delete(z.refused, key)
	z.have[key], z.names[key] = r, assignedName{o.Type, o.Name, name}
	var notes []string
	switch plain := withoutDots(o.Name); {
	case name != plain:
		notes = append(notes, "another host has the name "+plain)
	case plain != o.Name:
		notes = append(notes, "without avahi-daemon, a name has no dots at its end")
	}
	z.b.setStatus(key, o, status{Announced, name, join(notes...)})
}

// withoutDots returns a name that the library accepts. It would cut dots at the end, and leave
// half an escape.
func withoutDots(name string) string {
	if s := strings.TrimRight(name, "."); s != "" {
		return s
	}
	return "·"
}

// takenNames asks which names other hosts have.
func (z *zeroconfBackend) takenNames(ctx context.Context, types map[string]bool) (map[[2]string]Entry, error) {
	var mu sync.Mutex
	out := map[[2]string]Entry{}
	var g errgroup.Group
	g.SetLimit(atOnce)
	for t := range types {
		g.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, lookUpFor)
			defer cancel()
			err := z.mdns.browse(ctx, t, z.links.ifs, func(e Entry) {
				mu.Lock()
				defer mu.Unlock()
				out[[2]string{t, foldName(e.Name)}] = e
			})
			if err != nil {
				return fmt.Errorf("ask whether names are free: %w", err)
			}
			return nil
		})
	}
	return out, g.Wait()
}

// freeName returns the name of the service, or the next one that no other host and no other
// service of this host has.
func (z *zeroconfBackend) freeName(o offer, taken map[[2]string]Entry) (string, error) {
	own := map[string]bool{}
	for _, r := range z.have {
		if r.offer.Type == o.Type {
			own[foldName(r.name)] = true
		}
	}
	label := cmp.Or(o.Host, z.label)
	name := withoutDots(o.Name)
	for range maxTries {
		e, ok := taken[[2]string{o.Type, foldName(name)}]
		// The same host label and port belong to an earlier process of this host.
		if (!ok || foldName(e.Host) == foldName(label) && e.Port == o.Port) && !own[foldName(name)] {
			return name, nil
		}
		name = alternative(name)
	}
	return "", fmt.Errorf("service %s: other hosts have this name and the next %d", o.Name, maxTries-1)
}
