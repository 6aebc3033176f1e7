package storage

import (
	"context"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
)

// noteAside remembers a host whose warning names a directory that it has put aside. Warnings end with the next work.
func (t *Task) noteAside(host, warning string) {
	if steps.ReportsAside(warning, t.Record.Name) && !slices.Contains(t.Record.AsideOn, host) {
		t.Record.AsideOn = append(t.Record.AsideOn, host)
	}
}

// planDiscard lists the set-aside data on the hosts that answer, for its deletion. It refuses while some of it may still
// be needed.
func (d *Draft) planDiscard(ctx context.Context) error {
	record := d.Record
	switch {
	case !d.Request.Admin:
		d.Refuse("deleting data needs an admin: use sudo")
	case record.LostWritesHost() != "":
		d.Refuse("%s has writes that the present data lacks: first go back to them, or keep the present data", record.LostWritesHost())
	case record.ReturnTo.Host != "":
		d.Refuse("it returns to the data on %s if its pods do not start: try again when they have", record.ReturnTo.Host)
	}
	hosts, err := d.Survey(ctx, record, steps.Args{ListRestorePoints: true})
	if err != nil || d.Refused() {
		return err
	}
	for _, host := range hosts {
		for _, name := range slices.Sorted(maps.Keys(host.Asides)) {
			if strings.HasPrefix(name, steps.AsidePrefix) {
				d.discards = append(d.discards, plan.Aside{Host: host.Host, Name: name})
				d.Plan.Goes = append(d.Plan.Goes, filepath.Join(steps.Dir(record.Name, record.Disk(host.Host)), name)+" on "+host.Host)
			}
		}
	}
	record.AsideOn = slices.DeleteFunc(slices.Clone(record.AsideOn), func(host string) bool {
		if slices.ContainsFunc(d.discards, func(a plan.Aside) bool { return a.Host == host }) {
			return false
		}
		silent := plan.HostNamed(hosts, host).Now.IsZero() && !d.Hosts.WasRemoved(host)
		if silent {
			d.Warn(host + " does not answer, and keeps what it has put aside")
		}
		return !silent
	})
	return nil
}

// discard deletes the set-aside data that the plan has listed.
func (t *Task) discard(ctx context.Context) error {
	record := t.Record
	for _, aside := range record.Work.Discards {
		place := plan.Place{Host: aside.Host, Disk: record.Disk(aside.Host)}
		if err := t.RunOnHost(ctx, place, steps.Discard, steps.Args{Aside: aside.Name}, nil); err != nil {
			return err
		}
	}
	record.AsideOn = slices.DeleteFunc(slices.Clone(record.AsideOn), func(host string) bool {
		return slices.ContainsFunc(record.Work.Discards, func(a plan.Aside) bool { return a.Host == host })
	})
	return nil
}
