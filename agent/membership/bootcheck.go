package membership

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
)

// checkAfterBoot keeps a candidate that has just booted from asking for the lease before it has looked
// for the other members. They may have removed it while it was off, and have another master now: if
// this host was the only voter, it would be a second master at once. A member that refuses this host
// tells why.
//
// No arbiter would refuse the lease to a host that votes alone, so that one asks more; see hearOthers.
func (m *Manager) checkAfterBoot(ctx context.Context) error {
	if m.host != nil && !m.mastership.Adopted() && m.cluster.Term.Load() != 0 {
		look := m.lookForOthers
		if m.votesAlone() {
			look = m.hearOthers
		}
		g, gctx := errgroup.WithContext(ctx)
		g.Go(func() error { return look(gctx) })
		g.Go(func() error { return m.askAtVirtualIP(gctx) })
		if err := g.Wait(); err != nil || ctx.Err() != nil {
			return err
		}
	}
	m.cluster.BootChecked.Store(true)
	m.mastership.Post(ctx, lease.ArbiterKnown{}) // sends the requests that were held back
	return nil
}

// askAtVirtualIP asks the host that has the virtual IP, if one has it. A board that has restored a backup is no member
// that this host knows, and all that it knows may have been away as long as it was.
func (m *Manager) askAtVirtualIP(ctx context.Context) error {
	addr := m.portAtVirtualIP()
	if addr == "" {
		return nil
	}
	v, err := m.cluster.Port.WhyAt(ctx, addr)
	if err != nil || !v.Removed {
		return nil
	}
	if x, err := m.VerifyRemoval(v); err == nil && x.Term > m.cluster.Term.Load() { // else see WinsMutualRemoval
		return m.acceptRemoval(ctx, x)
	}
	return nil
}

// meetsAtVirtualIP reports whether a member answers at the virtual IP. It may have taken over, and have a new address.
func (m *Manager) meetsAtVirtualIP(ctx context.Context, node string) bool {
	addr := m.portAtVirtualIP()
	if addr == "" {
		return false
	}
	if m.host.Address != nil {
		if own, _ := m.host.Address.State(); own.Held || own.Retained { // it would log its own call as a stranger's
			return false
		}
	}
	return m.cluster.Port.Meet(ctx, addr, node) == nil
}

// portAtVirtualIP returns the peer port at the virtual IP; "" = there is no such address.
func (m *Manager) portAtVirtualIP() string {
	cfg := m.cluster.Config
	if cfg.Candidate == nil || cfg.Candidate.VIP == nil || offAddress {
		return ""
	}
	return netip.AddrPortFrom(cfg.Candidate.VIP.Address.Addr(), uint16(cfg.Peer.Port)).String()
}

// otherMembers returns the members of the roster, without this host.
func (m *Manager) otherMembers() (nodes []string) {
	for _, e := range m.cluster.Roster().Members {
		if e.Node != m.node {
			nodes = append(nodes, e.Node)
		}
	}
	return nodes
}

// searchLimit returns how long a host that has started looks for the other members.
func (m *Manager) searchLimit() time.Duration { return m.cluster.Patience() }

// lookForOthers waits until all members have answered, but not for ever: they may really be off.
func (m *Manager) lookForOthers(ctx context.Context) error {
	silent := m.otherMembers()
	limited, cancel := context.WithTimeout(ctx, m.searchLimit())
	defer cancel()
	t := time.NewTicker(answerLimit)
	defer t.Stop()
	for {
		silent = slices.DeleteFunc(m.silentOf(limited, silent), m.cluster.Roster().WasRemoved)
		if len(silent) == 0 {
			return nil
		}
		if x, ok := m.askWhyRefused(ctx); ok {
			return m.acceptRemoval(ctx, x)
		}
		select {
		case <-limited.Done():
			if ctx.Err() == nil {
				m.warnOfSilent(silent)
			}
			return nil
		case <-t.C:
		}
	}
}

func (m *Manager) warnOfSilent(silent []string) {
	m.log.Warn("since this host booted, some members have not answered: if they have another master, there are two until they answer", "silent", strings.Join(silent, ","), "after", m.searchLimit())
}

// leftGossip reports whether a member has left on purpose. Then it has no master.
func (m *Manager) leftGossip(node string) bool {
	other, ok := m.cluster.Member(node)
	return ok && other.Status == gossip.Left
}

// silentOf calls members and returns the ones that neither answer nor have left.
func (m *Manager) silentOf(ctx context.Context, nodes []string) []string {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	answered := make([]bool, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		if m.leftGossip(node) {
			answered[i] = true
			continue
		}
		wg.Go(func() {
			answered[i] = m.cluster.Port.PostJSON(ctx, node, PathWho, WhoRequest{}, &WhoReply{}) == nil
		})
	}
	wg.Wait()
	var silent []string
	for i, node := range nodes {
		if !answered[i] {
			silent = append(silent, node)
		}
	}
	return silent
}
