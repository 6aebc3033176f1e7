package host

import (
	"context"
	"fmt"

	"relevo.dev/relevo/agent/replica/revlog"
)

// A datastore outlives its cluster, and so do the terms in its notes. The next cluster counts from 1 again, so it
// would take them for steps of its own promotions: it would refuse or skip a jump, or serve the old datastore in the
// place of its replica.

// ForgetTerms turns the control plane's stopped datastore into one that no promotion has touched. The list of jumps
// stays, since replicas and `relevo diff-lost` find their common history by it.
func (d *Dataset) ForgetTerms(ctx context.Context) error {
	n, err := d.store().ownNotes(ctx)
	if err != nil || n.Installed == 0 && n.Bumped == 0 {
		return nil // notes that cannot be read mislead no promotion
	}
	if err := d.store().setOwnNotes(ctx, revlog.Notes{Forks: n.Forks, Floor: n.Floor}); err != nil {
		return fmt.Errorf("clear the terms of an earlier cluster in %s: %w", d.Path, err)
	}
	return nil
}

// forgetEarlierJump prepares a jump of the revisions for term.
func (d *Dataset) forgetEarlierJump(ctx context.Context, term uint64) error {
	n, err := d.store().ownNotes(ctx)
	if err != nil || n.Cluster == d.cluster {
		return nil // the jump reports a datastore that cannot be read
	}
	// The datastore of a first master has no cluster ID, so its last jump may be this cluster's.
	if n.Cluster == "" && (n.Bumped < term || n.Bumped == term && d.endsAtJump(ctx, n)) {
		return nil
	}
	return d.ForgetTerms(ctx)
}

// endsAtJump reports whether nothing was written since the last jump, as after an interrupted promotion.
func (d *Dataset) endsAtJump(ctx context.Context, n revlog.Notes) bool {
	head, err := d.store().ownHead(ctx)
	return err == nil && len(n.Forks) > 0 && head == n.Forks[len(n.Forks)-1].Gap
}

// forgetEarlierInstall prepares the installation of the replica for term.
func (d *Dataset) forgetEarlierInstall(ctx context.Context, term uint64) error {
	n, err := d.store().ownNotes(ctx)
	if err != nil || n.Cluster == d.cluster || n.Installed != term {
		return nil // a datastore that cannot be read is set aside as it is
	}
	return d.ForgetTerms(ctx)
}
