package revlog

import (
	"context"
	"errors"
	"fmt"
)

// Errors of a comparison that could not be made. They say nothing about whether the two sides are
// equal.
var (
	// ErrBehind means that one side has not yet received everything that the other has
	// compacted already, so there is no revision at which they could be compared.
	ErrBehind = errors.New("one side is behind the compaction of the other")
	// ErrPartial means that one side is a first copy that is not complete yet.
	ErrPartial = errors.New("the first replica is not complete yet")
	// ErrReply means that the other side's answer does not match the query.
	ErrReply = errors.New("the answer does not match the query")
)

// Ask sends a query to one side: Reader.Answer on this host, a request to another host
// otherwise. The reply of another host need not be trusted: one that does not match the query
// becomes an error, never a wrong result.
type Ask func(ctx context.Context, q Query) (Reply, error)

// Comparison is the result of Compare.
type Comparison struct {
	At          int64        // the snapshot at this revision was compared, and all rows after it
	UpTo        int64        // up to this one; rows after it that only one side has are its lead
	Rows        int64        // rows of this side that were compared
	Lead        int64        // revisions that the other side is ahead; negative: behind
	Differences []Difference // in the order of their revisions
	More        bool         // there may be more differences than were listed
	Queries     int          // sent to the other side
}

// Equal reports whether no difference was found.
func (c Comparison) Equal() bool { return len(c.Differences) == 0 }

// Where tells which of the two sides has a row.
type Where string

// Both means that each side has a row with this revision, but not the same one.
const (
	OnlyHere  Where = "only here"
	OnlyThere Where = "only there"
	Both      Where = "differs"
)

// Difference describes one revision at which the two sides differ.
type Difference struct {
	Revision int64
	Name     string // the key; that of this side's row, if there is one
	Where    Where
}

const (
	fanOut      = 16 // sub-ranges into which a range is cut
	leafRows    = 32 // ranges with at most this many rows on each side are listed row by row
	maxRestarts = 5  // after compactions
	maxName     = 4096
	maxLimit    = 10_000
	largestRev  = 1 << 62
	// maxDepth is the number of cuts from all revisions down to one: 16^16 = 2^64.
	maxDepth = 16
)

// Compare finds where two databases differ, by their checksums. It cuts the range that both
// have into sub-ranges, and those whose checksums differ again, until it can list the rows.
// Equal sides cost two queries. Each difference costs a few hundred bytes per cut, whatever the
// size of the database. Compare stops at limit differences (10 000 at most).
func Compare(ctx context.Context, here, there Ask, limit int) (Comparison, error) {
	c := comparer{here: here, there: there, limit: max(1, min(limit, maxLimit))}
	for range maxRestarts {
		err := c.run(ctx)
		if !errors.Is(err, ErrCompacted) {
			return c.Comparison, err
		}
	}
	return c.Comparison, fmt.Errorf("compare the datastores: %w, %d times in a row; try again when the cluster is less busy", ErrCompacted, maxRestarts)
}

// comparer holds the state of one Compare.
type comparer struct {
	Comparison
	here, there Ask
	limit       int
}

func (c *comparer) run(ctx context.Context) error {
	c.Comparison = Comparison{Queries: c.Queries}
	h, t, err := c.askBoth(ctx, Query{})
	if err != nil {
		return err
	}
	if h.Partial || t.Partial {
		return fmt.Errorf("compare the datastores: %w", ErrPartial)
	}
	c.At, c.UpTo, c.Lead = max(h.Compact, t.Compact), min(h.Head, t.Head), t.Head-h.Head
	if c.At > c.UpTo {
		return fmt.Errorf("compare the datastores: %w: this side is at revision %d, compacted up to %d; the other at %d, compacted up to %d", ErrBehind, h.Head, h.Compact, t.Head, t.Compact)
	}
	if c.UpTo == 0 {
		return nil
	}
	// Depth first, with the lowest range on top, so that differences are found in order.
	stack := []Query{{At: c.At, UpTo: c.UpTo, Parts: fanOut}}
	for most := c.Queries + maxDepth*(c.limit+1); len(stack) > 0 && !c.More; {
		if c.Queries == most { // the other side's checksums differ, but lead to no row
			c.More = true
			break
		}
		q := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		down, err := c.narrow(ctx, q)
		if err != nil {
			return err
		}
		for i := len(down) - 1; i >= 0; i-- {
			stack = append(stack, down[i])
		}
	}
	return nil
}

// narrow compares one range and returns the queries for the parts that differ.
func (c *comparer) narrow(ctx context.Context, q Query) (down []Query, err error) {
	h, t, err := c.askBoth(ctx, q)
	if err != nil {
		return nil, err
	}
	if q.Parts == 0 {
		if !h.More && !t.More {
			c.diffLists(h.List, t.List)
			return nil, nil
		}
		if q.UpTo-q.After == 1 {
			return nil, fmt.Errorf("compare the datastores at revision %d: %w", q.UpTo, ErrReply)
		}
		q.Parts = fanOut // the sums said few rows, but the list has many: cut again
		return []Query{q}, nil
	}
	whole := q.After == 0 && q.UpTo == c.UpTo
	for i := range h.Sums {
		if whole {
			c.Rows += h.Sums[i].Rows
		}
		if h.Sums[i] == t.Sums[i] {
			continue
		}
		d := Query{At: q.At, After: q.bound(i), UpTo: q.bound(i + 1), Parts: fanOut}
		if width := d.UpTo - d.After; width < fanOut || h.Sums[i].Rows <= leafRows && t.Sums[i].Rows <= leafRows {
			d.Parts = 0
		}
		down = append(down, d)
	}
	return down, nil
}

func (c *comparer) askBoth(ctx context.Context, q Query) (h, t Reply, err error) {
	c.Queries++
	return AskBoth(ctx, c.here, c.there, q)
}

// AskBoth sends a query to both sides at the same time. Both replies answer the query; the error is
// ErrCompacted if a side was compacted beyond it.
func AskBoth(ctx context.Context, here, there Ask, q Query) (h, t Reply, err error) {
	type answer struct {
		r   Reply
		err error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ch := make(chan answer, 1)
	go func() {
		r, err := there(ctx, q)
		ch <- answer{r, err}
	}()
	h, err = here(ctx, q)
	if err != nil {
		cancel()
		<-ch
		return h, t, fmt.Errorf("compare the datastores: read this side: %w", err)
	}
	a := <-ch
	if a.err != nil {
		return h, t, fmt.Errorf("compare the datastores: ask the other side: %w", a.err)
	}
	t = a.r
	for _, r := range []*Reply{&h, &t} {
		if err := r.check(q); err != nil {
			return h, t, err
		}
	}
	return h, t, nil
}

// check returns an error if the reply does not answer the query: ErrCompacted if that side was
// compacted beyond it.
func (r *Reply) check(q Query) error {
	bad := func(what string) error { return fmt.Errorf("compare the datastores: %w: %s", ErrReply, what) }
	if r.Head < 0 || r.Head > largestRev || r.Compact < 0 || r.Compact > r.Head {
		return bad(fmt.Sprintf("revision %d, compacted up to %d", r.Head, r.Compact))
	}
	if q == (Query{}) {
		return nil
	}
	if r.Compact > q.At {
		return ErrCompacted
	}
	if len(r.Sums) != q.Parts || len(r.List) > maxList || q.Parts > 0 && (r.More || len(r.List) > 0) {
		return bad(fmt.Sprintf("%d sums and %d rows, asked for %d parts", len(r.Sums), len(r.List), q.Parts))
	}
	for _, s := range r.Sums {
		if s.Rows < 0 || s.Rows > q.UpTo-q.After {
			return bad(fmt.Sprintf("%d rows between %d and %d", s.Rows, q.After, q.UpTo))
		}
	}
	last := q.After
	for _, l := range r.List {
		if l.Revision <= last || l.Revision > q.UpTo || len(l.Name) > maxName {
			return bad(fmt.Sprintf("revision %d out of order", l.Revision))
		}
		last = l.Revision
	}
	return nil
}

// diffLists merges two lists of rows and keeps what differs.
func (c *comparer) diffLists(h, t []RowSum) {
	for len(h)+len(t) > 0 {
		var d Difference
		switch {
		case len(t) == 0 || len(h) > 0 && h[0].Revision < t[0].Revision:
			d, h = Difference{h[0].Revision, h[0].Name, OnlyHere}, h[1:]
		case len(h) == 0 || t[0].Revision < h[0].Revision:
			d, t = Difference{t[0].Revision, t[0].Name, OnlyThere}, t[1:]
		default:
			same := h[0] == t[0]
			d = Difference{h[0].Revision, h[0].Name, Both}
			h, t = h[1:], t[1:]
			if same {
				continue
			}
		}
		if len(c.Differences) == c.limit {
			c.More = true
			return
		}
		c.Differences = append(c.Differences, d)
	}
}
