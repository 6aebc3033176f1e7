package storage

import (
	"context"
	"slices"

	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
)

// maxAsides is how many undecided ones a record keeps. All stay on their disks.
const maxAsides = 4

// retire takes the stale data of a host out of use, if it has some.
func (t *Task) retire(ctx context.Context, host string) error {
	for _, s := range t.Record.Stale {
		if s.Place.Host == host && host != t.Record.On.Host {
			var aside string
			if err := t.OnHost(ctx, s.Place, steps.Retire, steps.Args{Copy: s.Same}, &aside); err != nil {
				return err
			}
			if s.Lost && aside != "" {
				t.Record.Asides = append(t.Record.Asides[max(0, len(t.Record.Asides)-maxAsides+1):], plan.Aside{Host: host, Name: aside, Replacement: s.Replacement})
			}
		}
	}
	t.Record.Retired(host)
	return nil
}

// compareAsides drops those with the same content as the copy that has replaced them: the operator has nothing to
// decide. Each is compared once, and any failure counts as a difference.
func (t *Task) compareAsides(ctx context.Context) {
	var differing []plan.Aside
	for _, a := range t.Record.Asides {
		if !a.Uncompared() || !t.equalsReplacement(ctx, a) {
			differing = append(differing, plan.Aside{Host: a.Host, Name: a.Name})
		}
	}
	t.Record.Asides = differing
}

func (t *Task) equalsReplacement(ctx context.Context, a plan.Aside) bool {
	var old, present string
	c := a.Replacement
	return t.OnHost(ctx, plan.Place{Host: a.Host, Disk: t.Record.Disk(a.Host)}, steps.Digest, steps.Args{Copy: &c.Copy, Aside: a.Name}, &old) == nil &&
		t.OnHost(ctx, c.Place, steps.Digest, steps.Args{Copy: &c.Copy}, &present) == nil && old == present
}

// undecidedAsides returns those that may have writes which the data lacks.
func undecidedAsides(r *plan.Record) []plan.Aside {
	return slices.DeleteFunc(slices.Clone(r.Asides), plan.Aside.Uncompared)
}
