package lost

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sort"

	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/revlog"
)

var (
	// ErrNoReference means that this host has no datastore of the present master.
	ErrNoReference = errors.New("there is no datastore of the present master on this host to compare with")
	// ErrUnrelated means that the old database and the present one have no common history.
	ErrUnrelated = errors.New("it has no history in common with the present datastore")
	// ErrDamaged means that the old database cannot be read, or only in part.
	ErrDamaged = errors.New("the datastore that was kept is damaged")
)

// Places are the paths of the databases on this host, "" where there is none.
type Places struct {
	Datastore string // of the control plane
	Copy      string // the standby's copy of the master's datastore
	Store     Store  // nil: Kine
}

// Kept describes an old database: one that was set aside, or the datastore of a former master.
type Kept struct {
	Path string `json:"kept"`
	// Term is the first term that began without the newest writes in this database; 0 if the
	// present history has them all.
	Term   uint64 `json:"term"`
	Common int64  `json:"last_common_revision"`
	Head   int64  `json:"newest_revision"`
	Err    error  `json:"-"` // why it cannot be compared
	// Rewound means that the writes were lost because a master continued on an older state of its datastore during a
	// term, and not because of a promotion.
	Rewound bool `json:"rewound,omitempty"`
	// UnderWay means that the database is a replica, and that the master had acknowledged none of the lasting writes after
	// Common when it sent the last rows.
	UnderWay bool `json:"-"`
}

// HasLostWrites reports whether the database has writes that the present master never saw.
func (k *Kept) HasLostWrites() bool { return k.Err == nil && k.Term != 0 && k.Head > k.Common }

// LostWrites returns the number of writes that only this old database has: its revisions after the last shared one. At
// a promotion or after a power cut the revisions jump ahead without writes, always by a multiple of kine.Gap/10. Taking
// the remainder leaves these jumps out.
func (k *Kept) LostWrites() int64 { return (k.Head - k.Common) % (kine.Gap / 10) }

// Found lists the databases on this host.
type Found struct {
	PresentPath string   // path of the database of the present history
	Terms       []uint64 // terms of the promotions that it went through, oldest first
	Kept        []Kept   // oldest first
	store       Store
	term        uint64 // of the master that the present database followed last
}

// Find looks at the databases on this host. It picks the one with the present history, which is the one that went
// through the newest promotion, and stores its path in Found.PresentPath. It lists all others in Found.Kept, each with the
// revision at which it diverged, or with the reason why it cannot be compared.
func Find(ctx context.Context, p Places) (Found, error) {
	if p.Store == nil {
		p.Store = Kine{}
	}
	found := Found{store: p.Store}
	var old []string
	for _, path := range []string{p.Datastore, p.Copy} {
		if path == "" {
			continue
		}
		setAside, err := listSetAside(path)
		if err != nil {
			return found, fmt.Errorf("look for datastores that were kept beside %s: %w", path, err)
		}
		old = append(old, setAside...)
	}
	present, unused, err := findPresent(ctx, p)
	if err != nil {
		return found, err
	}
	found.PresentPath = present.path
	found.term = present.pos.Notes.Term
	for _, fork := range present.pos.Notes.Forks {
		if !slices.Contains(found.Terms, fork.Term) { // revisions also jump after power cuts, within a term
			found.Terms = append(found.Terms, fork.Term)
		}
	}
	for _, path := range append(old, unused...) {
		found.Kept = append(found.Kept, describeOld(ctx, p.Store, path, present))
	}
	sort.SliceStable(found.Kept, func(i, j int) bool { return found.Kept[i].Term < found.Kept[j].Term })
	return found, nil
}

// database is the path of a database together with its position and notes.
type database struct {
	path string
	pos  revlog.Position
}

// lastJump returns the revision to which the database's revisions last jumped ahead, as they do at each promotion, or
// 0. It orders histories better than the term does: revisions keep growing when a new cluster adopts the database, and
// terms start again.
func (d database) lastJump() int64 {
	if n := len(d.pos.Notes.Forks); n > 0 {
		return d.pos.Notes.Forks[n-1].Gap
	}
	return 0
}

// findPresent decides which of this host's datastore and replica has the present master's history: the one whose
// revisions jumped last, as at a promotion, or else the longer one. If the other one exists, its path is returned in
// old. The error is ErrNoReference if neither can serve for a comparison.
func findPresent(ctx context.Context, p Places) (present database, old []string, err error) {
	var readable []database
	var datastoreDamage error // of the control plane's own datastore
	for _, path := range []string{p.Datastore, p.Copy} {
		if path == "" {
			continue
		}
		pos, readErr := readPosition(ctx, p.Store, path)
		switch {
		case errors.Is(readErr, os.ErrNotExist), p.Store.IsEmpty(readErr):
		case path == p.Datastore && p.Store.IsDamaged(readErr):
			datastoreDamage = readErr
		case readErr != nil:
			// This may be the database of the present history, without which nothing can be compared.
			return present, nil, fmt.Errorf("%w: %w", ErrNoReference, readErr)
		default:
			readable = append(readable, database{path, pos})
		}
	}
	if datastoreDamage != nil {
		// A damaged datastore is acceptable only on a standby with a complete replica. There the datastore is an old
		// one, and the replica has the present history.
		if len(readable) == 0 || readable[0].pos.Notes.Cluster == "" || !readable[0].pos.Notes.Complete {
			return present, nil, fmt.Errorf("%w: %w", ErrNoReference, datastoreDamage)
		}
		old = append(old, p.Datastore)
	}
	if len(readable) == 0 {
		return present, nil, fmt.Errorf("%w: neither %s nor %s is there", ErrNoReference, p.Datastore, p.Copy)
	}
	present = slices.MaxFunc(readable, func(a, b database) int {
		return cmp.Or(cmp.Compare(a.lastJump(), b.lastJump()), cmp.Compare(a.pos.Head, b.pos.Head))
	})
	if replica := readable[len(readable)-1]; ofDifferentClusters(present.pos.Notes, replica.pos.Notes) {
		present = replica // the replica always belongs to the present cluster
	}
	if notes := present.pos.Notes; notes.Cluster != "" && !notes.Complete {
		return present, nil, fmt.Errorf("%w: the first replica, %s, is not complete yet; wait until `relevo status` calls this host a ready standby", ErrNoReference, present.path)
	}
	for _, d := range readable {
		if d.path != present.path {
			old = append(old, d.path)
		}
	}
	return present, old, nil
}

// describeOld finds out at which revision the old database at path diverged from the present one. It uses the result
// that [Places.Pin] has stored, if there is one. Otherwise it compares the promotions that both databases have noted,
// and then checks that result against their rows. An error is returned in Kept.Err.
func describeOld(ctx context.Context, store Store, path string, present database) Kept {
	old := Kept{Path: path}
	pos, err := readPosition(ctx, store, path)
	if err != nil {
		old.Err = markDamaged(store, err)
		return old
	}
	if known, ok := readPin(path, pos.Head); ok {
		return known
	}
	old.Head = pos.Head
	if old.Term, old.Common, old.Err = findDivergence(pos.Notes, present.pos.Notes); old.Err != nil {
		return old
	}
	old.Err = correctForRewind(ctx, store, &old, database{path, pos}, present)
	answered := pos.Notes.ProgressAt(pos.Head).Answered
	old.UnderWay = answered != 0 && answered <= old.Common
	return old
}

// findDivergence finds out where two databases diverged, from the jumps of the revisions that each has noted at its
// promotions and power cuts (Notes.Forks). It returns the first term of the present history that lacks writes of the
// old database, and the last revision that both have. The term is 0 if the present history has everything.
func findDivergence(old, present revlog.Notes) (term uint64, common int64, err error) {
	// Each index is that of the first jump after the last one that both databases share; 0 = they share none.
	var presentNext, oldNext int
	for i, fork := range present.Forks {
		if j := slices.Index(old.Forks, fork); j >= 0 {
			presentNext = i + 1
			oldNext = j + 1
		}
	}
	shareNoJump := presentNext == 0
	oldHasOwnJump := oldNext < len(old.Forks) // one that the present history lacks
	switch {
	case shareNoJump && ofDifferentClusters(old, present): // a shared jump would show that the present cluster adopted the database
		return 0, 0, fmt.Errorf("%w: it is of cluster %q", ErrUnrelated, old.Cluster)
	case shareNoJump && max(len(present.Forks), len(old.Forks)) == revlog.MaxForks:
		return 0, 0, fmt.Errorf("%w: there were more promotions since than the %d that are remembered", ErrUnrelated, revlog.MaxForks)
	case presentNext < len(present.Forks): // the usual case: a promotion that the old database has missed
		term = present.Forks[presentNext].Term
		common = present.Forks[presentNext].From
		if oldHasOwnJump {
			common = min(common, old.Forks[oldNext].From)
		}
	case oldHasOwnJump && present.Term >= old.Forks[oldNext].Term: // the master of that term went back to before its jump
		term = old.Forks[oldNext].Term
		common = old.Forks[oldNext].From
	case oldHasOwnJump:
		return 0, 0, fmt.Errorf("%w: it went through the promotion of term %d, the newest datastore here did not; wait until this host follows the present master", ErrNoReference, old.Forks[oldNext].Term)
	}
	return term, common, nil
}

// ofDifferentClusters reports whether both notes name a cluster, and not the same one.
func ofDifferentClusters(a, b revlog.Notes) bool {
	return a.Cluster != "" && b.Cluster != "" && a.Cluster != b.Cluster
}

func readPosition(ctx context.Context, s Store, path string) (pos revlog.Position, err error) {
	err = withReader(ctx, s, path, func(r Reader) error {
		pos, err = r.Position(ctx)
		return err
	})
	return pos, err
}
