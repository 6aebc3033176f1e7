package switchover

import (
	"context"
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/failover/drain"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/util/wait"
)

// ParkLimit is how long a parked master waits for its shutdown or restart. Then it starts the control plane again.
const ParkLimit = 3 * time.Minute

// revisionReadTimeout is how long the read of the newest revision is retried. The SD card may still be busy with the
// last writes of the stopped control plane.
const revisionReadTimeout = 8 * time.Second

// ErrNotHolder means that this host has no term to park.
var ErrNotHolder = errors.New("the host is not the master")

// Park stops the control plane and keeps the term, so no standby is promoted. The next agent on this host continues in
// that term.
func (s *Switcher) Park(ctx context.Context, why string) error {
	if s.cluster.Phase() == lease.Standby {
		return ErrNotHolder
	}
	term := s.cluster.Term.Load()
	s.drain.Park(term, ParkLimit)
	for {
		switch s.cluster.Phase() {
		case lease.Standby:
			return ErrNotHolder
		case lease.Releasing:
			return nil
		}
		// The request is repeated because a holder ignores it while it stops for another reason.
		s.mastership.Post(ctx, lease.StepDown{Term: term, Why: why, To: s.node})
		if !wait.For(ctx, 100*time.Millisecond) {
			return fmt.Errorf("wait for the control plane on %s to stop: %w", s.node, ctx.Err())
		}
	}
}

// ProveEqual compares a standby's replica and identity with those of this parked master. If the whole datastore takes too
// long, the proof covers the newest revisions.
func (s *Switcher) ProveEqual(ctx context.Context, node string) (proof replica.Proof, err error) {
	var head uint64
	err = wait.Retry(ctx, revisionReadTimeout, func() (err error) {
		head, err = s.readiness.OwnRevision(ctx)
		return err
	})
	if err != nil {
		return proof, err
	}
	term := s.cluster.Term.Load()
	err = compareWholeOrTail(ctx, int64(head), func(ctx context.Context, after int64) error {
		req := drain.ProveRequest{Term: term, After: after, UpTo: int64(head)}
		return s.cluster.Port.PostJSON(ctx, node, drain.PathProve, req, &proof)
	})
	if err != nil {
		return proof, err
	}
	return proof, wait.Retry(ctx, targetChecksTimeout, func() error { return s.checkIdentity(ctx, node, term) })
}

// compareWholeOrTail has a standby compare all revisions up to head, and repeats a call that fails. If the standby gives
// no answer in time, it compares only the newest revisions.
func compareWholeOrTail(ctx context.Context, head int64, compare func(ctx context.Context, after int64) error) error {
	// Any error that the standby has sent may be a difference in old revisions, which the newest would not show.
	var standbyErr error
	compareWithin := func(timeout time.Duration, after int64) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return wait.Retry(ctx, 0, func() error {
			err := compare(ctx, after)
			if _, answered := errors.AsType[*peer.StatusError](err); answered {
				standbyErr = err
			}
			return err
		})
	}
	err := compareWithin(compareTimeout-tailCompareTimeout, 0)
	if err == nil {
		return nil
	}
	if standbyErr != nil {
		return standbyErr
	}
	return compareWithin(tailCompareTimeout, max(0, head-drain.TailRows))
}

// checkIdentity returns an error if the standby node does not answer, or its identity differs from this master's.
func (s *Switcher) checkIdentity(ctx context.Context, node string, term uint64) error {
	for _, finding := range s.runTargetChecks(ctx, node, term) {
		if finding.Result == api.FindingWrong && (finding.Check == "identity" || finding.Check == "standby") {
			return errors.New(finding.What)
		}
	}
	return nil
}
