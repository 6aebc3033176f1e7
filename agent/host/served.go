package host

import (
	"context"
	"fmt"
	"strings"

	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/replica/revlog"
)

// checkServed returns [takeover.ErrForeign] if the API serves another datastore than this one. That happens when the
// control plane's settings name another directory than relevo.yaml does. found is the outcome of the canary, a test
// write through the API. Its revision must continue from where the last promotion made this datastore's revisions jump
// to. Once a canary has been stored in the right datastore, checkServed clears d.jumped.
func (d *Dataset) checkServed(ctx context.Context, found kube.Canary) error {
	position, err := d.OwnPosition(ctx) // a running etcd is asked for its revision
	if err != nil || position.Notes.Cluster != d.cluster || len(position.Notes.Forks) == 0 {
		return nil // no promotion has changed this datastore, or that is unknown
	}
	lastJump := position.Notes.Forks[len(position.Notes.Forks)-1]
	if why := whyForeign(lastJump, d.jumped.Load(), position.Head, found); why != "" {
		return fmt.Errorf("%w: %s; its settings must name %s, and `relevo doctor` tells which does not", takeover.ErrForeign, why, d.Path)
	}
	if found.Revision > 0 {
		d.jumped.Store(false)
	}
	return nil
}

// maxStartupWrites is an upper bound on the writes of a control plane between its start and the canary.
const maxStartupWrites = 50_000

// whyForeign returns the evidence that the API serves another datastore than the promoted one, or "" if there is none.
// A promotion raises the revisions, to jump.Gap. found is the outcome of the canary, a test write through the API. If
// that was not stored, head, the datastore's newest revision, is judged instead. justJumped means that no canary has
// passed since the jump.
//
// A revision below the jump is proof of another datastore. A revision far beyond it, right after the jump, is proof
// only if the canary object that an earlier master wrote is missing, too: anybody can delete that object.
func whyForeign(jump revlog.Fork, justJumped bool, head int64, found kube.Canary) string {
	revision := head
	if found.Revision > 0 {
		revision = found.Revision
	}
	farBeyondJump := found.Revision > 0 && revision > jump.Gap+maxStartupWrites
	lacksEarlierCanary := found.FoundTerm == 0 || found.FoundTerm > jump.Term
	switch {
	case revision < jump.Gap:
		return fmt.Sprintf("it is at revision %d, and the cluster's data at %d", revision, jump.Gap)
	case justJumped && farBeyondJump && lacksEarlierCanary:
		return fmt.Sprintf("it is at revision %d and lacks the mark of the last master, and the cluster's data is at %d", revision, jump.Gap)
	}
	return ""
}

// checkWritable returns an error if an alarm makes etcd refuse all writes, since the API server still reports itself
// ready then. For an exhausted quota the error is [ErrSameOnStandby]: a standby's replica would be just as large.
func (d *Dataset) checkWritable(ctx context.Context) error {
	if d.Etcd == nil {
		return nil
	}
	alarms, _ := d.Etcd.Alarms(ctx) // the standbys report an etcd that does not answer
	switch text := strings.Join(alarms, ", "); {
	case strings.Contains(text, "NOSPACE"):
		return fmt.Errorf("%w: etcd has reached its quota (NOSPACE); delete objects or raise its --quota-backend-bytes, then run `etcdctl defrag` and `etcdctl alarm disarm`", ErrSameOnStandby)
	case strings.Contains(text, "CORRUPT"):
		return fmt.Errorf("etcd refuses writes: %s", text)
	}
	return nil
}
