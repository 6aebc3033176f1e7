package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/util/wait"
)

// A service may be down while its work waits, and work blocks a failover. So none waits for a host that is known to be lost.

// lostAfter is how long a step waits for a host that gossip has given up. A busy one refutes that within seconds.
const lostAfter = 10 * time.Second

// isGone reports whether gossip has given a host up, and it has not announced that only its agent restarts.
func isGone(hosts Hosts, host string) bool {
	member, _ := hosts.Member(host)
	absence := cluster.GossipedAbsence(member.Tags)
	return !hosts.Alive(host) && (absence.Reason != cluster.AgentRestarts || hosts.Now().After(absence.Until))
}

// runWhileUsable runs a step on a host, and returns the step's warnings. It gives up with [jobs.ErrSilent] when the host
// stays gone, and with errDiskFailed when it reports a failed disk, on which the step may hang for hours.
func runWhileUsable(ctx context.Context, hosts Hosts, host string, order step.Order, args, result any) ([]string, error) {
	if diskFailed(hosts, host) {
		return nil, errDiskFailed
	}
	ctx, cancel := context.WithCancel(ctx)
	var gaveUp error
	var wg sync.WaitGroup
	wg.Go(func() {
		defer cancel()
		gaveUp = awaitUnusable(ctx, hosts, host)
	})
	warnings, err := hosts.Do(ctx, host, order, args, result)
	cancel()
	wg.Wait()
	if err != nil {
		err = cmp.Or(gaveUp, err)
	}
	return warnings, err
}

// awaitUnusable returns why a host will not finish a step, or nil when ctx ends.
func awaitUnusable(ctx context.Context, hosts Hosts, host string) error {
	var goneSince time.Time
	for {
		switch {
		case diskFailed(hosts, host):
			return errDiskFailed
		case !isGone(hosts, host):
			goneSince = time.Time{}
		case goneSince.IsZero():
			goneSince = time.Now()
		case time.Since(goneSince) >= lostAfter:
			return fmt.Errorf("%w: check its power and its network", jobs.ErrSilent)
		}
		if !wait.For(ctx, watchEvery) {
			return nil
		}
	}
}

// checkMoveHasPrimary fails a move that still needs a primary which is declared lost, so that the failover can follow.
func (t *Task) checkMoveHasPrimary() error {
	primary := t.Record.Primary.Host
	if t.Record.NeedsLease() && t.Record.Work.NeedsPrimary() && !t.Hosts.Alive(primary) && t.Hosts.CheckLost(primary) == nil {
		return fmt.Errorf("%s %w", primary, errNoAnswer)
	}
	return nil
}

// confirmTarget fails a move whose target has fallen silent since it activated the data. After the step Switch only a
// person could bring the workload back: its new host would never have had a lease.
func (t *Task) confirmTarget(ctx context.Context) error {
	target := t.Record.Work.Target
	if saved, asked := t.worker.hostRecords[target.Host]; !t.Record.Work.Leaves() || (asked && saved.failedAt.IsZero()) {
		return nil // It has saved the record a moment ago.
	}
	if _, err := t.inspect(ctx, target, steps.Args{}); errors.Is(err, jobs.ErrSilent) {
		return err
	}
	return nil
}

// holdsRestart reports whether the pods of a failed move have to wait for a sign of life from the primary, be it only
// from its kubelet. Kubernetes would give a lost Node a pod that no lease covers, and that would block the failover.
func (t *Task) holdsRestart(ctx context.Context) bool {
	record := t.Record
	if !record.Work.RestartsAfterMove() || !record.CanFailOver() || t.Hosts.Alive(record.Primary.Host) {
		t.worker.heldAtBeat = nil
		return false
	}
	beat, err := t.Kube.NodeLease(ctx, record.Primary.Node)
	if err != nil {
		return true // The next pass asks again.
	}
	first := cmp.Or(t.worker.heldAtBeat, &beat)
	t.worker.heldAtBeat = first
	return beat.RenewTime == first.RenewTime && beat.Written.Equal(first.Written)
}
