package revlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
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

// Ask sends a query to one side of a comparison: by Reader.AnswerChecksumQuery on this host, or by a request to another
// host. The reply of another host need not be trusted: a reply that does not match the query causes an error, never a
// wrong result.
type Ask func(ctx context.Context, q Query) (Reply, error)

// Comparison is the result of Compare.
type Comparison struct {
	At          int64        // the snapshot at this revision was compared, and all rows after it
	UpTo        int64        // the last revision that was compared: the newest that both sides have
	Rows        int64        // number of this side's rows that were compared
	Lead        int64        // number of revisions by which the other side is ahead; negative if it is behind
	Differences []Difference // in the order of their revisions
	More        bool         // there may be more differences than were listed
	Queries     int          // number of queries sent to the other side
}

// Equal reports whether no difference was found.
func (c Comparison) Equal() bool { return len(c.Differences) == 0 }

// Where tells which of the two sides has a row.
type Where string

// Differs means that each side has a row with this revision, but not the same one.
const (
	OnlyHere  Where = "only here"
	OnlyThere Where = "only there"
	Differs   Where = "differs"
)

// Difference describes one revision at which the two sides differ.
type Difference struct {
	Revision int64
	Name     string // the key of this side's row if there is one, else of the other side's
	Where    Where
}

const (
	fanOut      = 16 // sub-ranges into which a range is cut
	leafRows    = 32 // ranges with at most this many rows on each side are listed row by row
	maxRestarts = 5  // attempts of a comparison that compactions interrupt
	maxName     = 4096
	maxLimit    = 10_000
	largestRev  = 1 << 62
	// maxDepth is the number of splits that narrow all possible revisions down to one: 16^16 = 2^64.
	maxDepth = 16
)

// Compare finds the revisions at which two databases differ, by their checksums. It splits the range that both have
// into sub-ranges, and splits those with different checksums again, until it can list their rows. Equal databases cost
// two queries. Each difference costs a few hundred bytes per split, whatever the size of the database. Compare stops
// after limit differences (10,000 at most). If a compaction removes rows meanwhile, it starts over at the new
// compaction mark.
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

// run makes one attempt at the comparison, and stores the result in c.Comparison. The error is ErrCompacted if a side
// was compacted meanwhile.
func (c *comparer) run(ctx context.Context) error {
	c.Comparison = Comparison{Queries: c.Queries}
	// The empty query asks only for the newest revision and the compaction mark.
	local, remote, err := c.askBoth(ctx, Query{})
	if err != nil {
		return err
	}
	if local.Partial || remote.Partial {
		return fmt.Errorf("compare the datastores: %w", ErrPartial)
	}
	c.At = max(local.Compact, remote.Compact)
	c.UpTo = min(local.Head, remote.Head)
	c.Lead = remote.Head - local.Head
	if c.At > c.UpTo {
		return fmt.Errorf("compare the datastores: %w: this side is at revision %d, compacted up to %d; the other at %d, compacted up to %d", ErrBehind, local.Head, local.Compact, remote.Head, remote.Compact)
	}
	if c.UpTo == 0 {
		return nil
	}
	// Depth first, with the lowest range on top, so that differences are found in order.
	stack := []Query{{At: c.At, UpTo: c.UpTo, Parts: fanOut}}
	for maxQueries := c.Queries + maxDepth*(c.limit+1); len(stack) > 0 && !c.More; {
		if c.Queries == maxQueries { // the other side's checksums keep differing without leading to a row
			c.More = true
			break
		}
		q := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		subQueries, err := c.narrow(ctx, q)
		if err != nil {
			return err
		}
		for _, sub := range slices.Backward(subQueries) {
			stack = append(stack, sub)
		}
	}
	return nil
}

// narrow compares one range. For a query of checksums it returns the queries for the sub-ranges that differ. For a
// query that lists rows it records the differences, or returns a query that splits the range if the list is too long.
func (c *comparer) narrow(ctx context.Context, q Query) (subQueries []Query, err error) {
	local, remote, err := c.askBoth(ctx, q)
	if err != nil {
		return nil, err
	}
	if q.Parts == 0 { // the query asked for a list of rows; More means that there were too many
		if !local.More && !remote.More {
			c.diffLists(local.List, remote.List)
			return nil, nil
		}
		if q.UpTo-q.After == 1 {
			return nil, fmt.Errorf("compare the datastores at revision %d: %w", q.UpTo, ErrReply)
		}
		q.Parts = fanOut // the sums reported few rows, but the list has too many: split again
		return []Query{q}, nil
	}
	isFullRange := q.After == 0 && q.UpTo == c.UpTo
	for i := range local.Sums {
		if isFullRange {
			c.Rows += local.Sums[i].Rows
		}
		if local.Sums[i] == remote.Sums[i] {
			continue
		}
		sub := Query{At: q.At, After: q.boundary(i), UpTo: q.boundary(i + 1), Parts: fanOut}
		fewRows := local.Sums[i].Rows <= leafRows && remote.Sums[i].Rows <= leafRows
		if width := sub.UpTo - sub.After; width < fanOut || fewRows {
			sub.Parts = 0 // list the rows
		}
		subQueries = append(subQueries, sub)
	}
	return subQueries, nil
}

// askBoth calls AskBoth, and counts the query.
func (c *comparer) askBoth(ctx context.Context, q Query) (local, remote Reply, err error) {
	c.Queries++
	return AskBoth(ctx, c.here, c.there, q)
}

// AskBoth sends a query to both sides at the same time, and checks that each reply answers it. The error is
// ErrCompacted if a side was compacted beyond the query's revision.
func AskBoth(ctx context.Context, here, there Ask, q Query) (local, remote Reply, err error) {
	type answer struct {
		r   Reply
		err error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan answer, 1)
	go func() {
		r, err := there(ctx, q)
		answers <- answer{r, err}
	}()
	local, err = here(ctx, q)
	if err != nil {
		cancel()
		<-answers
		return local, remote, fmt.Errorf("compare the datastores: read this side: %w", err)
	}
	remoteAnswer := <-answers
	if remoteAnswer.err != nil {
		return local, remote, fmt.Errorf("compare the datastores: ask the other side: %w", remoteAnswer.err)
	}
	remote = remoteAnswer.r
	for _, r := range []*Reply{&local, &remote} {
		if err := r.check(q); err != nil {
			return local, remote, err
		}
	}
	return local, remote, nil
}

// check returns ErrReply if the reply is malformed or does not answer the query, and ErrCompacted if the replying side
// was compacted beyond the query's revision.
func (r *Reply) check(q Query) error {
	mismatch := func(what string) error { return fmt.Errorf("compare the datastores: %w: %s", ErrReply, what) }
	if r.Head < 0 || r.Head > largestRev || r.Compact < 0 || r.Compact > r.Head {
		return mismatch(fmt.Sprintf("revision %d, compacted up to %d", r.Head, r.Compact))
	}
	if q == (Query{}) { // it asked only for the two revisions above
		return nil
	}
	if r.Compact > q.At {
		return ErrCompacted
	}
	if len(r.Sums) != q.Parts || len(r.List) > maxList || (q.Parts > 0 && (r.More || len(r.List) > 0)) {
		return mismatch(fmt.Sprintf("%d sums and %d rows, asked for %d parts", len(r.Sums), len(r.List), q.Parts))
	}
	for _, sum := range r.Sums {
		if sum.Rows < 0 || sum.Rows > q.UpTo-q.After {
			return mismatch(fmt.Sprintf("%d rows between %d and %d", sum.Rows, q.After, q.UpTo))
		}
	}
	last := q.After
	for _, row := range r.List {
		if row.Revision <= last || row.Revision > q.UpTo || len(row.Name) > maxName {
			return mismatch(fmt.Sprintf("revision %d out of order", row.Revision))
		}
		last = row.Revision
	}
	return nil
}

// diffLists walks both sides' lists of rows, which are sorted by revision, and records each row that only one side has
// or that differs. It sets c.More and stops when the limit is exceeded.
func (c *comparer) diffLists(local, remote []RowSum) {
	for len(local)+len(remote) > 0 {
		var diff Difference
		switch {
		case len(remote) == 0 || (len(local) > 0 && local[0].Revision < remote[0].Revision):
			diff = Difference{local[0].Revision, local[0].Name, OnlyHere}
			local = local[1:]
		case len(local) == 0 || remote[0].Revision < local[0].Revision:
			diff = Difference{remote[0].Revision, remote[0].Name, OnlyThere}
			remote = remote[1:]
		default:
			same := local[0] == remote[0]
			diff = Difference{local[0].Revision, local[0].Name, Differs}
			local = local[1:]
			remote = remote[1:]
			if same {
				continue
			}
		}
		if len(c.Differences) == c.limit {
			c.More = true
			return
		}
		c.Differences = append(c.Differences, diff)
	}
}
