package gossip

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/serf/serf"
)

// ErrNameConflict means that another host uses this host's name.
var ErrNameConflict = errors.New("two hosts have one name")

// When a host comes back with a new address, the others keep the old one for some seconds. That
// looks like a conflict, and passes.
const (
	conflictAfter = 45 * time.Second  // a conflict that is seen for so long is real
	conflictOver  = 150 * time.Second // not seen for so long, it is over; more than one round of joining
	logAgainAfter = 10 * time.Minute  // between two log entries about one name
	maxConflicts  = 16
)

// conflicts detects names that two addresses claim. It is Serf's merge delegate, because that hears
// of all members that are said to be alive before memberlist refuses the second address. Serf calls
// it with memberlist's locks held, so it must not call back.
type conflicts struct {
	log        *slog.Logger
	self       string
	machineTag string                // see Config.MachineTag
	ownAddr    func(netip.Addr) bool // see Config.OwnAddr

	mu      sync.Mutex
	members map[string]place // where the live members are, this host included
	claims  map[claim]*conflict
}

// place is an address of a member, and the machine that the member says to be there.
type place struct {
	addr    netip.AddrPort
	machine string // "" = it does not say
}

// claim is a name for which there are two addresses.
type claim struct {
	node string
	// moved means that both are of one machine. It has a new address, or several: no host needs
	// another name.
	moved bool
}

type conflict struct {
	mine, theirs          netip.AddrPort
	first, last, loggedAt time.Time
}

func newConflicts(cfg Config) *conflicts {
	return &conflicts{log: cfg.Log, self: cfg.Node, machineTag: cfg.MachineTag, ownAddr: cfg.OwnAddr, members: map[string]place{}, claims: map[claim]*conflict{}}
}

// placeOf returns where a member says that it is.
func (c *conflicts) placeOf(m *serf.Member) place { return place{addrPort(m), m.Tags[c.machineTag]} }

// alive notes where a live member is.
func (c *conflicts) alive(m *serf.Member) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at := c.placeOf(m); at.addr.IsValid() {
		c.members[m.Name] = at
	}
}

// gone notes that a member is not alive any more.
func (c *conflicts) gone(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.members, node)
}

// NotifyMerge compares the addresses of live members with the known ones. It never refuses a
// member.
func (c *conflicts) NotifyMerge(ms []*serf.Member) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range ms {
		mine, ok := c.members[m.Name]
		theirs := c.placeOf(m)
		if m.Status == serf.StatusLeft || !ok || !theirs.addr.IsValid() || mine.addr == theirs.addr {
			continue
		}
		c.note(claim{m.Name, c.oneMachine(m.Name, mine, theirs)}, mine.addr, theirs.addr, time.Now())
	}
	return nil
}

// oneMachine reports whether two places of a member are the same machine. An agent that starts on
// another interface may take another identity, so the addresses that this host has count, too.
func (c *conflicts) oneMachine(node string, mine, theirs place) bool {
	return mine.machine != "" && mine.machine == theirs.machine ||
		node == c.self && c.ownAddr != nil && c.ownAddr(theirs.addr.Addr())
}

// note records a conflict, and logs it once it is real. The caller holds the lock.
func (c *conflicts) note(of claim, mine, theirs netip.AddrPort, now time.Time) {
	x := c.claims[of]
	if x == nil || now.Sub(x.last) > conflictOver {
		if x == nil && len(c.claims) >= maxConflicts {
			return
		}
		x = &conflict{first: now}
		c.claims[of] = x
	}
	x.mine, x.theirs, x.last = mine, theirs, now
	if !of.moved && now.Sub(x.first) >= conflictAfter && now.Sub(x.loggedAt) >= logAgainAfter {
		x.loggedAt = now
		c.log.Error("two hosts have one name: give one of them another, with an invitation of its own",
			"node", of.node, "known_at", mine.String(), "also_at", theirs.String(), "this_host", of.node == c.self)
	}
}

// recentClaim reports whether another address claimed this host's name a moment ago. Then the
// others may still have this host's old address, and it is worth joining again soon.
func (c *conflicts) recentClaim() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, moved := range []bool{true, false} {
		x := c.claims[claim{c.self, moved}]
		if x != nil && x.last.Sub(x.first) < 2*conflictAfter && time.Since(x.last) < conflictAfter {
			return true
		}
	}
	return false
}

// rival returns the address of another machine that claimed this host's name lately.
func (c *conflicts) rival() (string, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	x := c.claims[claim{node: c.self}]
	if x == nil || time.Since(x.last) > conflictOver {
		return "", false
	}
	return x.theirs.String(), true
}

// err returns an [ErrNameConflict] while another host uses this host's name.
func (c *conflicts) err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	x := c.claims[claim{node: c.self}]
	if x == nil || x.last.Sub(x.first) < conflictAfter || time.Since(x.last) > conflictOver {
		return nil
	}
	return fmt.Errorf("%w: %s is this host (%s), and one at %s: the others see only the first; give one of them another name, with an invitation of its own",
		ErrNameConflict, c.self, x.mine, x.theirs)
}

// addrPort returns the gossip address of a member.
func addrPort(m *serf.Member) netip.AddrPort {
	ip, ok := netip.AddrFromSlice(m.Addr)
	if !ok {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(ip.Unmap(), m.Port)
}
