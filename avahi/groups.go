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

const probingReason = "avahi-daemon checks whether the name is free"

// maxNameTries limits how many names are tried before a service is refused. A hostile host could
// claim every name.
const maxNameTries = 10

// probeLimit is how long avahi-daemon may check a name. It needs a second or two.
const probeLimit = 20 * time.Second

// groups announces through avahi-daemon. Each service has an entry group, and so has each host
// label of its own. It belongs to the goroutine of the bus.
type groups struct {
	bus           *bus
	announcements *Announcements
	byKey         map[string]*group
	byPath        map[dbus.ObjectPath]*group
	refused       map[string]offer // not tried again before retryRefused, or until the offer changes
}

// group is an entry group of avahi-daemon, which holds one service or one host label.
type group struct {
	key           string
	path          dbus.ObjectPath
	offer         offer  // the zero offer = the group is empty
	name          string // the name that is tried or announced
	tries         int    // name collisions in a row
	status        status
	probeDeadline time.Time // when the check of its name counts as stuck
	stuckProbes   int       // checks in a row that did not end
}

// The key of a group begins with one of these prefixes. Host labels are handled like services without a type.
// They sort before all services, because services refer to them.
const (
	hostKeyPrefix    = "\x00"
	serviceKeyPrefix = "s"
)

// isHostLabel reports whether the offer stands for a host label, and is no service.
func (o offer) isHostLabel() bool { return o.Type == "" }

func newGroups(conn *bus, announcements *Announcements) *groups {
	return &groups{
		bus:           conn,
		announcements: announcements,
		byKey:         map[string]*group{},
		byPath:        map[dbus.ObjectPath]*group{},
		refused:       map[string]offer{},
	}
}

// wanted returns the services and the host labels to announce, by the keys of their groups.
func (gs *groups) wanted() map[string]offer {
	byGroupKey := map[string]offer{}
	held, unchecked := gs.announcements.currentHosts()
	maps.Copy(held, unchecked)
	for label, addr := range held {
		byGroupKey[hostKeyPrefix+label] = offer{Name: label, Addr: addr}
	}
	for key, o := range gs.announcements.currentOffers() {
		o.Addr = netip.Addr{} // a service stays the same if the address of its host changes
		byGroupKey[serviceKeyPrefix+key] = o
	}
	return byGroupKey
}

// reconcile announces and withdraws until avahi-daemon has what is wanted. It records what
// avahi-daemon refuses. An error means that avahi-daemon does not answer at all.
func (gs *groups) reconcile(ctx context.Context) error {
	want := gs.wanted()
	for key, o := range gs.refused {
		if w, ok := want[key]; ok && w.same(o) {
			delete(want, key)
		} else {
			delete(gs.refused, key)
		}
	}
	have := make(map[string]offer, len(gs.byKey))
	for key, g := range gs.byKey {
		have[key] = g.offer
	}
	return gs.applyPlan(ctx, planFor(have, want), want)
}

// applyPlan makes the calls to avahi-daemon for a plan that leads to the offers in want.
func (gs *groups) applyPlan(ctx context.Context, p plan, want map[string]offer) error {
	for _, key := range p.drop {
		if service, ok := strings.CutPrefix(key, serviceKeyPrefix); ok && gs.announcements.takeHandedOver(service) {
			gs.suppressGoodbye(ctx, gs.byKey[key])
		}
		if err := gs.drop(ctx, gs.byKey[key]); err != nil {
			return err
		}
	}
	for _, key := range p.change { // empty all first: two services may swap their names
		if err := gs.reset(ctx, gs.byKey[key]); err != nil {
			return err
		}
	}
	for _, key := range p.change {
		if err := gs.announce(ctx, gs.byKey[key], want[key]); err != nil {
			return err
		}
	}
	for _, key := range p.add {
		if err := gs.add(ctx, key, want[key]); err != nil {
			return err
		}
	}
	for _, key := range p.text {
		if err := gs.updateTXT(ctx, gs.byKey[key], want[key]); err != nil {
			return err
		}
	}
	return nil
}

// add creates an entry group for a new offer, and announces the offer in it.
func (gs *groups) add(ctx context.Context, key string, o offer) error {
	path, err := gs.bus.newObject(ctx, "EntryGroupNew")
	if errName := avahiErrorName(err); errName != "" {
		gs.refuse(key, o, errName)
		return nil
	}
	if err != nil {
		return fmt.Errorf("announce %s: %w", o.Name, err)
	}
	g := &group{key: key, path: path}
	gs.byKey[key] = g
	gs.byPath[path] = g
	return gs.announce(ctx, g, o)
}

// announce puts an offer into an empty group, first under its own name.
func (gs *groups) announce(ctx context.Context, g *group, o offer) error {
	g.name = o.Name
	g.tries = 0
	return gs.fillAndCommit(ctx, g, o)
}

// fillAndCommit puts an offer into an empty group and commits it. If another service on this host has
// the name, it tries the next one.
func (gs *groups) fillAndCommit(ctx context.Context, g *group, o offer) error {
	for {
		err := gs.addRecords(ctx, g, o)
		if err == nil {
			err = gs.callGroup(ctx, g, "Commit")
		}
		switch errName := avahiErrorName(err); {
		case err == nil:
			g.offer = o
			g.probeDeadline = time.Now().Add(backoff(probeLimit, longestBackoff, g.stuckProbes))
			gs.setStatus(g, status{Waiting, g.name, probingReason})
			return nil
		case errName == "":
			return fmt.Errorf("announce %s: %w", o.Name, err)
		case errName != "CollisionError":
			return gs.giveUp(ctx, g, o, errName)
		}
		if err := gs.reset(ctx, g); err != nil {
			return err
		}
		if ok, err := gs.chooseNextName(ctx, g, o); !ok {
			return err
		}
	}
}

// addRecords adds the records of an offer to its group: the address of a host label, or a service with its subtypes.
func (gs *groups) addRecords(ctx context.Context, g *group, o offer) error {
	if o.isHostLabel() {
		proto := protoIPv4
		typ := dns.TypeA
		if o.Addr.Is6() {
			proto = protoIPv6
			typ = dns.TypeAAAA
		}
		// AddAddress would add a second address to a name that this host has already, such as its own.
		return gs.callGroup(ctx, g, "AddRecord", anyInterface, proto, flagUnique,
			g.name+".local", uint16(dns.ClassINET), typ, uint32(hostTTL), o.Addr.AsSlice())
	}
	host := "" // this host's own name
	if o.Host != "" {
		host = o.Host + ".local"
	}
	err := gs.callGroup(ctx, g, "AddService", anyInterface, anyProtocol, noFlags,
		g.name, o.Type, defaultDomain, host, uint16(o.Port), txtBytes(o.TXT))
	if err != nil {
		return err
	}
	for _, sub := range o.Subtypes {
		err := gs.callGroup(ctx, g, "AddServiceSubtype", anyInterface, anyProtocol, noFlags,
			g.name, o.Type, defaultDomain, subtypeName(sub, o.Type))
		if err != nil {
			return err
		}
	}
	return nil
}

// callGroup calls a method of an entry group in avahi-daemon.
func (gs *groups) callGroup(ctx context.Context, g *group, method string, args ...any) error {
	return gs.bus.call(ctx, g.path, groupInterface+"."+method, args...).Err
}

func txtBytes(txt []string) [][]byte {
	texts := make([][]byte, 0, len(txt))
	for _, t := range txt {
		texts = append(texts, []byte(t))
	}
	return texts
}

// updateTXT changes the texts of an announced service in place. The change waits while the name is
// checked: avahi-daemon would take its own probe with the old texts for that of another host.
func (gs *groups) updateTXT(ctx context.Context, g *group, o offer) error {
	if g.status.state == Waiting {
		return nil
	}
	err := gs.callGroup(ctx, g, "UpdateServiceTxt", anyInterface, anyProtocol, noFlags, g.name, o.Type, defaultDomain, txtBytes(o.TXT))
	if errName := avahiErrorName(err); errName != "" {
		return gs.giveUp(ctx, g, o, errName)
	}
	if err != nil {
		return fmt.Errorf("change the texts of %s: %w", o.Name, err)
	}
	g.offer = o
	gs.setStatus(g, g.status)
	return nil
}

// reset removes everything from a group, and keeps the group.
func (gs *groups) reset(ctx context.Context, g *group) error {
	g.offer = offer{}
	if err := gs.callGroup(ctx, g, "Reset"); err != nil && avahiErrorName(err) == "" {
		return fmt.Errorf("withdraw %s: %w", g.name, err)
	}
	return nil
}

// suppressGoodbye keeps avahi-daemon from sending a goodbye for the PTR records by which browsers list a service.
// avahi-daemon sends none for a record that is flagged as not to be announced, so each record is updated with that
// flag. After a failure the goodbye is sent, which does no other harm.
func (gs *groups) suppressGoodbye(ctx context.Context, g *group) {
	var instance []byte // the service's name in the wire format of DNS: each label follows its length
	for _, label := range slices.Concat([]string{g.name}, strings.Split(g.offer.Type, "."), []string{"local", ""}) {
		instance = append(instance, byte(len(label)))
		instance = append(instance, label...)
	}
	ptrNames := []string{g.offer.Type}
	for _, sub := range g.offer.Subtypes {
		ptrNames = append(ptrNames, subtypeName(sub, g.offer.Type))
	}
	for _, name := range ptrNames {
		err := gs.callGroup(ctx, g, "AddRecord", anyInterface, anyProtocol, flagsSilent,
			name+".local", uint16(dns.ClassINET), dns.TypePTR, uint32(ptrTTL), instance)
		if err != nil {
			gs.announcements.cfg.Log.Debug("cannot withdraw without a goodbye", "name", g.name, "err", err)
			return
		}
	}
}

// drop frees a group, which withdraws what it holds.
func (gs *groups) drop(ctx context.Context, g *group) error {
	delete(gs.byKey, g.key)
	delete(gs.byPath, g.path)
	if err := gs.callGroup(ctx, g, "Free"); err != nil && avahiErrorName(err) == "" {
		return fmt.Errorf("withdraw %s: %w", g.name, err)
	}
	return nil
}

// chooseNextName gives an empty group the next name to try. If there is none, it refuses the offer, frees the group and
// returns false. A host label has no other name.
func (gs *groups) chooseNextName(ctx context.Context, g *group, o offer) (bool, error) {
	if o.isHostLabel() {
		gs.announcements.setHostTaken(o.Name, o.Addr)
		return false, gs.drop(ctx, g)
	}
	g.tries++
	if g.tries >= maxNameTries {
		return false, gs.giveUp(ctx, g, o, fmt.Sprintf("other hosts have this name and the next %d", maxNameTries-1))
	}
	var next string
	err := gs.bus.call(ctx, "/", serverInterface+".GetAlternativeServiceName", g.name).Store(&next)
	if errName := avahiErrorName(err); errName != "" {
		return false, gs.giveUp(ctx, g, o, errName)
	}
	if err != nil {
		return false, fmt.Errorf("find another name for %s: %w", o.Name, err)
	}
	g.name = next
	return true, nil
}

// giveUp records an offer as refused, and frees its group.
func (gs *groups) giveUp(ctx context.Context, g *group, o offer, why string) error {
	gs.refuse(g.key, o, why)
	return gs.drop(ctx, g)
}

// refuse records that avahi-daemon does not accept an offer, so that it is left out until the next retry.
func (gs *groups) refuse(key string, o offer, why string) {
	if o.isHostLabel() {
		gs.announcements.cfg.Log.Warn("host name not announced", "host", o.Name, "address", o.Addr, "err", why)
	}
	gs.refused[key] = o
	gs.setKeyStatus(key, o, status{Refused, o.Name, "avahi-daemon refuses it: " + why})
}

// onStateChanged follows the state of a group.
func (gs *groups) onStateChanged(ctx context.Context, s *dbus.Signal) error {
	g := gs.byPath[s.Path]
	var state int32
	var msg string
	if g == nil || g.offer.Name == "" || dbus.Store(s.Body, &state, &msg) != nil {
		return nil // the group was freed or emptied since
	}
	switch state {
	case groupRegistering:
		gs.setStatus(g, status{Waiting, g.name, probingReason})
	case groupEstablished:
		return gs.onEstablished(ctx, g)
	case groupCollision:
		return gs.onCollision(ctx, g)
	case groupFailure:
		return gs.giveUp(ctx, g, g.offer, Printable(msg, maxShownText))
	}
	return nil
}

// onEstablished records that a group is announced, and applies a change of its texts that had to wait for that.
func (gs *groups) onEstablished(ctx context.Context, g *group) error {
	g.tries = 0
	g.stuckProbes = 0
	reason := ""
	if g.name != g.offer.Name {
		reason = "another host has the name " + g.offer.Name
	}
	gs.setStatus(g, status{Announced, g.name, reason})
	key, isService := strings.CutPrefix(g.key, serviceKeyPrefix)
	if !isService {
		gs.announcements.setHostHeld(g.name, g.offer.Addr)
		return nil
	}
	if wanted, ok := gs.announcements.currentOffer(key); ok && !slices.Equal(wanted.TXT, g.offer.TXT) {
		return gs.reconcile(ctx)
	}
	return nil
}

// onCollision renames a service, or gives a host label up, because another host has its name.
func (gs *groups) onCollision(ctx context.Context, g *group) error {
	o := g.offer
	if err := gs.reset(ctx, g); err != nil {
		return err
	}
	if ok, err := gs.chooseNextName(ctx, g, o); !ok {
		return err
	}
	return gs.fillAndCommit(ctx, g, o)
}

// earliestProbe returns the group whose check should end first; nil if no name is being checked.
func (gs *groups) earliestProbe() *group {
	var first *group
	for _, g := range gs.byKey {
		probing := g.offer.Name != "" && g.status.state == Waiting
		if probing && (first == nil || g.probeDeadline.Before(first.probeDeadline)) {
			first = g
		}
	}
	return first
}

// restartStuck registers the overdue group again. If an interface goes away during the check, as that of a pod does,
// avahi-daemon 0.8 waits for its probes for ever: remove_announcer does not lower n_probing, but a reset does.
//
// A check that is only late is left alone, because every daemon on the LAN has to process a new registration.
func (gs *groups) restartStuck(ctx context.Context) error {
	g := gs.earliestProbe()
	asked := time.Now()
	var state int32
	err := gs.bus.call(ctx, g.path, groupInterface+".GetState").Store(&state)
	g.probeDeadline = time.Now().Add(probeLimit)
	if err != nil {
		return fmt.Errorf("ask for the state of %s: %w", g.name, err)
	}
	if time.Since(asked) > slowCall { // avahi-daemon is overloaded, so the check is only late
		return nil
	}
	if state == groupEstablished && len(gs.bus.inbox.signals) > 0 { // its signal has not been read yet
		return nil
	}
	gs.announcements.cfg.Log.Warn("avahi-daemon did not finish checking a name; registering it again", "name", g.name)
	g.stuckProbes++
	o := g.offer
	if err := gs.reset(ctx, g); err != nil {
		return err
	}
	return gs.fillAndCommit(ctx, g, o)
}

// invalidate empties every group, because avahi-daemon takes another host name and has dropped
// them.
func (gs *groups) invalidate() {
	for _, g := range gs.byKey {
		g.offer = offer{}
		gs.setKeyStatus(g.key, offer{}, status{Waiting, g.name, "avahi-daemon looks for a host name"})
	}
}

// retryRefused lets everything that was refused be tried again.
func (gs *groups) retryRefused() { clear(gs.refused) }

func (gs *groups) anyRefused() bool { return len(gs.refused) > 0 }

func (gs *groups) setStatus(g *group, newStatus status) {
	g.status = newStatus
	gs.setKeyStatus(g.key, g.offer, newStatus)
}

// setKeyStatus passes the status of a group's key on to the Announcements, unless the key is that of a host label.
func (gs *groups) setKeyStatus(key string, o offer, newStatus status) {
	if key, ok := strings.CutPrefix(key, serviceKeyPrefix); ok {
		gs.announcements.setStatus(key, o, newStatus)
	}
}
