package lost

import (
	"context"
	"errors"
	"fmt"
	"os"
)

// FindOldDatastores lists the databases on this host that may hold writes which a failover lost, like [Find]. The
// caller knows that this host is the master of term, or follows that master. The error is ErrNoReference while the
// database to compare with is still of an earlier term. If there is no old database, it returns an empty Found without
// opening any.
func (p Places) FindOldDatastores(ctx context.Context, term uint64, isMaster bool) (Found, error) {
	current := p.Copy
	previous := p.Datastore
	if isMaster {
		current = p.Datastore
		previous = p.Copy
	}
	if _, err := os.Stat(previous); errors.Is(err, os.ErrNotExist) && !mayHaveAsides(current) && !mayHaveAsides(previous) {
		return Found{}, nil
	}
	found, err := Find(ctx, p)
	replicaOfOtherTerm := !isMaster && found.term != term
	// found.PresentPath is the database that Find took for the one with the present history.
	if err == nil && (found.PresentPath != current || replicaOfOtherTerm) {
		err = fmt.Errorf("%w: %s is not of term %d yet", ErrNoReference, current, term)
	}
	return found, err
}

// mayHaveAsides reports whether databases were set aside from path, or whether that cannot be found out.
func mayHaveAsides(path string) bool {
	list, err := listSetAside(path)
	return err != nil || len(list) > 0
}

// Count returns the number of objects whose writes are only in the old database, as [Diff] lists them. For a damaged
// database it returns at least 1, because the loss is unknown.
func (Places) Count(ctx context.Context, found Found, old Kept) (int, error) {
	report, err := Diff(ctx, found, old, Options{})
	if errors.Is(err, ErrDamaged) {
		return max(1, len(report.Objects)), nil
	}
	return len(report.Objects), err
}
