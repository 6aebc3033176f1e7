// Package vip moves the virtual IP to this host and away from it. The API always answers at
// that address, so it belongs to the master.
//
// [Address] adds the address to a network interface or removes it (netlink), asks the network
// which host has it, and tells the neighbours when it has moved (ARP). The lease decides which
// host may have the address; package takeover carries that out with
// Claim and Release. Until the next master claims it, a candidate has it without the lease (retain.go).
// [Address.Run] keeps the address in place, whatever becomes of the interfaces and of the host's other
// addresses. After a move it also corrects the neighbours that ignore announcements (neighbours.go), and this host's
// connection tracking (flows.go).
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
	probeCount        = 2
	probeWait         = 100 * time.Millisecond
	announcementCount = 3
	announceWait      = 150 * time.Millisecond
	// rivalTimeout limits how long Claim waits for a host that still answers for the address. The lease has decided that
	// the address belongs to this host. An old master without an agent, or with a kernel that still answers for frozen
	// processes, must not keep clients from the API.
	rivalTimeout = 2 * time.Second
	// freeProbeValidity is how long Claim relies on a probe that nobody answered. It spans the time from a master's
	// silence to the end of its lease. Defend finds a host that has begun to answer again by then.
	freeProbeValidity = 10 * time.Second
)

// Config configures an [Address].
type Config struct {
	Prefix    netip.Prefix // IPv4
	Interface string       // the configured interface for the address; "" = the one whose network contains it
	// AgentInterface is the agent's own interface. The address goes there if several interfaces would do, or none.
	AgentInterface string
	// AgentInterfaceConfigured is set if the configuration names AgentInterface. Then it is right even if its network does not
	// contain the address.
	AgentInterfaceConfigured bool
	// SocketService is the socket that provides packet sockets to a process that may not open them.
	// An agent sets SocketPath, and must then call Run. "" = there is none.
	SocketService string
	// HoldsLease reports whether this host may have the address at this moment; nil = it always
	// may.
	HoldsLease func() bool
	// Candidates lets a probe see through an access point that answers for a lost candidate (proxy.go); nil = every
	// answer counts.
	Candidates Candidates
	Log        *slog.Logger
}

// Address is the virtual IP on this host.
type Address struct {
	cfg         Config
	sockets     *socketPool
	unannounced atomic.Bool                      // this host has the address, but had no socket to announce it
	moved       chan struct{}                    // it came to this host or to another interface; see runReminders
	rival       atomic.Pointer[net.HardwareAddr] // another device that answers for it; nil = none is known
	troubles    atomic.Pointer[[]Trouble]        // the result of the last updateTroubles

	cameOrLeft      chan struct{}               // wakes runFlowCleanup
	correctionDue   chan struct{}               // wakes runCorrections
	lastSignOfLife  atomic.Pointer[observation] // a candidate has answered a connection; see checkAnswer
	lastDecoyAnswer atomic.Pointer[observation] // a proxy has answered in a candidate's name

	mu            sync.Mutex
	claimed       bool      // Claim has succeeded, and Release was not called since
	placed        bool      // this process has added the address, and has not noticed since that it is gone
	lastLink      linkID    // the interface that was last chosen for the address
	parked        bool      // the address is parked until that interface has another address
	linkDown      bool      // that interface was disconnected at the last repair
	rivalProbedAt time.Time // when Defend last probed for a rival
	foundFreeAt   time.Time // when Owner found that nobody has the address; zero = somebody may have it

	keep struct { // used only by keepInPlace
		err       string               // the last logged reason why the address is not in place
		since     map[string]time.Time // when each trouble was first seen
		checkedAt time.Time            // when updateTroubles last ran
	}
}

// linkID identifies a network interface.
type linkID struct {
	name  string
	index int
}

// New returns the Address that cfg describes. It does not touch the network.
func New(cfg Config) (*Address, error) {
	if !cfg.Prefix.Addr().Is4() {
		return nil, fmt.Errorf("virtual IP %v: only IPv4 is supported", cfg.Prefix)
	}
	return &Address{
		cfg:           cfg,
		sockets:       newSocketPool(cfg.SocketService, cfg.Log),
		moved:         make(chan struct{}, 1),
		cameOrLeft:    make(chan struct{}, 1),
		correctionDue: make(chan struct{}, 1),
	}, nil
}

// Run does the background work until ctx ends. It requests packet sockets before they are needed (packet.go), keeps a
// claimed address in place (keep.go), repeats its announcements, and makes up for one that failed for lack of a socket.
func (a *Address) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { watch(ctx, keepPace, a.cfg.Log, a.keepInPlace) })
	wg.Go(func() { a.runReminders(ctx, reminderDelays) })
	wg.Go(func() { a.runCorrections(ctx, gentlePace) })
	wg.Go(func() { a.runFlowCleanup(ctx) })
	return a.sockets.run(ctx, func(ctx context.Context) {
		if !a.unannounced.Load() {
			return
		}
		if err := a.Announce(ctx); err != nil && ctx.Err() == nil {
			a.cfg.Log.Warn("virtual IP not announced", "ip", a.IP().String(), "err", err)
		}
		a.CorrectNeighbours()
	})
}

// SocketError returns why there is no packet socket, or nil if there is one. Without a socket this host can still take
// the address, but can neither probe for it nor announce it.
func (a *Address) SocketError() error { return a.sockets.lastError() }

// IP returns the address.
func (a *Address) IP() netip.Addr { return a.cfg.Prefix.Addr() }

// currentLink returns the interface on which the address belongs now.
func (a *Address) currentLink() (netlink.Link, error) {
	snap, err := a.takeSnapshot()
	if err != nil {
		return nil, err
	}
	return a.chooseLink(snap)
}

// chooseLink returns the interface on which the address belongs according to snap. It locks mu.
func (a *Address) chooseLink(snap snapshot) (netlink.Link, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return snap.chooseLink(a.IP(), a.desiredInterface())
}

// desiredInterface returns the names from which the address's interface is chosen. The caller holds mu.
func (a *Address) desiredInterface() desiredInterface {
	return desiredInterface{configured: a.cfg.Interface, usual: a.cfg.AgentInterface, last: a.lastLink.name, usualConfigured: a.cfg.AgentInterfaceConfigured}
}

// Held reports whether this host has the address.
func (a *Address) Held() (bool, error) {
	snap, err := a.takeSnapshot()
	return snap.linkWith(a.IP()) != nil, err
}

// Claim takes the address for term: it probes whether another host has the address, adds it here, and announces it. An
// old master that is cut off from the voters, but not from the network, may still have it for a moment. Claim waits up
// to rivalTimeout for that to end, and then takes the address all the same. It skips the probe if Owner has just found
// nobody.
//
// Without a packet socket Claim can neither probe nor announce, but it does not fail: the lease has decided, and the
// next host may have no socket either. Clients find the API when their ARP entries expire (45 s at most), or as soon as
// there is a socket.
func (a *Address) Claim(ctx context.Context, term uint64) error {
	snap, err := a.takeSnapshot()
	if err != nil {
		return err
	}
	link, err := a.chooseLink(snap)
	if err != nil {
		return err
	}
	held := snap.linkWith(a.IP()) != nil
	if !held && !a.wasRecentlyFree() {
		switch err := a.waitUntilFree(ctx, link, term); {
		case isNoSocket(err):
			a.cfg.Log.Error("virtual IP is taken without asking which host has it", "ip", a.IP().String(), "term", term, "err", err)
		case err != nil:
			return err
		}
	}
	if link, err = a.assign(ctx); err != nil {
		return err
	}
	if !held {
		a.cfg.Log.Info("virtual IP taken", "ip", a.IP().String(), "interface", link.Attrs().Name, "term", term)
	}
	err = a.announceOrRemember(ctx, link)
	a.restartReminders()
	return err
}

// assign adds the address permanently and marks it as claimed, unless ctx has ended because the promotion was called
// off. It returns the address's interface.
func (a *Address) assign(ctx context.Context) (netlink.Link, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.assignLocked(ctx)
}

// assignLocked adds the virtual IP permanently to its interface, marks it as claimed, and returns that interface. It
// fails if ctx has ended. The caller holds mu.
func (a *Address) assignLocked(ctx context.Context) (netlink.Link, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("take the virtual IP %v: %w", a.IP(), err)
	}
	snap, err := a.takeSnapshot()
	if err != nil {
		return nil, err
	}
	link, err := snap.chooseLink(a.IP(), a.desiredInterface())
	if err != nil {
		return nil, err
	}
	changes := snap.planChanges(a.IP(), link.Attrs().Index)
	if i := slices.IndexFunc(snap.addrs, a.isRetained); i >= 0 && len(changes) == 0 {
		changes = []addrChange{addTo(snap.addrs[i].LinkIndex)} // Retain has added it with a limited lifetime, so make it permanent
	}
	if err := a.place(snap, changes, permanent); err != nil {
		return nil, err
	}
	a.claimed = true
	a.rememberLink(snap, link)
	return link, nil
}

// Announce announces the address again. It does nothing if this host does not have the address.
func (a *Address) Announce(ctx context.Context) error {
	held, err := a.Held()
	if err != nil || !held {
		return err
	}
	link, err := a.currentLink()
	if err != nil {
		return err
	}
	return a.announceOrRemember(ctx, link)
}

// announceOrRemember announces the address. Without a packet socket it returns nil, and [Address.Run] makes the
// announcement as soon as there is one.
func (a *Address) announceOrRemember(ctx context.Context, link netlink.Link) error {
	alreadyPending := a.unannounced.Swap(true) // set first, because a socket may arrive while this fails
	err := a.announce(ctx, link, announcementCount)
	if !isNoSocket(err) {
		a.unannounced.Store(false)
		return err
	}
	if !alreadyPending {
		a.cfg.Log.Error("virtual IP is here, but the neighbours could not be told: clients may use the old host for up to a minute", "ip", a.IP().String(), "err", err)
	}
	return nil
}

// HardwareAddr returns the Ethernet address of the interface for the address.
func (a *Address) HardwareAddr() (net.HardwareAddr, error) {
	link, err := a.currentLink()
	if err != nil {
		return nil, err
	}
	return link.Attrs().HardwareAddr, nil
}

// Owner probes for the address, and returns the hardware address of another host that answers for it, or nil. If nobody
// answers on a connected interface, it records that, so that a Claim soon afterwards need not probe again. A
// proxy's answer for a silent candidate does not delay that Claim, but Owner returns it: its callers look for any reason
// to doubt.
func (a *Address) Owner(ctx context.Context) (net.HardwareAddr, error) {
	link, err := a.currentLink()
	if err != nil {
		return nil, err
	}
	const borrowed = false
	heard, err := a.probe(ctx, link, probeCount, probeWait, borrowed)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.foundFreeAt = time.Time{}
	if heard.Owner != nil || err != nil {
		return heard.Owner, err
	}
	if lan.Connected(link) {
		a.foundFreeAt = time.Now()
	}
	return heard.proxied, nil
}

// wasRecentlyFree reports whether Owner has found the address free within freeProbeValidity.
func (a *Address) wasRecentlyFree() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return time.Since(a.foundFreeAt) < freeProbeValidity
}

// waitUntilFree probes until no other host answers for the address. After rivalTimeout it records the other host as a
// rival, and returns nil all the same.
func (a *Address) waitUntilFree(ctx context.Context, link netlink.Link, term uint64) error {
	begin := time.Now()
	for attempt := 0; ; attempt++ {
		owner, err := a.Probe(ctx, link)
		if err != nil {
			return err
		}
		if owner == nil {
			a.recordRival(nil)
			return nil
		}
		if attempt == 0 {
			a.cfg.Log.Info("another host still has the virtual IP", "ip", a.IP().String(), "by", owner.String(), "term", term)
		}
		if time.Since(begin) > rivalTimeout {
			a.cfg.Log.Error("virtual IP taken while another host answers for it: an old master that hangs, or an address in the DHCP range", "ip", a.IP().String(), "by", owner.String(), "term", term)
			a.rival.Store(&owner)
			return nil
		}
		// A former master that retains the address gives it up when it hears this.
		if err := a.announce(ctx, link, 1); err != nil {
			return err
		}
		if !wait.For(ctx, probeWait) {
			return fmt.Errorf("take the virtual IP %v: %v still has it: %w", a.IP(), owner, ctx.Err())
		}
	}
}

// Release gives up this host's claim to the virtual IP, and removes the address. An address that [Address.Retain] has
// given a limited lifetime stays. It is no error if the host does not have the address.
func (a *Address) Release(context.Context) error {
	a.unannounced.Store(false)
	a.rival.Store(nil)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.claimed = false
	a.foundFreeAt = time.Time{}
	const retained = false
	_, err := a.remove(retained)
	return err
}

// remove deletes the address from all interfaces, and reports whether it found it. retained selects which form is
// deleted: the one with a limited lifetime that [Address.Retain] adds, or else every other. The caller holds mu.
func (a *Address) remove(retained bool) (removed bool, err error) {
	addrs, err := lan.Addresses()
	if err != nil {
		return false, fmt.Errorf("remove the virtual IP %v: %w", a.IP(), err)
	}
	stays := false
	for _, addr := range addrs {
		if !addr.IP.Equal(a.IP().AsSlice()) {
			continue
		}
		if a.isRetained(addr) != retained {
			stays = true
			continue
		}
		bits, _ := addr.Mask.Size()
		if err := a.applyChange(removeFrom(addr.LinkIndex, bits), 0); err != nil { // a removal needs no lifetime
			return removed, err
		}
		removed = true
		a.cfg.Log.Info("virtual IP removed", "ip", a.IP().String())
	}
	if !stays && (removed || a.placed) { // the fence or the kernel may have been first
		a.placed = false
		wait.Wake(a.cameOrLeft)
	}
	return removed, nil
}

// Remove is [Address.Release] for a caller without an Address, such as for an IP that is no longer the virtual IP.
func Remove(ctx context.Context, ip netip.Addr, log *slog.Logger) error {
	a, err := New(Config{Prefix: netip.PrefixFrom(ip, ip.BitLen()), Log: log})
	if err != nil {
		return err
	}
	return a.Release(ctx)
}
