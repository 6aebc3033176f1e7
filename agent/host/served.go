package host

import (
	"context"
	"fmt"
	"strings"

	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/replica/revlog"
)

// checkServed returns [takeover.ErrForeign] if the control plane does not work on this datastore. That is so if
// its settings name another directory than relevo's. found is what the canary saw.
func (d *Dataset) checkServed(ctx context.Context, found kube.Canary) error {
	p, err := d.OwnPosition(ctx) // an etcd that runs answers itself
	if err != nil || p.Notes.Cluster != d.cluster || len(p.Notes.Forks) == 0 {
		return nil // relevo did not put it there, or cannot tell
	}
	if why := foreign(p.Notes.Forks[len(p.Notes.Forks)-1], d.jumped.Load(), p.Head, found); why != "" {
		return fmt.Errorf("%w: %s; its settings must name %s, and `relevo doctor` tells which does not", takeover.ErrForeign, why, d.Path)
	}
	if found.Revision > 0 {
		d.jumped.Store(false)
	}
	return nil
}

// startWrites is more than a control plane writes between its start and the canary.
const startWrites = 50_000

// foreign tells why what is served is not the datastore whose revisions last jumped at jump; "" = it is. head is
// the newest revision that the datastore tells, and fresh means that no canary has passed since the jump.
//
// The jump leaves a mark that no other datastore has, and that nobody can delete: the revisions go on from there.
// So the last master's canary is needed only if the control plane has written much since.
func foreign(jump revlog.Fork, fresh bool, head int64, found kube.Canary) string {
	revision := head
	if found.Revision > 0 {
		revision = found.Revision
	}
	switch {
	case revision < jump.Gap:
		return fmt.Sprintf("it is at revision %d, and the cluster's data at %d", revision, jump.Gap)
	case fresh && revision > jump.Gap+startWrites && found.Revision > 0 && (found.FoundTerm == 0 || found.FoundTerm > jump.Term):
		return fmt.Sprintf("it is at revision %d and lacks the mark of the last master, and the cluster's data is at %d", revision, jump.Gap)
	}
	return ""
}

// checkWritable returns [ErrAlike] if etcd refuses all writes. The API server calls itself ready then.
func (d *Dataset) checkWritable(ctx context.Context) error {
	if d.Etcd == nil {
		return nil
	}
	alarms, _ := d.Etcd.Alarms(ctx) // the standbys tell if etcd cannot be asked
	switch text := strings.Join(alarms, ", "); {
	case strings.Contains(text, "NOSPACE"):
		return fmt.Errorf("%w: etcd has reached its quota (NOSPACE); delete objects or raise its --quota-backend-bytes, then run `etcdctl defrag` and `etcdctl alarm disarm`", ErrAlike)
	case strings.Contains(text, "CORRUPT"):
		return fmt.Errorf("etcd refuses writes: %s", text)
	}
	return nil
}
