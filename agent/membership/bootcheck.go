package membership

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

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
		if err := look(ctx); err != nil || ctx.Err() != nil {
			return err
		}
	}
	m.cluster.BootChecked.Store(true)
	m.mastership.Post(ctx, lease.ArbiterKnown{}) // sends the requests that were held back
	return nil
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

// lookForOthers waits until all members have answered, at most as long as a lease: they may really be off.
func (m *Manager) lookForOthers(ctx context.Context) error {
	silent := m.otherMembers()
	limited, cancel := context.WithTimeout(ctx, m.cluster.Config.LeaseTTL)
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
	m.log.Warn("since this host booted, some members have not answered: if they have another master, there are two until they answer", "silent", strings.Join(silent, ","), "after", m.cluster.Config.LeaseTTL)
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
