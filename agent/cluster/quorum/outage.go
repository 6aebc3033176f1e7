package quorum

import "time"

// ArbiterRegainedAt returns when this node last found an arbiter after it had known none for much longer than an election takes.
// The zero time means that there was no such outage.
func (q *Quorum) ArbiterRegainedAt() time.Time {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.regainedAt
}

// noteArbiter records a change of the arbiter for [Quorum.ArbiterRegainedAt]. arbiter is "" if none is known.
func (q *Quorum) noteArbiter(arbiter string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if arbiter == "" {
		q.lostAt = time.Now()
		return
	}
	if !q.lostAt.IsZero() && time.Since(q.lostAt) >= q.times.outage {
		q.regainedAt = time.Now()
	}
	q.lostAt = time.Time{}
}
