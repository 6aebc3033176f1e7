package avahi

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/godbus/dbus/v5"
	"github.com/miekg/dns"
)

const probingName = "avahi-daemon checks whether the name is free"

// maxTries limits how many names are tried before a service is refused. A hostile host could
// claim every name.
const maxTries = 10

// probeLimit is how long avahi-daemon may check a name. It needs a second or two.
const probeLimit = 20 * time.Second

// groups announces through avahi-daemon. Each service has an entry group, and so has each host
// label of its own. It belongs to the goroutine of the bus.
type groups struct {
	bus     *bus
	b       *Announcements
	have    map[string]*group
	byPath  map[dbus.ObjectPath]*group
	refused map[string]offer // not tried again before retryRefused, or until the offer changes
}

type group struct {
	key    string
	path   dbus.ObjectPath
	offer  offer  // the zero offer = the group is empty
	name   string // the name that is tried or announced
	tries  int
	status status
	due    time.Time // when the check of its name counts as stuck
	stuck  int       // checks in a row that did not end
}

// hostKey begins the key of a host label. Host labels are handled like services without a type.
// No service has such a key, and it sorts before all of them, because services refer to the
// labels.
const hostKey = "\x00"

func newGroups(k *bus, b *Announcements) *groups {
	return &groups{bus: k, b: b, have: map[string]*group{}, byPath: map[dbus.ObjectPath]*group{}, refused: map[string]offer{}}
}

// withHosts adds an offer for each host label that the offers use.
func withHosts(offers map[string]offer) map[string]offer {
	out := make(map[string]offer, len(offers))
	for key, o := range offers {
		if o.Addr.IsValid() {
			label := hostKey + foldName(o.Host)
			if was, ok := out[label]; !ok || o.Host < was.Name {
				out[label] = offer{Service: Service{Name: o.Host, Addr: o.Addr}}
			}
			o.Addr = netip.Addr{} // a service stays the same if the address of its host changes
		}
		out["s"+key] = o
	}
	return out
}

// reconcile announces and withdraws until avahi-daemon has what is wanted. It records what
// avahi-daemon refuses. An error means that avahi-daemon does not answer at all.
func (k *groups) reconcile(ctx context.Context) error {
	want := withHosts(k.b.currentOffers())
	for key, o := range k.refused {
		if w, ok := want[key]; ok && w.same(o) {
			delete(want, key)
		} else {
			delete(k.refused, key)
		}
	}
	have := make(map[string]offer, len(k.have))
	for key, g := range k.have {
		have[key] = g.offer
	}
	p := planFor(have, want)
	for _, key := range p.drop {
		if service, ok := strings.CutPrefix(key, "s"); ok && k.b.takeHandedOver(service) {
			k.silence(ctx, k.have[key])
		}
		if err := k.drop(ctx, k.have[key]); err != nil {
			return err
		}
	}
	for _, key := range p.change { // empty all first: two services may swap their names
		if err := k.reset(ctx, k.have[key]); err != nil {
			return err
		}
	}
	for _, key := range p.change {
		if err := k.announce(ctx, k.have[key], want[key]); err != nil {
			return err
		}
	}
	for _, key := range p.add {
		if err := k.add(ctx, key, want[key]); err != nil {
			return err
		}
	}
	for _, key := range p.text {
		if err := k.updateTXT(ctx, k.have[key], want[key]); err != nil {
			return err
		}
	}
	return nil
}

func (k *groups) add(ctx context.Context, key string, o offer) error {
	path, err := k.bus.newObject(ctx, "EntryGroupNew")
	if word := avahiError(err); word != "" {
		k.refuse(key, o, word)
		return nil
	}
	if err != nil {
		return fmt.Errorf("announce %s: %w", o.Name, err)
	}
	g := &group{key: key, path: path}
	k.have[key], k.byPath[path] = g, g
	return k.announce(ctx, g, o)
}

// announce puts an offer into an empty group, first under its own name.
func (k *groups) announce(ctx context.Context, g *group, o offer) error {
	g.name, g.tries = o.Name, 0
	return k.fill(ctx, g, o)
}

// fill puts an offer into an empty group and commits it. If another service on this host has
// the name, it tries the next one.
func (k *groups) fill(ctx context.Context, g *group, o offer) error {
	for {
		err := k.addRecords(ctx, g, o)
		if err == nil {
			err = k.bus.call(ctx, g.path, ifGroup+".Commit").Err
		}
		switch word := avahiError(err); {
		case err == nil:
			g.offer = o
			g.due = time.Now().Add(backoff(probeLimit, g.stuck))
			k.setStatus(g, status{Waiting, g.name, probingName})
			return nil
		case word == "":
			return fmt.Errorf("announce %s: %w", o.Name, err)
		case word != "CollisionError":
			return k.giveUp(ctx, g, o, word)
		}
		if err := k.reset(ctx, g); err != nil {
			return err
		}
		if ok, err := k.rename(ctx, g, o); !ok {
			return err
		}
	}
}

func (k *groups) addRecords(ctx context.Context, g *group, o offer) error {
	if o.Type == "" {
		proto := protoIPv4
		if o.Addr.Is6() {
			proto = protoIPv6
		}
		return k.bus.call(ctx, g.path, ifGroup+".AddAddress", anyInterface, proto, flagNoReverse, g.name+".local", o.Addr.String()).Err
	}
	host := ""
	if o.Host != "" {
		host = o.Host + ".local"
		if h := k.have[hostKey+foldName(o.Host)]; h != nil {
			host = h.name + ".local"
		}
	}
	err := k.bus.call(ctx, g.path, ifGroup+".AddService", anyInterface, anyProtocol, noFlags, g.name, o.Type, "", host, uint16(o.Port), txtBytes(o.TXT)).Err
	for _, sub := range o.Subtypes {
		if err == nil {
			err = k.bus.call(ctx, g.path, ifGroup+".AddServiceSubtype", anyInterface, anyProtocol, noFlags, g.name, o.Type, "", subtypeName(sub, o.Type)).Err
		}
	}
	return err
}

func txtBytes(txt []string) [][]byte {
	out := make([][]byte, 0, len(txt))
	for _, t := range txt {
		out = append(out, []byte(t))
	}
	return out
}

// updateTXT changes the texts of an announced service in place. The change waits while the name is
// checked: avahi-daemon would take its own probe with the old texts for that of another host.
func (k *groups) updateTXT(ctx context.Context, g *group, o offer) error {
	if g.status.state == Waiting {
		return nil
	}
	err := k.bus.call(ctx, g.path, ifGroup+".UpdateServiceTxt", anyInterface, anyProtocol, noFlags, g.name, o.Type, "", txtBytes(o.TXT)).Err
	if word := avahiError(err); word != "" {
		return k.giveUp(ctx, g, o, word)
	}
	if err != nil {
		return fmt.Errorf("change the texts of %s: %w", o.Name, err)
	}
	g.offer = o
	k.setStatus(g, g.status)
	return nil
}

// reset removes everything from a group, and keeps the group.
func (k *groups) reset(ctx context.Context, g *group) error {
	g.offer = offer{}
	if err := k.bus.call(ctx, g.path, ifGroup+".Reset").Err; err != nil && avahiError(err) == "" {
		return fmt.Errorf("withdraw %s: %w", g.name, err)
	}
	return nil
}

// silence keeps avahi-daemon from saying goodbye for the records by which browsers list a service.
// It says none for a record that is not to be announced, and an update sets that flag. A failure
// costs only that goodbye.
func (k *groups) silence(ctx context.Context, g *group) {
	var instance []byte // as on the wire
	for _, label := range slices.Concat([]string{g.name}, strings.Split(g.offer.Type, "."), []string{"local", ""}) {
		instance = append(append(instance, byte(len(label))), label...)
	}
	lists := []string{g.offer.Type}
	for _, sub := range g.offer.Subtypes {
		lists = append(lists, subtypeName(sub, g.offer.Type))
	}
	for _, list := range lists {
		err := k.bus.call(ctx, g.path, ifGroup+".AddRecord", anyInterface, anyProtocol, flagsSilent, list+".local", uint16(dns.ClassINET), dns.TypePTR, uint32(ptrTTL), instance).Err
		if err != nil {
			k.b.cfg.Log.Debug("cannot withdraw without a goodbye", "name", g.name, "err", err)
			return
		}
	}
}

func (k *groups) drop(ctx context.Context, g *group) error {
	delete(k.have, g.key)
	delete(k.byPath, g.path)
	if err := k.bus.call(ctx, g.path, ifGroup+".Free").Err; err != nil && avahiError(err) == "" {
		return fmt.Errorf("withdraw %s: %w", g.name, err)
	}
	return nil
}

// rename selects the next name to try. It returns false if there is none.
func (k *groups) rename(ctx context.Context, g *group, o offer) (bool, error) {
	if g.tries++; g.tries >= maxTries {
		return false, k.giveUp(ctx, g, o, fmt.Sprintf("other hosts have this name and the next %d", maxTries-1))
	}
	method := "GetAlternativeServiceName"
	if o.Type == "" {
		method = "GetAlternativeHostName"
	}
	var next string
	err := k.bus.call(ctx, "/", ifServer+"."+method, g.name).Store(&next)
	if word := avahiError(err); word != "" {
		return false, k.giveUp(ctx, g, o, word)
	}
	if err != nil {
		return false, fmt.Errorf("find another name for %s: %w", o.Name, err)
	}
	g.name = next
	return true, nil
}

func (k *groups) giveUp(ctx context.Context, g *group, o offer, why string) error {
	k.refuse(g.key, o, why)
	return k.drop(ctx, g)
}

func (k *groups) refuse(key string, o offer, why string) {
	if o.Type == "" {
		k.b.cfg.Log.Warn("host name not announced", "host", o.Name, "address", o.Addr, "err", why)
	}
	k.refused[key] = o
	k.setKeyStatus(key, o, status{Refused, o.Name, "avahi-daemon refuses it: " + why})
}

// onStateChanged follows the state of a group.
func (k *groups) onStateChanged(ctx context.Context, s *dbus.Signal) error {
	g := k.byPath[s.Path]
	var state int32
	var msg string
	if g == nil || g.offer.Name == "" || dbus.Store(s.Body, &state, &msg) != nil {
		return nil // the group was freed or emptied since
	}
	switch state {
	case groupRegistering:
		k.setStatus(g, status{Waiting, g.name, probingName})
	case groupEstablished:
		g.tries, g.stuck = 0, 0
		reason := ""
		if g.name != g.offer.Name {
			reason = "another host has the name " + g.offer.Name
		}
		k.setStatus(g, status{Announced, g.name, reason})
		if key, ok := strings.CutPrefix(g.key, "s"); ok {
			if o, ok := k.b.currentOffers()[key]; ok && !slices.Equal(o.TXT, g.offer.TXT) {
				return k.reconcile(ctx)
			}
		}
	case groupCollision:
		return k.onCollision(ctx, g)
	case groupFailure:
		return k.giveUp(ctx, g, g.offer, Printable(msg, maxShownText))
	}
	return nil
}

// onCollision renames a service because another host has its name.
func (k *groups) onCollision(ctx context.Context, g *group) error {
	o := g.offer
	if err := k.reset(ctx, g); err != nil {
		return err
	}
	if ok, err := k.rename(ctx, g, o); !ok {
		return err
	}
	if err := k.fill(ctx, g, o); err != nil || o.Type != "" {
		return err
	}
	// The host has another label now, so services that refer to it must be announced again.
	k.b.cfg.Log.Warn("another host has this host name", "host", o.Name, "now", g.name)
	for _, key := range slices.Sorted(maps.Keys(k.have)) {
		if s := k.have[key]; strings.EqualFold(s.offer.Host, o.Name) {
			if err := k.reset(ctx, s); err != nil {
				return err
			}
		}
	}
	return k.reconcile(ctx)
}

// firstDue returns the group whose check should end first; nil if no name is being checked.
func (k *groups) firstDue() *group {
	var first *group
	for _, g := range k.have {
		if g.offer.Name != "" && g.status.state == Waiting && (first == nil || g.due.Before(first.due)) {
			first = g
		}
	}
	return first
}

// restartStuck registers the overdue group again. If an interface goes away during the check, as that of a pod does,
// avahi-daemon 0.8 waits for its probes for ever: remove_announcer does not lower n_probing, but a reset does.
//
// A check that is only late is left alone, because every daemon on the LAN has to process a new registration.
func (k *groups) restartStuck(ctx context.Context) error {
	g := k.firstDue()
	asked := time.Now()
	var state int32
	err := k.bus.call(ctx, g.path, ifGroup+".GetState").Store(&state)
	g.due = time.Now().Add(probeLimit)
	if err != nil {
		return fmt.Errorf("ask for the state of %s: %w", g.name, err)
	}
	if time.Since(asked) > slowCall {
		return nil
	}
	if state == groupEstablished && len(k.bus.in.signals) > 0 { // its signal has not been read yet
		return nil
	}
	k.b.cfg.Log.Warn("avahi-daemon did not finish checking a name; registering it again", "name", g.name)
	g.stuck++
	o := g.offer
	if err := k.reset(ctx, g); err != nil {
		return err
	}
	return k.fill(ctx, g, o)
}

// invalidate empties every group, because avahi-daemon takes another host name and has dropped
// them.
func (k *groups) invalidate() {
	for _, g := range k.have {
		g.offer = offer{}
		k.setKeyStatus(g.key, offer{}, status{Waiting, g.name, "avahi-daemon looks for a host name"})
	}
}

// retryRefused lets everything that was refused be tried again.
func (k *groups) retryRefused() { clear(k.refused) }

func (k *groups) anyRefused() bool { return len(k.refused) > 0 }

func (k *groups) setStatus(g *group, st status) {
	g.status = st
	k.setKeyStatus(g.key, g.offer, st)
}

func (k *groups) setKeyStatus(key string, o offer, st status) {
	if key, ok := strings.CutPrefix(key, "s"); ok {
		k.b.setStatus(key, o, st)
	}
}
