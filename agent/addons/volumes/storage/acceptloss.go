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
func (c *Controller) AcceptLosses(ctx context.Context) (api.Done, error) {
	c.ordering.Lock()
	defer c.ordering.Unlock()
	if c.suspended.Load() {
		return api.Done{}, ErrNotServing
	}
	var accepted []string
	var failures error
	reminder := ""
	for _, record := range c.knownRecords() {
		if len(record.EarlierData()) > 0 { // That is another loss, and may be all of its data.
			reminder += "; " + api.AppTitle(record.Name) + " still runs without its earlier data: " + record.EarlierAdvice()
		}
		if record.LostWritesHost() == "" {
			continue
		}
		if err := c.accept(ctx, record.Name, (*Draft).acceptLoss); err != nil {
			failures = errors.Join(failures, fmt.Errorf("accept the loss of %s: %w", api.AppSubject(record.Name), err))
		} else {
			accepted = append(accepted, api.AppTitle(record.Name))
		}
	}
	if len(accepted) == 0 {
		return api.Done{Text: "no service lacks writes after a start from its copy" + reminder, Unchanged: true}, failures
	}
	slices.Sort(accepted)
	report := "kept the present data of " + strings.Join(accepted, ", ") + "; what their former hosts put aside stays there until you delete it" + reminder
	if failures != nil {
		return api.Done{}, fmt.Errorf("%w; %s", failures, report)
	}
	return api.Done{Text: report}, nil
}

// AcceptLoss is [Controller.AcceptLosses] for one record.
func (c *Controller) AcceptLoss(ctx context.Context, name string) (string, error) {
	c.ordering.Lock()
	defer c.ordering.Unlock()
	if c.suspended.Load() {
		return "", ErrNotServing
	}
	if err := c.accept(ctx, name, (*Draft).acceptLoss); err != nil {
		return "", fmt.Errorf("accept the loss of %s: %w", api.AppSubject(name), err)
	}
	return "kept the present data of " + api.AppTitle(name) + "; what its former host put aside stays there until you delete it", nil
}

// AcceptNewStart lets some claims of a record go on without their earlier data, and returns a report.
func (c *Controller) AcceptNewStart(ctx context.Context, name string, claims []string) (string, error) {
	c.ordering.Lock()
	defer c.ordering.Unlock()
	if c.suspended.Load() {
		return "", ErrNotServing
	}
	err := c.accept(ctx, name, func(d *Draft) {
		for _, claim := range claims {
			d.Record.SettleEarlier(claim)
		}
	})
	if err != nil {
		return "", fmt.Errorf("accept the new start of %s: %w", api.AppSubject(name), err)
	}
	return api.AppTitle(name) + " goes on without the earlier data of " + api.SomeOf(claims) +
		"; that stays in a Released PersistentVolume until you delete it, and its copies expire", nil
}

// accept changes one record, and tries again if its worker has written it meanwhile.
func (c *Controller) accept(ctx context.Context, name string, change func(*Draft)) (err error) {
	defer c.Enqueue(name)
	for range submitAttempts {
		var stored *Stored
		if stored, err = c.load(ctx, name); err != nil || stored.IsNew() {
			return err
		}
		// Other work may be a restore of that very data. A protect is none, and its first copy can take hours.
		if stored.HasDisruptiveWork() && !stored.Work.OnlyAwaitsPods() && stored.Work.Verb != api.VerbVolumeProtect {
			return errors.New(busyMessage(name))
		}
		change(c.newDraft(Request{Order: api.Order{To: name}}, stored))
		if err = c.save(ctx, stored); !kube.IsConflict(err) {
			break
		}
	}
	return err
}
