package agent

import (
	"context"
	"slices"

	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/replica/lost"
	"relevo.dev/relevo/agent/replica/revlog"
)

// testHistory is what a host keeps of earlier data.
type testHistory struct {
	aside  []dataState
	pinned bool
	forks  []revlog.Fork // of its own promotions
	sent   uint64        // the newest revision that its agent gave to a standby

	damageCheck chan struct{} // the search for damage hangs until it is closed; nil = it does not
}

func (d *testData) OwnPosition(context.Context) (p revlog.Position, err error) {
	(*testHost)(d).set(func() { p.Notes.Forks = d.forks })
	return p, nil
}

func (s *testSource) Rewound() (yes bool) {
	s.h.set(func() { yes = s.h.own.last() < s.h.sent })
	return yes
}

func (s *testSource) AcceptRewind() { s.h.set(func() { s.h.sent = 0 }) }

// testKept compares the old databases of a host with the present one. Package lost tests that with real ones.
type testKept testHost

func (k *testKept) FindIn(_ context.Context, term uint64, master bool) (f lost.Found, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	present := k.copy
	if master {
		present = k.own
	}
	for _, old := range append(slices.Clip(k.aside), k.own) {
		if i := slices.IndexFunc(old.Rows, func(rev uint64) bool { return !hasRow(present.Rows, rev) }); i > 0 {
			f.Kept = append(f.Kept, lost.Kept{Term: min(term, max(1, old.Term)+1), Common: int64(old.Rows[i-1]), Head: int64(old.last()), Rewound: old.Term == term})
		}
	}
	return f, nil
}

func (*testKept) Count(_ context.Context, _ lost.Found, k lost.Kept) (int, error) {
	return int(k.Changes()), nil
}

func (k *testKept) Pin(_ lost.Kept, on bool) error {
	(*testHost)(k).set(func() { k.pinned = on })
	return nil
}

func (d *testData) FindDamage(context.Context, bool) (string, error) {
	var hangs chan struct{}
	(*testHost)(d).set(func() { hangs = d.damageCheck })
	if hangs != nil {
		<-hangs
	}
	return "", nil
}

func (*testSource) MetDamage() *replica.Damage { return nil }
