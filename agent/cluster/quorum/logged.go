package quorum

// Replayed reports whether [Quorum.State] includes the log with which this node started. Raft applies that only once an
// arbiter has confirmed it, and State is that of the last snapshot until then.
func (q *Quorum) Replayed() bool { return q.fsm.applied.Load() >= q.lastCommandAtStart || q.IsLeader() }

// LoggedState returns the state after all entries that this node has stored, committed or not. It reads the disk.
func (q *Quorum) LoggedState() (State, error) {
	state, _, err := q.store.latestState(q.cfg.Cluster)
	return state, err
}
