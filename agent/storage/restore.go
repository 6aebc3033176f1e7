package storage

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
)

// The flags by which an operator accepts a loss.
const (
	flagInPlace          = " --in-place"
	flagWithoutHostPaths = " --without-host-paths"
	flagAcceptLoss       = " --accept-loss"
	flagAcceptEmpty      = " --accept-empty"
)

// RestoreCommand returns the command that restores some data, in backquotes.
func RestoreCommand(name, flags string) string {
	return api.AppCommand("restore", name, flags)
}

// PlanRestore plans to replace the data by a copy, or by that of a backup.
func (d *Draft) PlanRestore(ctx context.Context) (err error) {
	if d.Request.App.Backup != nil {
		err = d.planFromBackup(ctx)
		d.Plan.BackupBoard, d.Plan.BackupDisk = d.Target.Host, d.Target.Disk
	} else if d.RequireHost() {
		err = d.planFromCopy(ctx)
	}
	if err != nil {
		return err
	}
	return d.checkLeftBehind(ctx)
}

// planFromCopy chooses among what is on the disks. It names the others, too: the newest may have the damage already.
func (d *Draft) planFromCopy(ctx context.Context) error {
	look := steps.Args{List: true}
	name := d.Request.App.Copy
	if shrunk := d.Record.Shrunk; name == "" && shrunk != nil && d.Record.Half == nil && d.Hosts.Alive(d.Record.On.Host) {
		name = shrunk.Before
		d.Plan.Warnings = append(d.Plan.Warnings, name+" is the last copy from before the data was emptied")
	}
	_, asked, _ := strings.Cut(name, "/")
	look.Number, _ = strconv.Atoi(asked) // Else it names no generation.
	hosts, err := d.Survey(ctx, d.Record, look)
	if err != nil {
		return err
	}
	offers := d.Record.Offers(hosts)
	chosen, found := d.Record.Newest(hosts)
	if name != "" {
		i := slices.IndexFunc(offers, func(o plan.Offer) bool { return strings.EqualFold(o.Name(), name) })
		if found = i >= 0; found {
			chosen = offers[i]
		}
	}
	choice := "--copy takes one of these, as listed"
	if len(offers) == 0 {
		choice = "--from FILE takes the data of a backup, and " + d.controller.names(d.Record.Name).GiveUp + " gives it up"
	}
	for _, o := range offers {
		d.Plan.Copies = append(d.Plan.Copies, api.AppCopy{Name: o.Name(), At: o.At, Size: o.Size, Version: o.Version, Aside: o.Aside != "", Altered: o.Altered})
	}
	slices.SortStableFunc(d.Plan.Copies, func(a, b api.AppCopy) int { return b.At.Compare(a.At) })
	recorded := d.Record.Copy
	switch {
	case !found && name != "":
		d.Refuse("no reachable host has the copy %.70q; %s", name, choice)
	case name == "" && recorded != nil && !d.Hosts.Alive(recorded.Place.Host):
		d.Refuse("%s, which has the newest copy, does not answer: switch it on; or %s", recorded.Place.Host, choice)
	case !found:
		d.Refuse("no reachable host has a regular copy of %s; %s", api.AppSubject(d.Record.Name), choice)
	case chosen.Altered && d.Request.App.Copy == "":
		d.Refuse("the files of the copy on %s were changed outside relevo, so it is taken only by name; %s", chosen.Where.Host, choice)
	case chosen.Where.Absent != "":
		d.Refuse("%s cannot run %s: %s", chosen.Where.Host, api.AppSubject(d.Record.Name), chosen.Where.Absent)
	default:
		if d.Request.App.Copy == "" {
			d.Plan.Warnings = append(d.Plan.Warnings, "if the data was damaged before this copy was made, choose an older one: "+choice)
		}
		d.startFrom(chosen)
		d.warnOfClaimAges(chosen.At, offers)
	}
	return nil
}

func (d *Draft) startFrom(o plan.Offer) {
	d.Target, d.from.Number, d.from.Aside = o.Where.Place, o.Number, o.Aside
	if recorded := d.Record.Copy; recorded != nil && recorded.Sum == o.Sum {
		o.At = copied(d.Record, d.controller.memoOf(d.Record.Name))
	}
	age := d.Hosts.Now().Sub(o.At).Round(time.Second)
	from := fmt.Sprintf("a copy that is %v old", age)
	if o.Aside != "" {
		from = fmt.Sprintf("the data that was put aside %v ago", age)
	}
	d.Plan.Warnings = append(d.Plan.Warnings, fmt.Sprintf("%s starts on %s from %s; %s puts its data aside", api.AppSubject(d.Record.Name), d.Target.Host, from, d.Record.On.Host))
	if o.Altered {
		d.Plan.Warnings = append(d.Plan.Warnings, "the files that this copy is built from were changed outside relevo")
	}
	if version := d.Record.Release.Info.Version; o.Version != "" && o.Version != version {
		d.Plan.Warnings = append(d.Plan.Warnings, "the data was written by version "+o.Version+", and "+version+" gets it")
	}
	switch {
	case o.Aside != "" || o.Size <= o.Where.Room:
	case o.Number != 0 && o.Number != lastNumber(o.Where.Facts):
		d.Refuse("the disk of %s has no room for the %d MB of that copy: free some", d.Target.Host, o.Size>>20+1)
	default:
		d.planInPlace(o.Where, len(o.Where.Copies) > 1, RestoreCommand(d.Record.Name, flagInPlace))
	}
}

func lastNumber(f steps.Facts) (last int) {
	for n := range f.Copies {
		last = max(last, n)
	}
	return last
}

// planInPlace plans for a host that has no room for the data beside its copy, so that the copy has to become the data.
func (d *Draft) planInPlace(host *plan.HostInfo, hasOlder bool, command string) {
	if hasOlder && (d.Request.App.InPlace == nil || !*d.Request.App.InPlace) {
		d.Refuse("the disk of %s has no room for the data beside its copies: free some; or type %s, which deletes the older copies there", host.Host, command)
		return
	}
	d.from.InPlace = true
	if hasOlder {
		d.Plan.Goes = append(d.Plan.Goes, "the older copies on "+host.Host)
	}
	d.Plan.Warnings = append(d.Plan.Warnings, "without room for both, the copy on "+host.Host+" becomes the data")
}

// checkRoomForMove checks the room on the host that was chosen.
func (d *Draft) checkRoomForMove(hosts []plan.HostInfo, size int64) {
	host := &hosts[slices.IndexFunc(hosts, func(b plan.HostInfo) bool { return b.Host == d.Target.Host })]
	if roomToStart(*host, size) > host.Room || d.Request.App.InPlace != nil && *d.Request.App.InPlace {
		d.planInPlace(host, host.Newest != nil, api.AppCommand("move", d.Record.Name, "--to", host.Host, flagInPlace))
	}
}

// checkLeftBehind refuses to start the pods on another host without the data that only their present one has.
func (d *Draft) checkLeftBehind(ctx context.Context) error {
	record, to := d.Record, d.Target
	if to.Host == "" || to.Node == record.On.Node {
		return nil
	}
	templates, err := d.workload.Templates(ctx, record)
	if err != nil {
		return err
	}
	tied, err := d.workload.Tied(ctx, record, to)
	if err != nil {
		return err
	}
	switch uncopied := templates.Uncopied(); {
	case d.Request.App.WithoutHostPaths:
		d.Note(uncopied, tied)
	case uncopied != "":
		d.Refuse("%s: copy it from %s to %s if it is needed, and repeat the command with%s", uncopied, record.On.Host, to.Host, flagWithoutHostPaths)
	case tied != "":
		d.Refuse("%s, so it could not start on %s: protect that claim, too; or add%s, and the pod waits", tied, to.Host, flagWithoutHostPaths)
	}
	d.Note(templates.Devices())
	return nil
}

// CheckData refuses to start an application whose data is not there: its pod would wait for ever.
func (d *Draft) CheckData(ctx context.Context) {
	var f steps.Facts
	on := d.Record.On
	switch {
	case !d.Hosts.Alive(on.Host) || d.Hosts.Ask(ctx, on.Host, steps.Look, steps.Args{Name: d.Record.Name, Disk: on.Disk}, &f) != nil:
	case f.Unfit != "" && !f.HasData:
		d.Refuse("%s: %s", on.Host, f.Unfit)
	case !f.HasData:
		d.Refuse("%v", d.controller.dataGone(d.Record))
	}
}

// warnOfClaimAges names the claims that are newer than the data of a restore. It also names the last of the offers from before a
// claim: if that was deleted and created again, the later ones lack its former data.
func (d *Draft) warnOfClaimAges(copied time.Time, offers []plan.Offer) {
	var newer []string
	for _, c := range d.Record.Claims {
		if c.FirstCopy.IsZero() || copied.Before(c.FirstCopy) {
			newer = append(newer, c.Name)
			continue
		}
		var last plan.Offer
		for _, o := range offers {
			if o.Aside == "" && o.At.Before(c.FirstCopy) && o.At.After(last.At) {
				last = o
			}
		}
		if last.Where != nil {
			d.Plan.Warnings = append(d.Plan.Warnings, "if the claim "+c.Name+" has replaced a deleted one, --copy "+last.Name()+" is from before that")
		}
	}
	if len(newer) > 0 {
		d.Plan.Warnings = append(d.Plan.Warnings, "claims that were created or restored after that data was copied: "+api.SomeOf(newer)+
			"; each gets what the data has under its name, and starts empty if there is nothing")
	}
}
