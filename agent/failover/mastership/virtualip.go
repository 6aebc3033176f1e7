package mastership

import (
	"context"
	"fmt"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// PathAddressYielded is the path of the call with which a candidate reports that it has given up the virtual IP, which
// it had without the lease.
const PathAddressYielded = "/v1/address/yielded"

// maintainAddress keeps the neighbours' ARP tables pointing at this master. It corrects them if another device
// answers for the virtual IP, and announces the address again when that is due.
func (s *Supervisor) maintainAddress(ctx context.Context, schedule *announceSchedule) {
	if s.host.Address == nil {
		return
	}
	if _, err := s.host.Address.Defend(ctx); err != nil && ctx.Err() == nil {
		s.log.Warn("virtual IP not defended", "err", err)
	}
	alive := 0
	candidates := 0
	for _, m := range s.cluster.Pool.Members() {
		if m.Status == gossip.Alive {
			alive++
			if m.Tags[cluster.TagCandidate] != "" {
				candidates++
			}
		}
	}
	if schedule.candidates != 0 && candidates != schedule.candidates { // one that was cut off may have borrowed the address
		s.host.Address.CorrectNeighbours()
	}
	schedule.candidates = candidates
	if !schedule.takeDue(s.cluster.Clock(), alive) {
		return
	}
	if err := s.host.Address.Announce(ctx); err != nil && ctx.Err() == nil {
		s.log.Warn("virtual IP not announced again", "err", err)
	}
}

// reportYields tells the other candidates each time that this host has given up the virtual IP, until ctx ends. A
// neighbour that ignores announcements may still send to this host. Only the holder may correct it, and a master whose
// link was away for a moment does not know that its address was borrowed.
func (s *Supervisor) reportYields(ctx context.Context, yielded <-chan struct{}) {
	for wait.On(ctx, yielded) {
		var calls sync.WaitGroup
		for _, m := range s.cluster.Pool.Members() {
			if m.Tags[cluster.TagCandidate] != "" && m.Node != s.node {
				// A host that is out of reach corrects the neighbours when it regains the lease, or sees this one again.
				calls.Go(func() { _ = s.cluster.Ask(ctx, m.Node, PathAddressYielded, cluster.Empty{}, nil) })
			}
		}
		calls.Wait()
	}
}

// handleAddressYielded corrects the neighbours, if this host has the virtual IP.
func (s *Supervisor) handleAddressYielded(_ context.Context, from string, _ cluster.Empty) (cluster.Empty, error) {
	if !s.cluster.InRaft(from) {
		return cluster.Empty{}, fmt.Errorf("%s neither votes nor is a candidate, as far as %s knows", from, s.node)
	}
	if s.host != nil && s.host.Address != nil {
		s.host.Address.CorrectNeighbours()
	}
	return cluster.Empty{}, nil
}

// addressUnreachableReason returns why the LAN does not reach the virtual IP on this host; "" = it does.
func (s *Supervisor) addressUnreachableReason() string {
	if a := s.host.Address; a != nil {
		for _, t := range a.Troubles() {
			if t.Unreachable {
				return t.What
			}
		}
	}
	return ""
}

// announceSchedule decides when a master announces the virtual IP again. A neighbour that was cut off while the
// address moved has missed the announcement. Linux trusts its stale ARP entry for up to 45 s (base_reachable_time
// is 30 s, ± 50 %), and that neighbour has no API meanwhile.
type announceSchedule struct {
	alive int        // the number of live members at the last call of takeDue
	next  lease.Time // 0 = at once

	candidates int // the number of live candidates at the last call of maintainAddress; 0 = there was none
}

// announceInterval limits how long a stale ARP entry lasts on a neighbour that is no member, or whose absence gossip
// did not notice. An announcement costs six broadcasts of 42 bytes.
const announceInterval = 30 * time.Second

// takeDue reports whether to announce now, and if so schedules the next announcement. One is due at each interval, and
// when the number of live members has changed: a member that is cut off from this host may have borrowed the address.
func (r *announceSchedule) takeDue(now lease.Time, alive int) bool {
	changed := alive != r.alive
	r.alive = alive
	if !changed && now < r.next {
		return false
	}
	r.next = now + announceInterval
	return true
}
