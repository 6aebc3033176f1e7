package storage

import (
	"context"
	"errors"
	"fmt"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
)

// obstacleError is why `relevo lost` does not start a workload from its copy.
type obstacleError plan.Obstacle

func (e obstacleError) Error() string { return e.Why }

// checkRecovery returns an [obstacleError] if the pods need data that the copy lacks, or the scheduler would not put them
// on its host.
func (c *Controller) checkRecovery(ctx context.Context, record *plan.Record, place plan.Place) error {
	_, uncopied, err := c.findUncopied(ctx, record, place)
	if err != nil {
		return err
	}
	if uncopied != "" {
		return obstacleError{Why: uncopied, Override: api.RemedyRestorePartly}
	}
	host, err := c.schedulerView(ctx, record, place)
	if err == nil && host.Pinned != "" {
		return obstacleError{Why: cannotStart(place, host.Pinned)}
	}
	return err
}

// checkOrderedRecovery adds to checkRecovery what the host lacks, since `relevo lost` may have been typed for the sake of
// other workloads.
func (c *Controller) checkOrderedRecovery(ctx context.Context, record *plan.Record, place plan.Place) error {
	if err := c.checkRecovery(ctx, record, place); err != nil {
		return err
	}
	if why := c.knownLack(ctx, record, place); why != "" {
		return obstacleError{Why: cannotStart(place, why), Override: api.RemedyRestore}
	}
	return nil
}

func cannotStart(place plan.Place, why string) string {
	return fmt.Sprintf("its pods could not start on %s: %s", place.Host, why)
}

// checkRecoverable runs before a copy replaces the data of a lost primary. It notes the restore that the
// status suggests.
func (t *Task) checkRecoverable(ctx context.Context) error {
	work := t.Record.Work
	check := t.controller.checkOrderedRecovery
	if work.IsAutoFailover() || work.Returns { // Their decision has just examined the host.
		check = t.controller.checkRecovery
	}
	err := check(ctx, t.Record, work.Target)
	obstacle, _ := errors.AsType[obstacleError](err)
	t.updateState(func(state *workerState) { state.override = obstacle.Override })
	return err
}
