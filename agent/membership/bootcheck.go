package membership

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/gossip"
	"relevo.dev/relevo/agent/lease"
)

// checkAfterBoot keeps a candidate that has just booted from asking for the lease before it has looked
// for the other members. They may have removed it while it was off, and have another master now: if
// this host was the only voter, it would be a second master at once. A member that refuses this host
// tells why.
//
// The card of a host that votes alone may also be an image from before the others got their votes. No arbiter
// would refuse it the lease. So it asks all members that it has found what they have agreed on.
func (m *Manager) checkAfterBoot(ctx context.Context) error {
	if m.host != nil && !m.foundRunning() && m.cluster.Term.Load() != 0 {
		err := m.lookForOthers(ctx)
		if err == nil && m.votesAlone() {
			err = m.tellPromise(ctx, true)
		}
		if err != nil || ctx.Err() != nil {
			return err
		}
	}
	m.bootChecked.Store(true)
	m.post(ctx, lease.ArbiterKnown{}) // sends the requests that were held back
	return nil
}

// lookForOthers waits until all members have answered, at most as long as a lease: they may really be off. A
// host that votes alone and knows no other member waits all that time, in which gossip may find one, or one
// may call.
func (m *Manager) lookForOthers(ctx context.Context) error {
	var silent []string
	for _, e := range m.cluster.Roster().Members {
		if e.Node != m.node {
			silent = append(silent, e.Node)
		}
	}
	limited, cancel := context.WithTimeout(ctx, m.cluster.Config.LeaseTTL)
	defer cancel()
	if len(silent) == 0 && m.isAlone() {
		<-limited.Done()
		return nil
	}
	t := time.NewTicker(answerLimit)
	defer t.Stop()
	for {
		silent = slices.DeleteFunc(m.silentOf(limited, silent), m.cluster.Roster().WasRemoved)
		if len(silent) == 0 {
			return nil
		}
		if _, refused := m.cluster.Port.Refusing(); refused {
			if x, ok := m.askWhyRefused(ctx); ok {
				return m.acceptRemoval(ctx, x)
			}
		}
		select {
		case <-limited.Done():
			if ctx.Err() == nil {
				m.log.Warn("since this host booted, some members have not answered: if they have another master, there are two until they answer", "silent", strings.Join(silent, ","), "after", m.cluster.Config.LeaseTTL)
			}
			return nil
		case <-t.C:
		}
	}
}

// MayRequestLease reports whether this host may ask for the lease; see checkAfterBoot.
func (m *Manager) MayRequestLease() bool { return m.bootChecked.Load() }

// silentOf calls members and returns the ones that neither answer nor have left.
func (m *Manager) silentOf(ctx context.Context, nodes []string) []string {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	answered := make([]bool, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		if other, ok := m.cluster.Member(node); ok && other.Status == gossip.Left {
			answered[i] = true // it left on purpose, so it has no master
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
