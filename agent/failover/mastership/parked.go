package mastership

import (
	"context"

	"relevo.dev/relevo/agent/cluster/quorum"
)

// RecordEqualReplicas records in the agreed history which standbys have a replica equal to the datastore of this stopped master,
// at revision. If this master never starts again, that proves that its successor has lost nothing.
func (s *Supervisor) RecordEqualReplicas(ctx context.Context, revision int64, standbys []string) error {
	return s.addHistoryNote(ctx, s.cluster.Term.Load(), quorum.EqualReplicasNote(revision, standbys))
}
