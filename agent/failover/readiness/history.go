package readiness

import (
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// History identifies which master's data this host has, much like the name of a branch. It changes whenever data may
// have been set aside, so package losses scans for lost writes then.
type History struct {
	Term       uint64 // 0 = this host neither serves nor has caught up with a master
	Master     bool   // this host serves Term itself
	replicaRun uint64 // changes when the replica may have lost rows that it has confirmed
}

// History returns the history that this host had at its last report. The channel delivers after a change, to one reader.
func (c *Checker) History() (History, <-chan struct{}) {
	h, _ := c.history.Load().(History)
	return h, c.historyChanged
}

// updateHistory derives this host's History from its situation, and wakes the reader if that has changed.
func (c *Checker) updateHistory(s *situation) {
	servedTerm := s.served
	caughtUp := s.replica.Confirmed > 0 && s.replica.Term == servedTerm
	var h History
	switch {
	case servedTerm != c.cluster.Term.Load(): // the newest term has no serving master yet, so its data is unknown
	case s.phase == lease.Master:
		h = History{Term: servedTerm, Master: true}
	case s.phase == lease.Standby && caughtUp:
		h = History{Term: servedTerm, replicaRun: s.replica.Run}
	}
	if was, _ := c.History(); was != h {
		c.history.Store(h)
		wait.Wake(c.historyChanged)
	}
}
