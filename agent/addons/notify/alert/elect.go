package alert

// Member is a host as gossip last described it.
type Member struct {
	Node      string
	Lost      bool
	Unheard   bool // since the observing agent started
	Eligible  bool // it takes part in notifications, and may have the targets
	Candidate bool
	Starting  bool // its agent has run for less than [StartupTime]
	Stopping  bool // its agent was stopped on purpose
	Reboots   bool // as a step of a job
	Sends     bool
	Connected bool // it sends, and [Watcher.Connected] holds
}

// Elect returns the sender; "" = there is none. It needs no quorum, so each side of a partition has one.
//
// A sender keeps its role, also against a host that was cut off and took the role meanwhile. Otherwise a flapping host
// would restart all timers each time it returns. Candidates are preferred for their faster processors.
func Elect(members []Member) string {
	best, bestRank := "", -1
	for _, m := range members {
		if !m.Eligible || m.Lost || m.Stopping {
			continue
		}
		rank := 0
		for _, preferred := range []bool{m.Sends, m.Connected, !m.Starting, m.Candidate} {
			rank *= 2
			if preferred {
				rank++
			}
		}
		if rank > bestRank || rank == bestRank && m.Node < best {
			best, bestRank = m.Node, rank
		}
	}
	return best
}
