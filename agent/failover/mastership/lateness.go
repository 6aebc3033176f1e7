package mastership

import (
	"sync"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// lateness remembers how late this master's renewals were acknowledged: the worst of each hour, for
// a day. That shows how short a lease the network can sustain. A delay across a change of the arbiter does not
// count: raft's timeouts scale with the lease, so that delay says nothing about the network.
type lateness struct {
	mu         sync.Mutex
	term       uint64
	raftTerm   uint64                     // the raft term of the arbiter that acknowledged last
	lastSentAt lease.Time                 // when the last acknowledged renewal of that term was sent
	firstAckAt lease.Time                 // when the term's first one was acknowledged
	hour       int64                      // the newest hour in worst
	worst      [hoursPerDay]time.Duration // by hour modulo hoursPerDay
}

const hoursPerDay = 24

// record measures an acknowledgement that has just arrived from the arbiter of raftTerm. It is late by the time since
// the previous acknowledged renewal was sent, less the renewal interval. A new term starts the measurement anew.
func (l *lateness) record(now lease.Time, ack lease.Acked, raftTerm uint64, interval time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if ack.Term != l.term {
		l.term = ack.Term
		l.raftTerm = raftTerm
		l.lastSentAt = ack.SentAt
		l.firstAckAt = now
		l.worst = [hoursPerDay]time.Duration{}
		l.hour = int64(now / time.Hour)
		return
	}
	l.expireOldHours(now)
	if raftTerm == l.raftTerm {
		slot := l.hour % hoursPerDay
		l.worst[slot] = max(l.worst[slot], now-l.lastSentAt-interval)
	}
	l.raftTerm = raftTerm
	l.lastSentAt = max(l.lastSentAt, ack.SentAt)
}

// expireOldHours advances to the current hour, and clears the slots of hours that are more than a day old.
func (l *lateness) expireOldHours(now lease.Time) {
	current := int64(now / time.Hour)
	for l.hour < current {
		l.hour = max(l.hour+1, current-hoursPerDay+1)
		l.worst[l.hour%hoursPerDay] = 0
	}
}

// worstOfLastDay returns the greatest lateness of the last day, and for how long renewals were observed: up to a day.
func (l *lateness) worstOfLastDay(now lease.Time) (worst, over time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term == 0 {
		return 0, 0
	}
	l.expireOldHours(now)
	for _, w := range l.worst {
		worst = max(worst, w)
	}
	return worst, min(now-l.firstAckAt, 24*time.Hour)
}

// Lateness returns how late the renewals of this master were acknowledged at worst in the last day,
// and for how long they were observed. 0, 0 = this host is not the master.
func (s *Supervisor) Lateness() (worst, over time.Duration) {
	if s.cluster.Phase() != lease.Master {
		return 0, 0
	}
	return s.controller.lateness.worstOfLastDay(s.cluster.Clock())
}
