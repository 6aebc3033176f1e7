package mastership

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
)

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
	for _, m := range s.cluster.Pool.Members() {
		if m.Status == gossip.Alive {
			alive++
		}
	}
	if !schedule.takeDue(s.cluster.Clock(), alive) {
		return
	}
	if err := s.host.Address.Announce(ctx); err != nil && ctx.Err() == nil {
		s.log.Warn("virtual IP not announced again", "err", err)
	}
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
