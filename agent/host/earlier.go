package host

import (
	"context"
	"fmt"

	"relevo.dev/relevo/agent/replica/revlog"
)

// A datastore can outlive its relevo cluster, and so can the terms in its notes. The next cluster counts its terms from
// 1 again, and would mistake the old terms for steps of its own promotions. It would then refuse or skip a jump of the
// revisions, or serve the old datastore instead of its replica. The functions in this file clear the old terms.

// ForgetTerms clears the term numbers in the notes that relevo keeps in the control plane's datastore, as if no
// promotion had touched it. A new relevo cluster counts its terms from 1 again, and would mistake the old numbers for
// its own. The list of revision jumps (Forks) stays, since replicas and `relevo diff-lost` use it to find their common
// history. The control plane must be stopped.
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

// forgetEarlierClusterJump is called before a promotion raises the datastore's revisions for term. If the last such
// jump was made by an earlier relevo cluster, it clears that cluster's term numbers from the datastore. They would make
// the promotion refuse or skip its own jump.
func (d *Dataset) forgetEarlierClusterJump(ctx context.Context, term uint64) error {
	notes, err := d.store().ownNotes(ctx)
	if err != nil || notes.Cluster == d.cluster {
		return nil // the jump reports a datastore that cannot be read
	}
	// The datastore of a cluster's first master has no cluster ID. Its last jump counts as this cluster's if it was
	// made in an earlier term, or by an interrupted promotion for this term.
	if notes.Cluster == "" && (notes.Bumped < term || (notes.Bumped == term && d.endsAtJump(ctx, notes))) {
		return nil
	}
	return d.ForgetTerms(ctx)
}

// endsAtJump reports whether nothing was written to the datastore since a promotion last raised its revisions, as after
// an interrupted promotion. notes.Forks lists those jumps, and Gap is the revision at which a jump landed.
func (d *Dataset) endsAtJump(ctx context.Context, notes revlog.Notes) bool {
	head, err := d.store().ownHead(ctx)
	return err == nil && len(notes.Forks) > 0 && head == notes.Forks[len(notes.Forks)-1].Gap
}

// forgetEarlierClusterInstall is called before the replica is installed for term. It clears the term numbers in the
// datastore if an earlier relevo cluster installed it in a term with the same number. That would look as if the replica
// were in place already.
func (d *Dataset) forgetEarlierClusterInstall(ctx context.Context, term uint64) error {
	notes, err := d.store().ownNotes(ctx)
	if err != nil || notes.Cluster == d.cluster || notes.Installed != term {
		return nil // a datastore that cannot be read is set aside as it is
	}
	return d.ForgetTerms(ctx)
}
