package synchronous

import (
	"context"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	// leaveLimit is how long an agent that is about to end waits for a change of the set of confirmers.
	leaveLimit = time.Second
	// catchUpPoll is the pause between two queries to the arbiter.
	catchUpPoll = 100 * time.Millisecond
)

// Leave prepares the end of this agent. A standby leaves the set of confirmers, so that no response waits for it.
//
// A master whose control plane keeps running cannot know when the next agent will come, and nothing is replicated
// until then. So it silences its API, keeps the set and the kernel rule, and returns when a standby has all that was
// acknowledged.
func (g *Guard) Leave(ctx context.Context) {
	if g.host == nil {
		return
	}
	if g.mastership.Mute(ctx) {
		if err := g.awaitSuccessor(ctx); err != nil {
			g.cluster.Log.Warn("the agent ends although a standby may lack the last writes", "err", err)
		}
		return
	}
	g.leaving.Store(true)
	g.ApplyConfig()
	ctx, cancel := context.WithTimeout(ctx, leaveLimit)
	defer cancel()
	g.waitUntil(ctx, func() bool {
		return !g.confirming && len(g.ruleActions) == 0 && (g.machine == nil || g.machine.IsOpen())
	})
}

// awaitSuccessor waits until the standby that would take over has every acknowledged write. It returns nil at once if
// writes are confirmed, or if no standby would take over. It gives up after [lease.DrainLimit], or when this host loses
// the lease, which the agent goes on renewing meanwhile.
func (g *Guard) awaitSuccessor(ctx context.Context) error {
	g.mu.Lock()
	confirmed := len(g.observed.confirmers) > 0
	g.mu.Unlock()
	if inSync, _ := g.cluster.Quorum.State().Synced(); confirmed || len(inSync) < 2 { // inSync includes the master
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lease.DrainLimit)
	defer cancel()
	head, _, err := g.host.Source.Revision(ctx)
	if err != nil {
		return fmt.Errorf("read the revision of the datastore: %w", err)
	}
	for {
		forecast, err := g.mastership.ForecastNow(ctx)
		if err == nil {
			verdict, _ := forecast.Verdict(forecast.To)
			noSuccessor := forecast.To == "" && !forecast.Young
			if noSuccessor || verdict.Revision >= uint64(head) {
				return nil
			}
			err = fmt.Errorf("the standby %s is at revision %d of %d", forecast.To, verdict.Revision, head)
		}
		if !g.cluster.Duty().Leased || !wait.For(ctx, catchUpPoll) {
			return err
		}
	}
}
