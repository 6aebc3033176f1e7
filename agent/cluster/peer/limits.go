package peer

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/util/repeats"
)

// Limits of the port. A cluster has at most some 50 members; each keeps a raft, a control and a
// replication connection, and for a moment after a cut some more.
const (
	maxConns         = 256             // accepted connections of all nodes together
	maxPerNode       = 32              // of one authenticated node
	maxPending       = 64              // unfinished handshakes; some 20 KiB each
	maxPendingPerIP  = 16              // a whole cluster may sit behind one address (loopback)
	handshakeTimeout = 5 * time.Second // of an unknown address; a handshake takes under 0.1 s on ARMv6
	// Handshakes of all unknown addresses together. A member whose address is not known yet
	// counts as unknown.
	unknownPerSecond = 10
	unknownBurst     = 200 // several times a whole cluster that starts
	// evictAfter is the age from which a member's handshake gives its place to a newer one from the same address.
	evictAfter = time.Second
)

// admission counts connections. Peers in a handshake and authenticated nodes have separate shares,
// so that peers which never finish the handshake cannot take a member's place, and one address
// cannot take the places of all others.
type admission struct {
	mu       sync.Mutex
	max      int
	isMember func(ip string) bool // reports whether an address is a member's
	pending  map[string]int       // connections in a handshake, by IP
	nodes    map[string]int       // connections of nodes and accesses, by name
	joining  map[string]int       // connections of hosts that join or ask why, by IP
	unknown  int                  // sum of pending from other addresses
	members  int                  // sum of pending from members' addresses
	named    int                  // sum of nodes, without clients
	clients  int                  // sum of nodes that are accesses, see clients.go
	domains  int                  // sum of nodes that are peerings, see domain.go
	joiners  int                  // sum of joining
	// begun has the unfinished handshakes of members, the oldest first.
	begun []*slot
	// credit holds the handshakes that unknown addresses may still begin, as of credited. It is
	// limited because each handshake costs a signature.
	credit   float64
	credited time.Time
}

func newAdmission(most int, known func(ip string) bool) *admission {
	if known == nil {
		known = func(string) bool { return false }
	}
	return &admission{max: most, isMember: known, pending: map[string]int{}, nodes: map[string]int{}, joining: map[string]int{}, credit: unknownBurst}
}

// allowHandshake takes one handshake from the credit of unknown addresses. False: there is none
// left.
func (a *admission) allowHandshake(now time.Time) bool {
	if !a.credited.IsZero() {
		a.credit = min(unknownBurst, a.credit+now.Sub(a.credited).Seconds()*unknownPerSecond)
	}
	a.credited = now
	if a.credit < 1 {
		return false
	}
	a.credit--
	return true
}

// slot is the place of one connection in the counts.
type slot struct {
	a          *admission
	ip, node   string
	client     bool
	domain     bool
	fromMember bool
	joiner     bool
	released   bool
	conn       net.Conn
	since      time.Time
}

// acquire takes a place for a peer that begins a handshake on c.
func (a *admission) acquire(c net.Conn) (*slot, error) {
	ip := ipOf(c.RemoteAddr())
	known := a.isMember(ip)
	a.mu.Lock()
	defer a.mu.Unlock()
	n := &a.unknown
	if known {
		n = &a.members
	}
	if a.pending[ip] >= maxPendingPerIP && !a.evictOldest(ip) {
		return nil, fmt.Errorf("%d handshakes from %s are unfinished", maxPendingPerIP, ip)
	}
	if *n >= maxPending {
		return nil, fmt.Errorf("%d handshakes are unfinished", maxPending)
	}
	if !known && !a.allowHandshake(time.Now()) {
		return nil, fmt.Errorf("unknown addresses begin more than %d handshakes a second", unknownPerSecond)
	}
	a.pending[ip]++
	*n++
	at := &slot{a: a, ip: ip, fromMember: known, conn: c, since: time.Now()}
	if known {
		a.begun = append(a.begun, at)
	}
	return at, nil
}

// evictOldest ends a handshake of a member, and reports whether there was an old one. On a path that loses large packets
// none finishes, and together they would keep out the call in small packets that finds the cause.
func (a *admission) evictOldest(ip string) bool {
	i := slices.IndexFunc(a.begun, func(at *slot) bool { return at.ip == ip })
	if i < 0 || time.Since(a.begun[i].since) < evictAfter {
		return false
	}
	oldest := a.begun[i]
	oldest.releaseLocked()
	oldest.conn.Close()
	return true
}

// promote turns the place of an unknown peer into that of a node.
func (p *slot) promote(node string) error {
	a := p.a
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.nodes[node] >= maxPerNode {
		return fmt.Errorf("%s has %d connections already", node, maxPerNode)
	}
	if a.named >= a.max {
		return fmt.Errorf("%d connections are open already", a.max)
	}
	p.releaseLocked()
	p.node, p.released = node, false
	a.nodes[node]++
	a.named++
	return nil
}

// release gives the place back. Calling it again does no harm.
func (p *slot) release() {
	p.a.mu.Lock()
	defer p.a.mu.Unlock()
	p.releaseLocked()
}

// releaseLocked is release for a caller that holds the lock.
func (p *slot) releaseLocked() {
	if p.released {
		return
	}
	p.released = true
	if p.node != "" {
		switch {
		case p.client:
			p.a.clients--
		case p.domain:
			p.a.domains--
		default:
			p.a.named--
		}
		decrement(p.a.nodes, p.node)
		return
	}
	if p.joiner {
		p.a.joiners--
		decrement(p.a.joining, p.ip)
		return
	}
	if p.fromMember {
		p.a.members--
		p.a.begun = slices.DeleteFunc(p.a.begun, func(at *slot) bool { return at == p })
	} else {
		p.a.unknown--
	}
	decrement(p.a.pending, p.ip)
}

// decrement lowers a count by one and removes it at zero.
func decrement(m map[string]int, key string) {
	if m[key]--; m[key] <= 0 {
		delete(m, key)
	}
}

// ipOf returns the IP address without the port.
func ipOf(a net.Addr) string {
	if a == nil {
		return ""
	}
	host, _, err := net.SplitHostPort(a.String())
	if err != nil {
		return a.String()
	}
	return host
}

// refusalLog logs refusals, each kind and address once a minute, so that a peer which floods the
// port does not flood the journal as well.
type refusalLog struct {
	filter repeats.Filter
}

func (c *refusalLog) warn(log *slog.Logger, msg string, from net.Addr, err error) {
	level := slog.LevelDebug
	if c.filter.Allow(msg+ipOf(from), time.Minute) {
		level = slog.LevelWarn
	}
	log.Log(context.Background(), level, msg, "from", ipOf(from), "err", err)
}
