package readiness

import (
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// History identifies the master's data that this host has. It changes whenever data may have been set aside.
type History struct {
	Term   uint64 // 0 = this host neither serves nor has caught up with a master
	Master bool
	run    uint64 // of the replica
}

// History returns the history that this host had at its last report. The channel delivers after a change, to one reader.
func (c *Checker) History() (History, <-chan struct{}) {
	h, _ := c.history.Load().(History)
	return h, c.historyChanged
}

// updateHistory derives this host's History from its situation, and wakes the reader if that has changed.
func (c *Checker) updateHistory(s *situation) {
	var h History
	switch {
	case s.served != c.cluster.Term.Load(): // the newest term is not served yet, so there is no history
	case s.phase == lease.Master:
		h = History{Term: s.served, Master: true}
	case s.phase == lease.Standby && s.replica.Confirmed > 0 && s.replica.Term == s.served:
		h = History{Term: s.served, run: s.replica.Run}
	}
	if was, _ := c.History(); was != h {
		c.history.Store(h)
		wait.Wake(c.historyChanged)
	}
}
