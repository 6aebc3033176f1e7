package testcluster

import (
	"context"
	"slices"

	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/replica/lost"
	"relevo.dev/relevo/agent/replica/revlog"
)

// testHistory is what a host keeps of earlier data.
type testHistory struct {
	aside  []DataState
	Pinned bool
	forks  []revlog.Fork // of its own promotions
	sent   uint64        // the newest revision that its agent gave to a standby

	DamageCheck chan struct{} // the search for damage hangs until it is closed; nil = it does not
}

func (d *testData) OwnPosition(context.Context) (p revlog.Position, err error) {
	(*Host)(d).Set(func() { p.Notes.Forks = d.forks })
	return p, nil
}

func (s *testSource) Rewound() (yes bool) {
	s.h.Set(func() { yes = s.h.OwnData.Last() < s.h.sent })
	return yes
}

func (s *testSource) AcceptRewind() { s.h.Set(func() { s.h.sent = 0 }) }

// testKept compares the old databases of a host with the present one. Package lost tests that with real ones.
type testKept Host

func (k *testKept) FindOldDatastores(_ context.Context, term uint64, master bool) (f lost.Found, err error) {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	present := k.CopyData
	if master {
		present = k.OwnData
	}
	for _, old := range append(slices.Clip(k.aside), k.OwnData) {
		if i := slices.IndexFunc(old.Rows, func(rev uint64) bool { return !HasRow(present.Rows, rev) }); i > 0 {
			f.Kept = append(f.Kept, lost.Kept{Term: firstTermAfter(max(1, old.Term), term), Common: int64(old.Rows[i-1]), Head: int64(old.Last()), Rewound: old.Term == term,
				UnderWay: old.Answered != 0 && old.Answered <= old.Rows[i-1]})
		}
	}
	return f, nil
}

// firstTermAfter returns the term that followed old, up to the present one. A recovery skips terms.
func firstTermAfter(old, present uint64) uint64 {
	const recoveryJump = 1000
	return min(present, old+max(1, (present-min(old, present))/recoveryJump*recoveryJump))
}

// Count counts no row if the lost ones are all Leases.
func (k *testKept) Count(_ context.Context, _ lost.Found, database lost.Kept) (int, error) {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	for _, old := range append(slices.Clip(k.aside), k.OwnData) {
		if int64(old.Last()) == database.Head && old.Lasting != 0 && int64(old.Lasting) <= database.Common {
			return 0, nil
		}
	}
	return int(database.LostWrites()), nil
}

func (k *testKept) Pin(_ lost.Kept, on bool) error {
	(*Host)(k).Set(func() { k.Pinned = on })
	return nil
}

func (d *testData) FindDamage(context.Context, bool) (string, error) {
	var hangs chan struct{}
	(*Host)(d).Set(func() { hangs = d.DamageCheck })
	if hangs != nil {
		<-hangs
	}
	return "", nil
}

func (*testSource) RecentDamage() *replica.Damage { return nil }

func (*testSource) RepairErr() error { return nil }
