package takeover

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

// addressTries is the attempt from which a demotion whose units have stopped gives up releasing the
// virtual IP. The next master can take the address from a host that keeps it, but can only be
// promoted once this demotion is over.
const addressTries = 5

// Demote stops the control plane and releases the virtual IP. It tries again, whatever fails,
// until no unit is active or ctx ends, and returns nil only if no unit is active. It gives up on the virtual IP after
// addressTries attempts. The caller enforces the deadline of the lease: it may kill the control plane meanwhile.
func (t *Takeover) Demote(ctx context.Context) error {
	retry := wait.Backoff{First: 50 * time.Millisecond, Longest: time.Second}
	for attempt := 1; ; attempt++ {
		// The units stop first: clients get an error from a stopped API at once, but wait for a
		// vanished address. An address that cannot be released does not delay the stop.
		var errs []error
		if err := t.stopUnits(ctx); err != nil {
			errs = append(errs, fmt.Errorf("stop the control plane: %w", err))
		}
		releaseErr := t.ReleaseAddress(ctx)
		if releaseErr != nil {
			errs = append(errs, fmt.Errorf("release the virtual IP: %w", releaseErr))
		}
		// An error of the stop does not count, only what still runs: a unit may have been removed,
		// or the answer was lost.
		active, err := t.ControlPlane.AnyActive(ctx)
		stopped := err == nil && !active
		if stopped && (releaseErr == nil || attempt >= addressTries) {
			if len(errs) > 0 {
				t.Log.Warn("the control plane has stopped, with errors", "err", errors.Join(errs...))
			}
			return nil
		}
		errs = append(errs, err)
		pause := retry.Next()
		t.Log.Error("the demotion is not complete yet", "active", active, "retry", pause, "err", errors.Join(errs...))
		if !wait.For(ctx, pause) {
			return errors.Join(append(errs, ctx.Err())...)
		}
	}
}

// stopUnits stops the units, and kills them after StopGrace. After twice that time it stops waiting
// for systemd; the caller checks what still runs in any case.
func (t *Takeover) stopUnits(ctx context.Context) error {
	if t.StopGrace <= 0 {
		return t.ControlPlane.Stop(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*t.StopGrace)
	defer cancel()
	stopped := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		select {
		case <-stopped:
			return
		case <-ctx.Done():
			return
		case <-time.After(t.StopGrace):
		}
		t.Log.Info("the units did not stop in time and are killed", "after", t.StopGrace)
		if err := t.ControlPlane.Kill(ctx); err != nil {
			t.Log.Error("cannot kill the control plane", "err", err)
		}
	})
	err := t.ControlPlane.Stop(ctx)
	close(stopped)
	wg.Wait()
	return err
}

// RecordCleanStop records that the control plane was stopped cleanly. A failure is only logged: without the record, a
// later start assumes a power cut and raises the revisions, which is harmless.
func (t *Takeover) RecordCleanStop(ctx context.Context) {
	if err := t.runBounded(ctx, settleLimit, "noting that the control plane has stopped", t.Data.AfterStop); err != nil {
		t.Log.Warn("cannot note that the control plane has stopped; revisions may jump at its next start", "err", err)
	}
}

// ReleaseAddress releases the virtual IP, if there is one, without waiting for the control plane to stop.
func (t *Takeover) ReleaseAddress(ctx context.Context) error {
	if t.Address == nil {
		return nil
	}
	return t.Address.Release(ctx)
}
