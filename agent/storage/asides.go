package storage

import (
	"context"
	"slices"

	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
)

// maxAsides is how many undecided ones a record keeps. All stay on their disks.
const maxAsides = 4

// retireStaleData takes the data on a former primary out of use: the host turns it into a copy, or sets it aside.
// Set-aside data that may have lost writes is noted in the record, for the owner to decide on.
func (t *Task) retireStaleData(ctx context.Context, host string) error {
	for _, stale := range t.Record.Stale {
		if stale.Place.Host == host && host != t.Record.Primary.Host {
			var aside string
			if err := t.RunOnHost(ctx, stale.Place, steps.Retire, steps.Args{Copy: stale.EqualCopy}, &aside); err != nil {
				return err
			}
			if stale.HasLostWrites && aside != "" {
				t.Record.Asides = append(t.Record.Asides[max(0, len(t.Record.Asides)-maxAsides+1):], plan.Aside{
					Host:        host,
					Name:        aside,
					Replacement: stale.Replacement,
				})
			}
		}
	}
	t.Record.ClearStale(host)
	return nil
}

// compareAsides drops from the record the set-aside data that equals the copy which replaced it, since no write was
// lost then. Each is compared once, and any failure counts as a difference.
func (t *Task) compareAsides(ctx context.Context) {
	var differing []plan.Aside
	for _, aside := range t.Record.Asides {
		if !aside.Uncompared() || !t.equalsReplacement(ctx, aside) {
			differing = append(differing, plan.Aside{Host: aside.Host, Name: aside.Name})
		}
	}
	t.Record.Asides = differing
}

func (t *Task) equalsReplacement(ctx context.Context, aside plan.Aside) bool {
	var old, present string
	copied := aside.Replacement
	return t.RunOnHost(ctx, plan.Place{
		Host: aside.Host,
		Disk: t.Record.Disk(aside.Host),
	}, steps.Digest, steps.Args{Copy: &copied.Copy, Aside: aside.Name}, &old) == nil &&
		t.RunOnHost(ctx, copied.Place, steps.Digest, steps.Args{Copy: &copied.Copy}, &present) == nil && old == present
}

// undecidedAsides returns the set-aside data that was found to differ from the copy which replaced it.
func undecidedAsides(record *plan.Record) []plan.Aside {
	return slices.DeleteFunc(slices.Clone(record.Asides), plan.Aside.Uncompared)
}
