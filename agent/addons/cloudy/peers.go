package cloudy

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"relevo.dev/relevo/agent/util/wait"
)

// Limits on what other members can make this host keep and do.
const (
	maxPeers   = 2000         // members whose lists are read
	maxHeld    = 2 * maxPeers // members that Serf keeps, also dead ones
	maxEntries = 4096         // services of all of them
	// perRound limits how many lists are unpacked before a readPause, so that members that
	// change theirs all the time cannot keep this host busy.
	perRound  = 100
	readPause = time.Second
)

// peer is another living member of the ring.
type peer struct {
	addr    netip.AddrPort
	tag     string
	unread  bool // tag is newer than entries
	entries []Entry
	err     error // why the tag could not be read completely
}

// admission limits the members that Serf keeps. Serf calls it with its locks held
// (memberlist.AliveDelegate).
type admission struct{ b *Bridge }

var errFull = errors.New("the ring has more members than this host can keep")

// NotifyAlive is called when a member is said to be alive, before Serf keeps anything about it.
// An error rejects the member.
func (a admission) NotifyAlive(n *memberlist.Node) error {
	b := a.b
	b.mu.Lock()
	defer b.mu.Unlock()
	if n.Name == b.cfg.Node || b.held[n.Name] {
		return nil
	}
	if len(b.held) >= b.maxHeld || len(n.Name) > maxText || len(n.Meta) > defaultLimits.Tag {
		return errFull
	}
	b.held[n.Name] = true
	return nil
}

// updateMembers records what Serf reports about members.
func (b *Bridge) updateMembers(what serf.EventType, members []serf.Member) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range members {
		if m.Name == b.cfg.Node {
			continue
		}
		p := b.peers[m.Name]
		switch what {
		case serf.EventMemberJoin, serf.EventMemberUpdate:
			if p == nil {
				if len(b.peers) == maxPeers {
					if !b.full {
						b.log.Warn("Cloudy's ring has too many members: the services of some are left out", "read", maxPeers)
					}
					b.full = true
					continue
				}
				p = &peer{}
				b.peers[m.Name] = p
			}
			ip, _ := netip.AddrFromSlice(m.Addr)
			p.addr = netip.AddrPortFrom(ip.Unmap(), m.Port)
			tag := m.Tags[tagName]
			tag = tag[:min(len(tag), defaultLimits.Tag+1)] // one byte more, so that Decode finds it too long
			if b.cfg.Ours != nil && b.cfg.Ours(m.Name) {
				tag = ""
			}
			if tag != p.tag {
				p.tag, p.unread = tag, true
			}
		case serf.EventMemberReap:
			delete(b.held, m.Name)
			delete(b.peers, m.Name)
		default:
			delete(b.peers, m.Name)
		}
	}
	wait.Wake(b.newList)
	wait.Wake(b.changes) // the number of members may have changed
}

func (b *Bridge) decodeLoop(ctx context.Context) {
	for wait.On(ctx, b.newList) {
		for more := true; more && ctx.Err() == nil; {
			more = b.decodeRound()
			wait.For(ctx, readPause)
		}
	}
}

// decodeRound unpacks at most perRound lists, and reports whether there were any.
func (b *Bridge) decodeRound() bool {
	unread := map[string]string{}
	b.mu.Lock()
	for node, p := range b.peers {
		if p.unread && len(unread) < perRound {
			unread[node] = p.tag
		}
	}
	b.mu.Unlock()
	now := time.Now()
	for node, tag := range unread {
		var entries []Entry
		var err error
		if tag != "" {
			entries, err = Decode(tag, defaultLimits)
		}
		if err != nil {
			b.log.Debug("the list of services of a member has errors", "node", node, "read", len(entries), "err", err)
		}
		b.mu.Lock()
		// If it left or changed in the meantime, the result is outdated.
		if p := b.peers[node]; p != nil && p.tag == tag {
			p.entries, p.err, p.unread = withOrigin(entries, p.entries, node, now), err, false
		}
		b.mu.Unlock()
	}
	b.mergeLists()
	return len(unread) > 0
}

// withOrigin sets the node of the entries, and keeps Since of those that were known before.
func withOrigin(entries, before []Entry, node string, now time.Time) []Entry {
	for i := range entries {
		e := &entries[i]
		e.Node, e.Since = sanitizeForeign(node, maxText), now
		for _, o := range before {
			if o.Type == e.Type && o.Name == e.Name && o.Port == e.Port {
				e.Since = o.Since
				break
			}
		}
	}
	slices.SortFunc(entries, compareEntries)
	return entries
}

func (b *Bridge) mergeLists() {
	b.mu.Lock()
	defer b.mu.Unlock()
	var all []Entry
	for _, node := range slices.Sorted(maps.Keys(b.peers)) {
		all = append(all, b.peers[node].entries...)
		if len(all) >= maxEntries {
			all = all[:maxEntries]
			break
		}
	}
	if !slices.EqualFunc(all, b.entries, func(a, b Entry) bool { return compareEntries(a, b) == 0 && a.Since.Equal(b.Since) }) {
		b.entries = all
		wait.Wake(b.changes)
	}
}

func (b *Bridge) forgetMembers() {
	b.mu.Lock()
	clear(b.peers)
	clear(b.held)
	b.entries, b.full = nil, false
	b.mu.Unlock()
	wait.Wake(b.changes)
}
