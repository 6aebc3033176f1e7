package mastership

import (
	"sync"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// lateness remembers how late this master's renewals were acknowledged: the worst of each hour, for
// a day. That tells which lease the network carries. The wait for another arbiter does not count:
// it is a part of the lease, however long that is.
type lateness struct {
	mu    sync.Mutex
	term  uint64
	raft  uint64            // the raft term of the arbiter that acknowledged last
	sent  lease.Time        // when the last acknowledged renewal of that term was sent
	since lease.Time        // when the term's first one was acknowledged
	hour  int64             // the newest one in worst
	worst [24]time.Duration // by hour modulo 24
}

// note takes an acknowledgement that has just arrived, from the arbiter of a raft term. pause is the
// time between two renewals.
func (l *lateness) note(now lease.Time, a lease.Acked, raft uint64, pause time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if a.Term != l.term {
		l.term, l.raft, l.sent, l.since = a.Term, raft, a.SentAt, now
		l.worst, l.hour = [24]time.Duration{}, int64(now/time.Hour)
		return
	}
	l.turn(now)
	if raft == l.raft {
		l.worst[l.hour%24] = max(l.worst[l.hour%24], now-l.sent-pause)
	}
	l.raft, l.sent = raft, max(l.sent, a.SentAt)
}

// turn forgets what is older than a day.
func (l *lateness) turn(now lease.Time) {
	for h := int64(now / time.Hour); l.hour < h; {
		l.hour = max(l.hour+1, h-23)
		l.worst[l.hour%24] = 0
	}
}

// get returns the worst of the last day, and for how long renewals were observed: up to a day.
func (l *lateness) get(now lease.Time) (worst, over time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term == 0 {
		return 0, 0
	}
	l.turn(now)
	for _, w := range l.worst {
		worst = max(worst, w)
	}
	return worst, min(now-l.since, 24*time.Hour)
}

// Lateness returns how late the renewals of this master were acknowledged at worst in the last day,
// and for how long they were observed. 0, 0 = this host is not the master.
func (s *Supervisor) Lateness() (worst, over time.Duration) {
	if s.cluster.Phase() != lease.Master {
		return 0, 0
	}
	return s.controller.late.get(s.cluster.Clock())
}
