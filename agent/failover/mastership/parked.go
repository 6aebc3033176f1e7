package mastership

import (
	"context"

	"relevo.dev/relevo/agent/legacy"
)

// NoteEqual has the voters keep which replicas equal the datastore of this stopped master. If it never starts again,
// that proves that its successor has lost nothing.
func (s *Supervisor) NoteEqual(ctx context.Context, revision int64, standbys []string) error {
	return s.addNote(ctx, s.cluster.Term.Load(), legacy.EqualNote(revision, standbys))
}
