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

// Kept describes an old database.
type Kept struct {
	Path string `json:"kept"`
	// Term is the first term that began without the newest writes in this database; 0 if the
	// present history has them all.
	Term   uint64 `json:"term"`
	Common int64  `json:"last_common_revision"`
	Head   int64  `json:"newest_revision"`
	Err    error  `json:"-"` // why it cannot be compared
	// Rewound means that a master went back in time during a term, and not by its promotion.
	Rewound bool `json:"rewound,omitempty"`
}

// Lost reports whether the database has writes that the present master never saw.
func (k *Kept) Lost() bool { return k.Err == nil && k.Term != 0 && k.Head > k.Common }

// Changes counts the writes that were lost. Revisions that a master skipped are no writes: a tenth of a gap
// after a power cut, else whole gaps.
func (k *Kept) Changes() int64 { return (k.Head - k.Common) % (kine.Gap / 10) }

// Found lists the databases on this host.
type Found struct {
	Against string   // the database of the present history
	Terms   []uint64 // terms of the promotions that it went through, oldest first
	Kept    []Kept   // oldest first
	store   Store
	term    uint64 // of the master that Against followed last
}

// Find looks for old databases, and for that of the present history, which is the one that went
// through the newest promotion. A database that cannot be compared is in the list, with the
// reason.
func Find(ctx context.Context, p Places) (Found, error) {
	if p.Store == nil {
		p.Store = Kine{}
	}
	f := Found{store: p.Store}
	var old []string
	for _, path := range []string{p.Datastore, p.Copy} {
		if path == "" {
			continue
		}
		list, err := asides(path)
		if err != nil {
			return f, fmt.Errorf("look for datastores that were kept beside %s: %w", path, err)
		}
		old = append(old, list...)
	}
	ref, rest, err := reference(ctx, p)
	if err != nil {
		return f, err
	}
	f.Against, f.term = ref.path, ref.pos.Notes.Term
	for _, fork := range ref.pos.Notes.Forks {
		if !slices.Contains(f.Terms, fork.Term) { // revisions also jump after power cuts, within a term
			f.Terms = append(f.Terms, fork.Term)
		}
	}
	for _, path := range append(old, rest...) {
		f.Kept = append(f.Kept, compare(ctx, p.Store, path, ref))
	}
	sort.SliceStable(f.Kept, func(i, j int) bool { return f.Kept[i].Term < f.Kept[j].Term })
	return f, nil
}

// database is a database with what it says of its history.
type database struct {
	path string
	pos  revlog.Position
}

// newest returns the revision to which the database jumped last. Unlike terms, revisions also grow from one cluster
// to the next one that adopts the database.
func (d database) newest() int64 {
	if n := len(d.pos.Notes.Forks); n > 0 {
		return d.pos.Notes.Forks[n-1].Gap
	}
	return 0
}

// reference returns the database of the present history, and the paths of the others.
func reference(ctx context.Context, p Places) (ref database, rest []string, err error) {
	var here []database
	var bad error // of the control plane's own datastore
	for _, path := range []string{p.Datastore, p.Copy} {
		if path == "" {
			continue
		}
		pos, perr := position(ctx, p.Store, path)
		switch {
		case errors.Is(perr, os.ErrNotExist), p.Store.IsEmpty(perr):
		case path == p.Datastore && p.Store.IsDamaged(perr):
			bad = perr
		case perr != nil:
			// This may be the newest one. Without it nothing can be compared.
			return ref, nil, fmt.Errorf("%w: %w", ErrNoReference, perr)
		default:
			here = append(here, database{path, pos})
		}
	}
	if bad != nil {
		// On a standby, the control plane's own datastore is an old one, and the copy the present one.
		if len(here) == 0 || here[0].pos.Notes.Cluster == "" || !here[0].pos.Notes.Complete {
			return ref, nil, fmt.Errorf("%w: %w", ErrNoReference, bad)
		}
		rest = append(rest, p.Datastore)
	}
	if len(here) == 0 {
		return ref, nil, fmt.Errorf("%w: neither %s nor %s is there", ErrNoReference, p.Datastore, p.Copy)
	}
	ref = slices.MaxFunc(here, func(a, b database) int {
		return cmp.Or(cmp.Compare(a.newest(), b.newest()), cmp.Compare(a.pos.Head, b.pos.Head))
	})
	if replica := here[len(here)-1]; otherCluster(ref.pos.Notes, replica.pos.Notes) {
		ref = replica // it is always of the present cluster
	}
	if n := ref.pos.Notes; n.Cluster != "" && !n.Complete {
		return ref, nil, fmt.Errorf("%w: the first replica, %s, is not complete yet; wait until `relevo status` calls this host a ready standby", ErrNoReference, ref.path)
	}
	for _, d := range here {
		if d.path != ref.path {
			rest = append(rest, d.path)
		}
	}
	return ref, rest, nil
}

// compare finds out where an old database left the common history.
func compare(ctx context.Context, s Store, path string, ref database) Kept {
	k := Kept{Path: path}
	pos, err := position(ctx, s, path)
	if err != nil {
		k.Err = markDamaged(s, err)
		return k
	}
	if known, ok := pinned(path, pos.Head); ok {
		return known
	}
	k.Head = pos.Head
	if k.Term, k.Common, k.Err = diverged(pos.Notes, ref.pos.Notes); k.Err != nil {
		return k
	}
	k.Err = findRewind(ctx, s, &k, database{path, pos}, ref)
	return k
}

// diverged returns the first term of the present history that lacks writes of the old database,
// and the last revision that both have. The term is 0 if the present history has everything.
func diverged(old, present revlog.Notes) (term uint64, common int64, err error) {
	next, own := 0, 0 // index of the first promotion that is not common, in either list
	for i, f := range present.Forks {
		if j := slices.Index(old.Forks, f); j >= 0 {
			next, own = i+1, j+1
		}
	}
	switch {
	case next == 0 && otherCluster(old, present): // with a common jump, the present cluster has adopted it
		return 0, 0, fmt.Errorf("%w: it is of cluster %q", ErrUnrelated, old.Cluster)
	case next == 0 && max(len(present.Forks), len(old.Forks)) == revlog.MaxForks:
		return 0, 0, fmt.Errorf("%w: there were more promotions since than the %d that are remembered", ErrUnrelated, revlog.MaxForks)
	case next < len(present.Forks):
		term, common = present.Forks[next].Term, present.Forks[next].From
		if own < len(old.Forks) { // the old database went through a promotion that the present history lacks
			common = min(common, old.Forks[own].From)
		}
	case own < len(old.Forks) && present.Term >= old.Forks[own].Term: // that master went back to before its jump
		term, common = old.Forks[own].Term, old.Forks[own].From
	case own < len(old.Forks):
		return 0, 0, fmt.Errorf("%w: it went through the promotion of term %d, the newest datastore here did not; wait until this host follows the present master", ErrNoReference, old.Forks[own].Term)
	}
	return term, common, nil
}

func otherCluster(a, b revlog.Notes) bool {
	return a.Cluster != "" && b.Cluster != "" && a.Cluster != b.Cluster
}

func position(ctx context.Context, s Store, path string) (pos revlog.Position, err error) {
	err = withReader(ctx, s, path, func(r Reader) error {
		pos, err = r.Position(ctx)
		return err
	})
	return pos, err
}
