package lost

import (
	"context"
	"errors"
	"fmt"
	"os"
)

// FindIn works like [Find] on a host that is known to be the master of term, or to follow it. It fails while the
// replica on disk is still of an earlier term. It opens no database if there is no old one.
func (p Places) FindIn(ctx context.Context, term uint64, master bool) (Found, error) {
	present, other := p.Copy, p.Datastore
	if master {
		present, other = other, present
	}
	if _, err := os.Stat(other); errors.Is(err, os.ErrNotExist) && !hasAsides(present) && !hasAsides(other) {
		return Found{}, nil
	}
	f, err := Find(ctx, p)
	if err == nil && (f.Against != present || !master && f.term != term) {
		err = fmt.Errorf("%w: %s is not of term %d yet", ErrNoReference, present, term)
	}
	return f, err
}

func hasAsides(path string) bool {
	list, err := asides(path)
	return err != nil || len(list) > 0
}

// Count returns how many objects [Diff] lists. A damaged database counts as one at least.
func (Places) Count(ctx context.Context, f Found, k Kept) (int, error) {
	r, err := Diff(ctx, f, k, Options{})
	if errors.Is(err, ErrDamaged) {
		return max(1, len(r.Objects)), nil
	}
	return len(r.Objects), err
}
