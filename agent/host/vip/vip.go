// Package vip moves the virtual IP to this host and away from it. The API always answers at
// that address, so it belongs to the master.
//
// [Address] adds the address to a network interface or removes it (netlink), asks the network
// which host has it, and tells the neighbours when it has moved (ARP). The lease decides which
// host may have the address; package takeover carries that out with
// Claim and Release. Until the next master claims it, a candidate has it without the lease (retain.go).
// [Address.Run] keeps the address in place, whatever becomes of the interfaces and of the host's other
// addresses.
//
// The package needs CAP_NET_ADMIN. ARP also needs packet sockets, which a helper hands over
// (packet.go).
package vip

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/avahi/lan"
)

// RFC 5227 probes three times over up to seven seconds before every use of an address. Here the
// lease has already decided, and a failover waits: two probes of 100 ms each find a host that
// answers at all.
const (
	probes        = 2
	probeWait     = 100 * time.Millisecond
	announcements = 3
	announceWait  = 150 * time.Millisecond
	// patience limits how long to wait for a host that still answers for the address. The lease
	// has decided that the address is ours. An old master without an agent, or with a kernel
	// that still answers for frozen processes, must not keep clients from the API.
	patience = 2 * time.Second
	// freeLasts is how long Claim relies on a probe that nobody answered: from the silence of a master
	// to the end of its lease. A host that answers again by then is found by Defend.
	freeLasts = 10 * time.Second
)

// Config configures an [Address].
type Config struct {
	Prefix    netip.Prefix // IPv4
	Interface string       // for the address, by the configuration; "" = the one whose network contains it
	// Usual is the interface that the agent uses. The address goes there if several would do, or none.
	Usual string
	// UsualNamed is set if the configuration names Usual. Then it is right even if its network does not
	// contain the address.
	UsualNamed bool
	// Service is the socket that provides packet sockets to a process that may not open them.
	// An agent sets SocketPath, and must then call Run. "" = there is none.
	Service string
	// Leased reports whether this host may have the address at this moment; nil = it always
	// may.
	Leased func() bool
	Log    *slog.Logger
}

// Address is the virtual IP on this host.
type Address struct {
	cfg         Config
	sockets     *socketPool
	unannounced atomic.Bool                      // this host has it, and the neighbours do not know
	moved       chan struct{}                    // it came to this host or to another interface: see remind
	rival       atomic.Pointer[net.HardwareAddr] // another device that answers for it; nil = none is known
	troubles    atomic.Pointer[[]Trouble]        // as keepInPlace saw them last

	mu    sync.Mutex
	taken bool      // Claim has taken it, and Release was not called since
	last  place     // that it had last
	waits bool      // until that interface has another address
	down  bool      // that interface was not connected
	asked time.Time // when Defend last asked for a rival
	free  time.Time // when Owner found that nobody has it; zero = somebody may

	keep struct { // used only by keepInPlace
		err    string               // the last logged reason why it is not in place
		since  map[string]time.Time // when each trouble was first seen
		judged time.Time            // when troubles were looked for
	}
}

// place is an interface.
type place struct {
	name  string
	index int
}

// New returns the address of cfg, and does nothing else.
func New(cfg Config) (*Address, error) {
	if !cfg.Prefix.Addr().Is4() {
		return nil, fmt.Errorf("virtual IP %v: only IPv4 is supported", cfg.Prefix)
	}
	return &Address{cfg: cfg, sockets: newSocketPool(cfg.Service, cfg.Log), moved: make(chan struct{}, 1)}, nil
}

// Run requests packet sockets before they are needed (packet.go), and keeps an address that
// was taken in place (watch.go), until ctx ends.
func (a *Address) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { watch(ctx, keepPace, a.cfg.Log, a.keepInPlace) })
	wg.Go(func() { a.remind(ctx, reminders) })
	return a.sockets.run(ctx, func(ctx context.Context) {
		if !a.unannounced.Load() {
			return
		}
		if err := a.Announce(ctx); err != nil && ctx.Err() == nil {
			a.cfg.Log.Warn("virtual IP not announced", "ip", a.IP().String(), "err", err)
		}
	})
}

// SocketError returns why this host could take the address now, but could neither ask which host
// has it nor tell the neighbours; nil = it can.
func (a *Address) SocketError() error { return a.sockets.trouble() }

// IP returns the address.
func (a *Address) IP() netip.Addr { return a.cfg.Prefix.Addr() }

// link returns the interface for the address.
func (a *Address) link() (netlink.Link, error) {
	v, err := a.look()
	if err != nil {
		return nil, err
	}
	return a.home(v)
}

// home returns the interface for the address.
func (a *Address) home(v view) (netlink.Link, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return v.home(a.IP(), a.desiredInterface())
}

// desiredInterface returns which interface the address should have. The caller holds mu.
func (a *Address) desiredInterface() desiredInterface {
	return desiredInterface{a.cfg.Interface, a.cfg.Usual, a.last.name, a.cfg.UsualNamed}
}

// Held reports whether this host has the address.
func (a *Address) Held() (bool, error) {
	v, err := a.look()
	return v.holder(a.IP()) != nil, err
}

// Claim takes the address for term: it asks which host has the address, adds it here, and tells
// the neighbours. An old master that is cut off from the voters, but not from the network, may
// still have it for a moment. Claim waits for that, up to patience, and then takes the address
// all the same. It does not ask again if Owner has just found nobody.
//
// Without a packet socket Claim can neither ask nor tell, but it does not fail: the lease has
// decided, and the next host may have no socket either. Clients find the API when the
// neighbours' tables are out of date (45 s at most), or as soon as there is a socket.
func (a *Address) Claim(ctx context.Context, term uint64) error {
	v, err := a.look()
	if err != nil {
		return err
	}
	l, err := a.home(v)
	if err != nil {
		return err
	}
	held := v.holder(a.IP()) != nil
	if !held && !a.wasFree() {
		switch err := a.waitFree(ctx, l, term); {
		case isNoSocket(err):
			a.cfg.Log.Error("virtual IP is taken without asking which host has it", "ip", a.IP().String(), "term", term, "err", err)
		case err != nil:
			return err
		}
	}
	if l, err = a.assign(ctx); err != nil {
		return err
	}
	if !held {
		a.cfg.Log.Info("virtual IP taken", "ip", a.IP().String(), "interface", l.Attrs().Name, "term", term)
	}
	err = a.announceOrRemember(ctx, l)
	a.hasMoved()
	return err
}

// assign adds the address, unless ctx was cancelled because the promotion was called off. It returns the
// interface for it.
func (a *Address) assign(ctx context.Context) (netlink.Link, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.assignLocked(ctx)
}

func (a *Address) assignLocked(ctx context.Context) (netlink.Link, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("take the virtual IP %v: %w", a.IP(), err)
	}
	v, err := a.look()
	if err != nil {
		return nil, err
	}
	l, err := v.home(a.IP(), a.desiredInterface())
	if err != nil {
		return nil, err
	}
	steps := v.arrange(a.IP(), l.Attrs().Index)
	if i := slices.IndexFunc(v.addrs, a.isRetained); i >= 0 && len(steps) == 0 {
		steps = []step{{true, v.addrs[i].LinkIndex, normalBits}}
	}
	if err := a.carryOut(steps, permanent); err != nil {
		return nil, err
	}
	a.taken = true
	a.remember(v, l)
	return l, nil
}

// Announce tells the neighbours again that this host has the address, if it has.
func (a *Address) Announce(ctx context.Context) error {
	held, err := a.Held()
	if err != nil || !held {
		return err
	}
	l, err := a.link()
	if err != nil {
		return err
	}
	return a.announceOrRemember(ctx, l)
}

// announceOrRemember tells the neighbours, or remembers to do so when there is a packet socket.
func (a *Address) announceOrRemember(ctx context.Context, l netlink.Link) error {
	was := a.unannounced.Swap(true) // set first, because a socket may arrive while this fails
	err := a.announce(ctx, l, announcements)
	if !isNoSocket(err) {
		a.unannounced.Store(false)
		return err
	}
	if !was {
		a.cfg.Log.Error("virtual IP is here, but the neighbours could not be told: clients may use the old host for up to a minute", "ip", a.IP().String(), "err", err)
	}
	return nil
}

// Hardware returns the Ethernet address of the interface for the address.
func (a *Address) Hardware() (net.HardwareAddr, error) {
	l, err := a.link()
	if err != nil {
		return nil, err
	}
	return l.Attrs().HardwareAddr, nil
}

// Owner returns the Ethernet address of another host that answers for the address; nil = none
// does.
func (a *Address) Owner(ctx context.Context) (net.HardwareAddr, error) {
	l, err := a.link()
	if err != nil {
		return nil, err
	}
	owner, err := a.Probe(ctx, l)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.free = time.Time{}
	if owner == nil && err == nil && lan.Connected(l) {
		a.free = time.Now()
	}
	return owner, err
}

// wasFree reports whether nobody had the address a moment ago.
func (a *Address) wasFree() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return time.Since(a.free) < freeLasts
}

// waitFree waits until no other host answers for the address, or patience has passed.
func (a *Address) waitFree(ctx context.Context, l netlink.Link, term uint64) error {
	begin := time.Now()
	for n := 0; ; n++ {
		owner, err := a.Probe(ctx, l)
		if err != nil {
			return err
		}
		if owner == nil {
			a.noteRival(nil)
			return nil
		}
		if n == 0 {
			a.cfg.Log.Info("another host still has the virtual IP", "ip", a.IP().String(), "by", owner.String(), "term", term)
		}
		if time.Since(begin) > patience {
			a.cfg.Log.Error("virtual IP taken while another host answers for it: an old master that hangs, or an address in the DHCP range", "ip", a.IP().String(), "by", owner.String(), "term", term)
			a.rival.Store(&owner)
			return nil
		}
		// A former master that retains the address gives it up when it hears this.
		if err := a.announce(ctx, l, 1); err != nil {
			return err
		}
		if !wait.For(ctx, probeWait) {
			return fmt.Errorf("take the virtual IP %v: %v still has it: %w", a.IP(), owner, ctx.Err())
		}
	}
}

// Release removes the address from this host, unless it is retained. It is no error if the host does not have it.
func (a *Address) Release(context.Context) error {
	a.unannounced.Store(false)
	a.rival.Store(nil)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.taken, a.free = false, time.Time{}
	_, err := a.remove(false)
	return err
}

// remove removes either the retained address or any other kind, and reports whether there was one. The caller holds mu.
func (a *Address) remove(retained bool) (removed bool, err error) {
	addrs, err := lan.Addresses()
	if err != nil {
		return false, fmt.Errorf("remove the virtual IP %v: %w", a.IP(), err)
	}
	for _, ad := range addrs {
		if !ad.IP.Equal(a.IP().AsSlice()) || a.isRetained(ad) != retained {
			continue
		}
		bits, _ := ad.Mask.Size()
		if err := a.change(step{false, ad.LinkIndex, bits}, 0); err != nil {
			return removed, err
		}
		removed = true
		a.cfg.Log.Info("virtual IP removed", "ip", a.IP().String())
	}
	return removed, nil
}

// Remove is [Address.Release] for an address that was the virtual IP.
func Remove(ctx context.Context, ip netip.Addr, log *slog.Logger) error {
	a, err := New(Config{Prefix: netip.PrefixFrom(ip, ip.BitLen()), Log: log})
	if err != nil {
		return err
	}
	return a.Release(ctx)
}
