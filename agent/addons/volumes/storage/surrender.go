package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// A primary whose disk has failed keeps renewing its lease, since its pods may serve from memory. Only when the volume
// can move does the master ask it to surrender the lease. The failover is otherwise the same as for a lost host.

// suspectsPrimaryDisk reports whether the primary answers, and gossip or the last copy says that its disk has failed.
func (c *Controller) suspectsPrimaryDisk(state workerState) bool {
	primary := state.record.Primary.Host
	return diskFailed(c.Hosts, primary) || (c.Hosts.Alive(primary) && isDataDiskError(state.copyErr, primary))
}

// confirmFailedDisk asks the primary whether its system disk or the disk with the data has failed. It fails if that
// host does not answer.
func (c *Controller) confirmFailedDisk(ctx context.Context, state workerState) (bool, error) {
	primary := state.record.Primary
	var reply SurrenderReply
	err := c.Hosts.Call(ctx, primary.Host, PathLeaseSurrender, Surrender{}, &reply)
	var facts steps.Facts
	if err == nil && !reply.DiskFailed {
		err = c.Hosts.Ask(ctx, primary.Host, steps.Look, steps.Args{Name: state.record.Name, Disk: primary.Disk, Revision: state.revision}, &facts)
	}
	if err != nil {
		return false, fmt.Errorf("ask %s about its disk: %w", primary.Host, err)
	}
	return reply.DiskFailed || facts.DiskFailed, nil
}

// judgeFailedDisk replaces the decision in a guard's report, unless the primary finds its disks sound.
func (c *Controller) judgeFailedDisk(ctx context.Context, state workerState, report *guardReport) {
	failed, err := c.confirmFailedDisk(ctx, state)
	if err != nil {
		report.decision = plan.Decision{Reason: plan.ReasonProbeFailed, Err: err}
	}
	if !failed || !report.alive {
		return
	}
	report.diskFailedAt = cmp.Or(state.guard.diskFailedAt, time.Now())
	disk := &plan.FailedDisk{For: time.Since(report.diskFailedAt)}
	if !diskFailed(c.Hosts, report.host) { // A data disk may only be late after a boot.
		disk.Least = c.Hosts.VolumeLease().ExpiryWait()
	}
	report.decision = c.observeAndDecide(ctx, state, func(record *plan.Record, seen plan.Observation) plan.Decision {
		seen.FailedDisk = disk
		return plan.DecideFailover(record, seen)
	})
}

// surrender returns nil when the primary has frozen the workload's pods. They stay frozen unless the work is rolled back.
func (t *Task) surrender(ctx context.Context) error {
	if offRevoke {
		return nil
	}
	primary := t.Record.Primary.Host
	return t.Retry(ctx, revokeLimit, func(ctx context.Context) error {
		if !t.Hosts.Alive(primary) {
			return wait.Permanent(fmt.Errorf("%s %w", primary, errNoAnswer))
		}
		pods, err := t.controller.podsToFence(ctx, t.Record)
		if err != nil {
			return err
		}
		fenced := &FencedPods{Name: t.Record.Name, Revision: t.stored.stamp.Revision, Voters: t.Hosts.VoterNames(), Pods: pods}
		if err := t.Hosts.Call(ctx, primary, PathLeaseSurrender, Surrender{Pods: fenced}, nil); err != nil {
			return fmt.Errorf("%s has not stopped the pods: %w", primary, err)
		}
		return nil
	})
}

// orderLost carries out `relevo lost`. The host has to be off, unless it has workloads on a failed disk.
func (s *Service) orderLost(ctx context.Context, order api.Order, done api.Done) (api.Done, error) {
	begun, err := s.LeaveFailedDisk(ctx, order.To)
	if len(begun) == 0 {
		// Its plug may just have been pulled.
		done, offErr := s.mastership.MarkLost(ctx, order, done)
		if offErr == nil {
			return done, nil
		}
		return done, cmp.Or(err, offErr)
	}
	done.Text = order.To + " has a failed disk, so its agent ends the pods of " + strings.Join(begun, ", ") +
		". They start from their copies: `relevo app` and `relevo volume` show them"
	if err != nil {
		return done, fmt.Errorf("%s; but %w", done.Text, err)
	}
	return done, nil
}

// LeaveFailedDisk begins to move each workload whose data is on a failed disk of a host, and returns those that move.
func (s *Service) LeaveFailedDisk(ctx context.Context, host string) (begun []string, failure error) {
	controller, states := s.workerStates()
	if controller == nil {
		return nil, nil
	}
	controller.loads.forget() // also for the workers, which check the second host if this one is off
	for _, state := range states {
		record := &state.record
		if record.Primary.Host != host || record.Removed || record.HasNoClaimsLeft() || !controller.suspectsPrimaryDisk(state) {
			continue
		}
		failed, err := controller.confirmFailedDisk(ctx, state)
		for attempt := 0; failed && attempt < submitAttempts; attempt++ {
			if err = controller.beginLeaving(ctx, record.Name, host); !kube.IsConflict(err) {
				break
			}
		}
		if err != nil {
			failure = cmp.Or(failure, fmt.Errorf("%s stays: %w; %s", api.AppSubject(record.Name), err, adviseAfterRefusal(record, err)))
		} else if failed {
			begun = append(begun, api.AppSubject(record.Name))
		}
	}
	return begun, failure
}

// adviseAfterRefusal returns what to type when a workload has stayed on a failed disk.
func adviseAfterRefusal(record *plan.Record, err error) string {
	host := record.Primary.Host
	again := "type `sudo relevo lost " + host + "` again"
	obstacle, found := errors.AsType[obstacleError](err)
	switch {
	case !found:
		return again + ", and cut the power of " + host + " first if it is refused once more"
	case obstacle.Override != "":
		return "fix that, and " + again + "; to start it nevertheless, type that with " + host + " off, and then " +
			plan.RestoreCommand(record.Name, obstacle.Override)
	}
	return "fix that, and " + again
}

// beginLeaving saves the work that takes one workload from the failed disk of a host.
func (c *Controller) beginLeaving(ctx context.Context, name, host string) error {
	c.ordering.Lock()
	defer c.ordering.Unlock()
	stored, err := c.load(ctx, name)
	switch {
	case err != nil:
		return err
	case c.suspended.Load():
		return ErrNotServing
	case stored.Primary.Host != host || stored.RevokesLease(): // It is on its way.
		return nil
	case stored.Copy == nil || !Usable(c.Hosts, stored.Copy.Place.Host):
		return errors.New("no host that answers has a usable copy")
	}
	if err := c.checkOrderedRecovery(ctx, &stored.Record, stored.Copy.Place); err != nil {
		return err
	}
	if !stored.LeaveFailedDisk(c.workloadOf(name), c.Hosts.Now().UTC(), jobs.NewID()) {
		return errors.New("other work on it has not been finished")
	}
	defer c.Enqueue(name)
	return c.save(ctx, stored)
}
