package replica

import (
	"context"
	"errors"

	"relevo.dev/relevo/agent/replica/revlog"
)

// A standby sets its replica aside if the master lacks the replica's newest rows. So if a datastore has lost rows that
// were already sent (it was "rewound"), the Source serves no stream until the agent has decided whether the datastore
// or the replicas count.

var errRewound = errors.New("the master's datastore was replaced by an older one")

// Rewound reports whether streams are refused because the datastore was replaced by an older state, which lacks rows
// that standbys have already received.
func (s *Source) Rewound() bool { return s.rewound.Load() }

// AcceptRewind lets standbys follow the datastore as it is now, even if it lacks rows that they have already received;
// see Rewound.
func (s *Source) AcceptRewind() {
	s.highestSent.Store(0)
	s.rewound.Store(false)
}

// noteSent raises the highest revision that was sent to any standby. Several streams may call it at once.
func (s *Source) noteSent(revision int64) {
	for highest := s.highestSent.Load(); revision > highest && !s.highestSent.CompareAndSwap(highest, revision); {
		highest = s.highestSent.Load()
	}
}

// readMarksAndDetectRewind returns the datastore's newest revision and compaction mark. If both lie below a revision
// that was already sent to a standby, the datastore was replaced by an older state. It then sets s.rewound, which stops
// all streams, so that no standby discards its newer replica.
func (s *Source) readMarksAndDetectRewind(ctx context.Context, r Reader) (revlog.Marks, error) {
	sent := s.highestSent.Load() // read before the marks, because other streams may raise it meanwhile
	marks, err := r.Marks(ctx)
	if err == nil && max(marks.Head, marks.Compact) < sent {
		s.rewound.Store(true)
	}
	return marks, err
}
