package replica

import (
	"context"
	"errors"

	"relevo.dev/relevo/agent/replica/revlog"
)

// A standby sets its replica aside when the master lacks its newest rows. So a Source whose datastore has lost rows
// that it once sent serves no stream until the agent has decided which of the two counts.

var errRewound = errors.New("the master's datastore was replaced by an older one")

// Rewound reports whether streams are refused because the datastore has gone back in time.
func (s *Source) Rewound() bool { return s.rewound.Load() }

// AcceptRewind lets standbys follow the datastore as it is now.
func (s *Source) AcceptRewind() {
	s.sent.Store(0)
	s.rewound.Store(false)
}

// noteSent notes that a standby has all rows up to a revision.
func (s *Source) noteSent(revision int64) {
	for was := s.sent.Load(); revision > was && !s.sent.CompareAndSwap(was, revision); {
		was = s.sent.Load()
	}
}

// checkedMarks reads the marks, and notes whether the datastore has gone back in time.
func (s *Source) checkedMarks(ctx context.Context, r Reader) (revlog.Marks, error) {
	sent := s.sent.Load() // first, since other streams go on
	m, err := r.Marks(ctx)
	if err == nil && max(m.Head, m.Compact) < sent {
		s.rewound.Store(true)
	}
	return m, err
}
