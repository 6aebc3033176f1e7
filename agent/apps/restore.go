package apps

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/apps/plan"
)

// The flags by which an operator accepts a loss.
const (
	flagInPlace          = " --in-place"
	flagWithoutHostPaths = " --without-host-paths"
	flagAcceptEmpty      = " --accept-empty"
)

func restoreCommand(name, flags string) string {
	return api.AppCommand("restore", name, flags)
}

func giveUpCommand(name string) string {
	if api.AppNamespace(name) != "" {
		return api.AppCommand("unprotect", name)
	}
	return api.AppCommand("remove", name, "--purge")
}

// planRestore chooses among what is on the disks. It names the others, too: the newest may have the damage already.
func (d *draft) planRestore(ctx context.Context) error {
	look := data.Args{List: true}
	name := d.App.Copy
	if shrunk := d.s.Shrunk; name == "" && shrunk != nil && d.s.Half == nil && d.alive(d.s.On.Board) {
		name = shrunk.Before
		d.Warnings = append(d.Warnings, name+" is the last copy from before the data was emptied")
	}
	_, asked, _ := strings.Cut(name, "/")
	look.Number, _ = strconv.Atoi(asked) // Else it names no generation.
	hosts, err := d.survey(ctx, &d.s.Record, look)
	if err != nil {
		return err
	}
	offers := d.s.Offers(hosts)
	chosen, found := d.s.Newest(hosts)
	if name != "" {
		i := slices.IndexFunc(offers, func(o plan.Offer) bool { return strings.EqualFold(o.Name(), name) })
		if found = i >= 0; found {
			chosen = offers[i]
		}
	}
	choice := "--copy takes one of these, as listed"
	if len(offers) == 0 {
		choice = "--from FILE takes the data of a backup, and " + giveUpCommand(d.Name) + " gives it up"
	}
	for _, o := range offers {
		d.Copies = append(d.Copies, api.AppCopy{Name: o.Name(), At: o.At, Size: o.Size, Version: o.Version, Aside: o.Aside != "", Altered: o.Altered})
	}
	recorded := d.s.Copy
	switch {
	case !found && name != "":
		d.refuse("no reachable host has the copy %.70q; %s", name, choice)
	case name == "" && recorded != nil && !d.alive(recorded.Place.Board):
		d.refuse("%s, which has the newest copy, does not answer: switch it on; or %s", recorded.Place.Board, choice)
	case !found:
		d.refuse("no reachable host has a regular copy of %s; %s", d.Name, choice)
	case chosen.Altered && d.App.Copy == "":
		d.refuse("the files of the copy on %s were changed outside relevo, so it is taken only by name; %s", chosen.Host.Board, choice)
	case chosen.Host.Absent != "":
		d.refuse("%s cannot run %s: %s", chosen.Host.Board, d.Name, chosen.Host.Absent)
	default:
		d.Warnings = append(d.Warnings, "a copy that was made after the damage has it, too; "+choice)
		d.startFrom(chosen)
		d.warnOfClaimAges(chosen.At, offers)
	}
	return nil
}

func (d *draft) startFrom(o plan.Offer) {
	d.to, d.from.Number, d.from.Aside = o.Host.Place, o.Number, o.Aside
	if recorded := d.s.Copy; recorded != nil && recorded.Sum == o.Sum {
		o.At = copied(&d.s.Record, d.memoOf(d.Name))
	}
	age := d.hosts.Now().Sub(o.At).Round(time.Second)
	d.Warnings = append(d.Warnings, fmt.Sprintf("%s starts on %s from a copy that is %v old; %s puts its data aside", d.Name, d.to.Board, age, d.s.On.Board))
	if o.Altered {
		d.Warnings = append(d.Warnings, "the files that this copy is built from were changed outside relevo")
	}
	if version := d.s.Release.Info.Version; o.Version != "" && o.Version != version {
		d.Warnings = append(d.Warnings, "the data was written by version "+o.Version+", and "+version+" gets it")
	}
	switch {
	case o.Aside != "" || o.Size <= o.Host.Room:
	case o.Number != 0 && o.Number != lastNumber(o.Host.Facts):
		d.refuse("the disk of %s has no room for the %d MB of that copy: free some", d.to.Board, o.Size>>20+1)
	default:
		d.planInPlace(o.Host, len(o.Host.Copies) > 1, restoreCommand(d.Name, flagInPlace))
	}
}

func lastNumber(f data.Facts) (last int) {
	for n := range f.Copies {
		last = max(last, n)
	}
	return last
}

// planInPlace plans for a host that has no room for the data beside its copy, so that the copy has to become the data.
func (d *draft) planInPlace(host *plan.Board, hasOlder bool, command string) {
	if hasOlder && (d.App.InPlace == nil || !*d.App.InPlace) {
		d.refuse("the disk of %s has no room for the data beside its copies: free some; or type %s, which deletes the older copies there", host.Board, command)
		return
	}
	d.from.InPlace = true
	if hasOlder {
		d.Goes = append(d.Goes, "the older copies on "+host.Board)
	}
	d.Warnings = append(d.Warnings, "without room for both, the copy on "+host.Board+" becomes the data")
}

// planMove checks the room on the host that was chosen.
func (d *draft) planMove(hosts []plan.Board, size int64) {
	host := &hosts[slices.IndexFunc(hosts, func(b plan.Board) bool { return b.Board == d.to.Board })]
	need := 2 * size
	if host.Newest != nil {
		need -= min(size, host.Newest.Size)
	}
	if need > host.Room || d.App.InPlace != nil && *d.App.InPlace {
		d.planInPlace(host, host.Newest != nil, api.AppCommand("move", d.Name, "--to", host.Board, flagInPlace))
	}
}

// checkHostPaths refuses to start the application on another host without the data that only its present one has.
func (d *draft) checkHostPaths(ctx context.Context) error {
	to := d.moveTo()
	if to.Board == "" || to.Node == d.s.On.Node {
		return nil
	}
	workloads, err := d.workloads(ctx, &d.s.Record)
	switch uncopied := workloads.Uncopied(); {
	case uncopied == "":
	case d.App.WithoutHostPaths:
		d.Warnings = append(d.Warnings, uncopied)
	default:
		d.refuse("%s: copy it from %s to %s if it is needed, and repeat the command with%s", uncopied, d.s.On.Board, to.Board, flagWithoutHostPaths)
	}
	return err
}

// checkData refuses to start an application whose data is not there: its pod would wait for ever.
func (d *draft) checkData(ctx context.Context) {
	var f data.Facts
	on := d.s.On
	switch {
	case !d.alive(on.Board) || d.hosts.Ask(ctx, on.Board, data.Look, data.Args{Name: d.Name, Disk: on.Disk}, &f) != nil:
	case f.Unfit != "" && !f.HasData:
		d.refuse("%s: %s", on.Board, f.Unfit)
	case !f.HasData:
		d.refuse("%v", dataGone(&d.s.Record))
	}
}
