package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

// AcceptLosses does what --accept-loss does, for each record that lacks writes, and returns a report. It makes no copy,
// so it needs no second host, and works while one is being made.
func (c *Controller) AcceptLosses(ctx context.Context) (string, error) {
	c.ordering.Lock()
	defer c.ordering.Unlock()
	if c.suspended.Load() {
		return "", ErrNotServing
	}
	var accepted []string
	var failures error
	for _, record := range c.knownRecords() {
		if record.LostWritesHost() == "" {
			continue
		}
		if err := c.acceptLossOf(ctx, record.Name); err != nil {
			failures = errors.Join(failures, fmt.Errorf("accept the loss of %s: %w", api.AppSubject(record.Name), err))
		} else {
			accepted = append(accepted, api.AppTitle(record.Name))
		}
	}
	if len(accepted) == 0 {
		return "no loss is left to accept", failures
	}
	slices.Sort(accepted)
	report := "kept the present data of " + strings.Join(accepted, ", ") + "; what their former hosts put aside stays there until you delete it"
	if failures != nil {
		return "", fmt.Errorf("%w; %s", failures, report)
	}
	return report, nil
}

// acceptLossOf changes one record, and tries again if its worker has written it meanwhile.
func (c *Controller) acceptLossOf(ctx context.Context, name string) (err error) {
	defer c.Enqueue(name)
	for range submitAttempts {
		var stored *Stored
		if stored, err = c.load(ctx, name); err != nil || stored.IsNew() {
			return err
		}
		if stored.HasDisruptiveWork() && !stored.Work.OnlyAwaitsPods() { // It may be a restore of those very writes.
			return errors.New(BusyMessage(name))
		}
		c.newDraft(Request{Order: api.Order{To: name}}, stored).acceptLoss()
		if err = c.save(ctx, stored); !kube.IsConflict(err) {
			break
		}
	}
	return err
}
