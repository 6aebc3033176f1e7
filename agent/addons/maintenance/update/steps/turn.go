package steps

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/maintenance/update"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
)

// missedWindow reports, with a warning, whether the maintenance window has closed before this host's turn began.
func (t *task) missedWindow() bool {
	if t.marker.Baseline != nil || t.WindowEnd.IsZero() || !time.Now().After(t.WindowEnd) {
		return false
	}
	t.Warn(t.Config.Node + " waits for the next window, since this one has ended")
	return true
}

// beginTurn returns when this host may go down: the quorum can spare it, its baseline is saved, and it is not the master.
func (t *task) beginTurn(ctx context.Context) error {
	earlier := t.marker.Baseline
	s, err := t.openTurn(ctx)
	if err != nil {
		return err
	}
	canTakeOver := func(st api.Standby) bool { return !st.Never && (st.Ready || !t.Urgent) }
	if s.Role != api.RoleMaster || !slices.ContainsFunc(s.Standbys, canTakeOver) {
		return nil
	}
	if err := t.Switchover(ctx, "", "its update"); err != nil {
		// An open turn goes first in the next run, where this failure would keep all other hosts from their updates.
		t.marker.Baseline = earlier
		return err
	}
	return nil
}

// openTurn waits until the quorum can spare this host, and saves its baseline.
func (t *task) openTurn(ctx context.Context) (s api.Status, err error) {
	err = t.Within(ctx, step.ClusterTimeout, func() (err error) {
		s, err = t.Status(ctx)
		switch {
		case err != nil:
			return err
		case s.Pause != nil:
			return wait.Permanent(errors.New("the cluster is paused: `sudo relevo resume` ends that"))
		case step.HasKubernetes(s) && (s.Master == nil || s.Master.State != api.MasterServes):
			return errors.New("no master is serving: `relevo status` shows why")
		case t.Urgent, s.Quorum.Voters < 3: // the plan has warned
			return nil
		}
		return t.CheckSpareVote(ctx)
	})
	if err != nil {
		return s, err
	}
	if t.marker.Baseline == nil {
		t.marker.Baseline, err = t.captureBaseline(ctx, s)
		if err != nil {
			return s, err
		}
	}
	return s, t.saveMarker()
}

// finishTurn waits until the host is back at its baseline.
func (t *task) finishTurn(ctx context.Context) error {
	if t.marker.Baseline == nil {
		return nil
	}
	node, err := t.Node(ctx, api.NodeRequest{Name: t.Name, Uncordon: true})
	if err != nil {
		return err
	}
	if broken := t.newlyBroken(ctx); len(broken) > 0 && len(t.marker.Packages) > 0 {
		return broken[0]
	}
	if err := t.Yield(ctx, func() error { return t.awaitBaseline(ctx, node) }); err != nil {
		if len(t.marker.Packages) > 0 {
			err = fmt.Errorf("%w; packages installed: %.400s", err, strings.Join(t.marker.Packages, ", "))
		}
		return fmt.Errorf("%s has not recovered: %w", t.Config.Node, err)
	}
	t.cleanUpAfterUpgrade(ctx)
	t.closeTurn()
	return nil
}

// awaitBaseline waits until all works as it did before the turn, and the services that have moved are back.
func (t *task) awaitBaseline(ctx context.Context, node api.NodeState) error {
	verify := func() error { return t.verifyBaseline(ctx) }
	err := t.Within(ctx, step.ClusterTimeout, verify)
	if err != nil || len(t.marker.Moved) == 0 || node.Held { // Behind the owner's cordon they stay where they are.
		return err
	}
	t.awaitReturns(ctx)
	if err := t.Within(ctx, step.ClusterTimeout, verify); err != nil { // They have new pods.
		return err
	}
	t.awaitProtection(ctx)
	return nil
}

func (t *task) closeTurn() { t.marker = update.Marker{Skipped: t.marker.Skipped} }
