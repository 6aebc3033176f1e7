package host

import (
	"context"
	"fmt"

	"relevo.dev/relevo/agent/replica/revlog"
)

// A datastore can outlive its relevo cluster, and so can the terms in its notes. The next cluster counts its terms from
// 1 again, and would mistake the old terms for steps of its own promotions. It would then refuse or skip a jump of the
// revisions, or serve the old datastore instead of its replica. The functions in this file clear the old terms.

// ForgetTerms clears the terms in the notes of the control plane's stopped datastore, as if no promotion had touched it.
// The list of jumps stays, since replicas and `relevo diff-lost` use it to find their common history.
func (d *Dataset) ForgetTerms(ctx context.Context) error {
	notes, err := d.store().ownNotes(ctx)
	if err != nil || (notes.Installed == 0 && notes.Bumped == 0) {
		return nil // notes that cannot be read cannot mislead a promotion either
	}
	if err := d.store().setOwnNotes(ctx, revlog.Notes{Forks: notes.Forks, Floor: notes.Floor}); err != nil {
		return fmt.Errorf("clear the terms of an earlier cluster in %s: %w", d.Path, err)
	}
	return nil
}

// forgetEarlierJump is called before the revisions jump for term. It clears the datastore's terms if its last jump was
// made by an earlier cluster.
func (d *Dataset) forgetEarlierJump(ctx context.Context, term uint64) error {
	notes, err := d.store().ownNotes(ctx)
	if err != nil || notes.Cluster == d.cluster {
		return nil // the jump reports a datastore that cannot be read
	}
	// The datastore of a first master has no cluster ID, so its last jump may be this cluster's.
	if notes.Cluster == "" && (notes.Bumped < term || (notes.Bumped == term && d.endsAtJump(ctx, notes))) {
		return nil
	}
	return d.ForgetTerms(ctx)
}

// endsAtJump reports whether nothing was written since the last jump, as after an interrupted promotion.
func (d *Dataset) endsAtJump(ctx context.Context, notes revlog.Notes) bool {
	head, err := d.store().ownHead(ctx)
	return err == nil && len(notes.Forks) > 0 && head == notes.Forks[len(notes.Forks)-1].Gap
}

// forgetEarlierInstall is called before the replica is installed for term. It clears the datastore's terms if an earlier
// cluster installed it in a term with the same number, which would look as if the replica were in place already.
func (d *Dataset) forgetEarlierInstall(ctx context.Context, term uint64) error {
	notes, err := d.store().ownNotes(ctx)
	if err != nil || notes.Cluster == d.cluster || notes.Installed != term {
		return nil // a datastore that cannot be read is set aside as it is
	}
	return d.ForgetTerms(ctx)
}
