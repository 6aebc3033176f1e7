package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// PairState is this host's part in a bond of two hosts; see the rules P1 to P6 in package lease.
type PairState struct {
	Enabled bool            // a tiebreaker is configured
	Bond    lease.Bond      // 0 = none
	Leads   bool            // this host is the master in that bond
	Partner lease.Confirmer // the other host of the last bond, with its Run if it is the standby
	Covered lease.Time      // see [lease.PairMaster.Covered]; it counts only with Leads
	// LastBond is the last bond that this agent had with Partner, or from which it has taken over (V8).
	LastBond lease.Bond
}

// binds reports whether this host is a master that has a bond.
func (s PairState) binds() bool { return s.Leads && s.Bond != 0 }

// Pair holds the [PairState], and keeps a bound master from acting without its standby. Package pair writes it.
type Pair struct {
	// CallDue wakes package pair when the master should call its standby.
	CallDue chan struct{}

	mu      sync.Mutex
	state   PairState
	changes PendingChanges
	changed chan struct{} // closed at the next Update; nil = nobody waits
}

// PendingChanges counts the changes of the agreed state that concern a bond.
type PendingChanges struct {
	Waiting  int // for the end of the bond
	UnderWay int // in raft; no bond may begin meanwhile
}

// State returns the present state.
func (p *Pair) State() PairState {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state
}

// Update calls change, which must not block. No change of the agreed state begins meanwhile.
func (p *Pair) Update(change func(*PairState, PendingChanges)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change(&p.state, p.changes)
	if p.changed != nil {
		close(p.changed)
		p.changed = nil
	}
}

// Await waits until the state satisfies wanted, which is called with the lock held. It returns false if ctx ends first.
func (p *Pair) Await(ctx context.Context, wanted func(PairState) bool) bool {
	for {
		p.mu.Lock()
		if wanted(p.state) {
			p.mu.Unlock()
			return true
		}
		if p.changed == nil {
			p.changed = make(chan struct{})
		}
		changed := p.changed
		p.mu.Unlock()
		if !wait.On(ctx, changed) {
			return false
		}
	}
}

// Cover returns nil once the arbiter on this host may acknowledge a renewal that arrived at the given time (P1).
func (p *Pair) Cover(ctx context.Context, arrived lease.Time) error {
	if s := p.State(); s.Enabled || s.binds() {
		wait.Wake(p.CallDue)
	}
	if !p.Await(ctx, func(s PairState) bool { return !s.binds() || s.Covered >= arrived }) {
		return p.unanswered()
	}
	return nil
}

func (p *Pair) unanswered() error {
	return fmt.Errorf("%s does not answer, and may have taken over: `relevo status` tells what to do", p.State().Partner.Node)
}

// guard is [quorum.Config.Guard]. It ends the bond before any change that the standby must not miss (P2).
func (p *Pair) guard(ctx context.Context, c quorum.Command) (done func(), err error) {
	waits := false
	passed := p.Await(ctx, func(s PairState) bool {
		if !s.binds() || keepsBond(c, s.Partner) || offPairGuard { // off… is a test control
			p.changes.UnderWay++
			if c.Op == quorum.OpGrant { // under another master the leases of volumes change unseen
				p.state.LastBond = 0
			}
			return true
		}
		if !waits {
			waits = true
			p.changes.Waiting++
			wait.Wake(p.CallDue)
		}
		return false
	})
	if waits {
		p.locked(func() { p.changes.Waiting-- })
	}
	if !passed {
		return nil, p.unanswered()
	}
	return func() { p.locked(func() { p.changes.UnderWay-- }) }, nil
}

func (p *Pair) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// keepsBond reports whether a standby that misses c could still take over without harm. A new credential is among those,
// so that the owner can log in while the master waits for its standby.
func keepsBond(c quorum.Command, standby lease.Confirmer) bool {
	if c.Op == quorum.OpInSync {
		_, confirmers := quorum.State{InSync: c.Nodes}.Synced()
		return slices.Contains(confirmers.Keepers, standby)
	}
	return c.Op == quorum.OpNote || c.Op == quorum.OpAccess
}
