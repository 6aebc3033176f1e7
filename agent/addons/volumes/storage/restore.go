package storage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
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
		d.Plan.BackupBoard = d.Target.Host
		d.Plan.BackupDisk = d.Target.Disk
	} else if d.RequirePrimary() {
		err = d.planFromCopy(ctx)
	}
	if err != nil {
		return err
	}
	return d.checkLeftBehind(ctx)
}

// planFromCopy chooses the copy to restore: the one named by --copy, else the last before the data was emptied, else
// the newest. The plan lists all others, since the newest may have the damage already. A confirmed plan keeps its choice.
func (d *Draft) planFromCopy(ctx context.Context) error {
	look := steps.Args{ListRestorePoints: true, SplitAt: d.Record.SplitAt}
	if dispute := d.Record.Dispute; dispute != nil {
		look.Disputed = dispute.Number
	}
	name := d.Request.App.Copy
	shrunk := d.Record.Shrunk
	// Shrunk is set if the data lost most of its size between two copies; Before names the earlier copy. That is the
	// default, unless the restore is to recover from an unfinished update (PendingRelease) or a lost primary.
	if name == "" && shrunk != nil && d.Record.PendingRelease == nil && d.Hosts.Alive(d.Record.Primary.Host) {
		name = shrunk.Before
		d.Warn(name + " is the last copy from before the data was emptied")
	}
	wanted := cmp.Or(d.Request.App.Copy, d.Request.confirmedChoice(), name)
	_, onHost, _ := strings.Cut(wanted, "/")
	look.Number, _ = strconv.Atoi(onHost) // The name is HOST/NUMBER for a copy. Set-aside data has no number, and gives 0.
	if steps.IsInherited(onHost) {
		look.Aside = onHost
	}
	hosts, err := d.Survey(ctx, d.Record, look)
	if err != nil {
		return err
	}
	points := d.Record.RestorePoints(hosts)
	chosen, found := d.Record.NewestCopy(hosts)
	if wanted != "" {
		i := slices.IndexFunc(points, func(p plan.RestorePoint) bool { return strings.EqualFold(p.Name(), wanted) })
		found = i >= 0
		if found {
			chosen = points[i]
		}
	}
	advice := "--copy takes one of these, as listed"
	if len(points) == 0 {
		advice = "--from FILE takes the data of a backup, and " + d.controller.namesOf(d.Record.Name).GiveUpCommand + " gives it up"
	}
	d.listRestorePoints(points)
	// If the newest copy is out of reach, refuse: only the operator may choose an older one, which loses more writes.
	lastCopy := d.Record.Copy
	primary := plan.HostNamed(hosts, d.Record.Primary.Host)
	primaryTakesPods := primary.Host != "" && cmp.Or(primary.Unavailable, primary.DiskProblem, primary.Pinned) == "" &&
		d.Record.PendingRelease == nil
	fallback := d.Record.Primary // gets the data if the pods cannot run beside the copy
	if !primaryTakesPods {
		fallback = plan.Place{}
	}
	if d.controller.PrimaryIsOff(d.Record) && d.Record.PendingRelease == nil {
		fallback = d.Record.ChooseEquippedHost(hosts)
	}
	switch {
	case !found && wanted != "" && d.Request.Digest != "": // The refusal comes without the list.
		d.Refuse("no reachable host has the copy %.70q any more: %s lists the others", wanted, RestoreCommand(d.Record.Name, "--dry-run"))
	case !found && wanted != "":
		d.Refuse("no reachable host has the copy %.70q; %s", wanted, advice)
	case name == "" && lastCopy != nil && diskFailed(d.Hosts, lastCopy.Place.Host):
		d.Refuse("the disk of %s, which has the newest copy, has failed: %s", lastCopy.Place.Host, advice)
	case name == "" && lastCopy != nil && !d.Hosts.Alive(lastCopy.Place.Host):
		d.Refuse("%s, which has the newest copy, does not answer: switch it on; or %s", lastCopy.Place.Host, advice)
	case !found:
		d.Refuse("no reachable host has a regular copy of %s; %s", api.AppSubject(d.Record.Name), advice)
	case chosen.Altered && d.Request.App.Copy == "":
		d.Refuse("the files of the copy on %s were changed outside relevo, so it is taken only by name; %s",
			chosen.Location.Host, advice)
	case chosen.Location.Unavailable != "":
		d.Refuse("%s cannot run %s: %s", chosen.Location.Host, api.AppSubject(d.Record.Name), chosen.Location.Unavailable)
	case chosen.Location.Pinned != "" && primary.DiskProblem != "":
		d.Refuse("%s, and %s cannot take the data: %s", chosen.Location.Pinned, primary.Host, primary.DiskProblem)
	case chosen.Location.Pinned != "" && fallback.Host == "":
		d.Refuse("%s cannot run %s: %s; change that, and try again",
			chosen.Location.Host, api.AppSubject(d.Record.Name), chosen.Location.Pinned)
	default:
		if cmp.Or(chosen.Location.Pinned, chosen.Location.Lacks) != "" && fallback.Host != "" {
			d.onward = fallback
		} else {
			d.Warn(chosen.Location.Lacks)
		}
		if name == "" && len(points) > 1 && Usable(d.Hosts, d.Record.Primary.Host) { // Damage or a loss is then the likely reason.
			d.warnOfLostWrites(points)
			d.Warn("if the data was damaged before this copy was made, choose an older one from the list; the command takes it with --copy")
		}
		d.planRestorePoint(chosen)
		d.warnOfClaimAges(chosen.At, points)
	}
	return nil
}

// warnOfLostWrites names the set-aside data on which the owner has yet to decide. No copy has its last writes.
func (d *Draft) warnOfLostWrites(points []plan.RestorePoint) {
	for _, point := range points {
		isPoint := func(a plan.Aside) bool { return a.Host == point.Location.Host && a.Name == point.Aside }
		if slices.ContainsFunc(d.Record.Asides, isPoint) {
			d.Warn("no copy has the last writes on " + point.Location.Host + ": to go back to them, add --copy " + point.Name())
		}
	}
}

// listRestorePoints adds the copies and set-aside data that the operator can choose from to the plan, newest first.
func (d *Draft) listRestorePoints(points []plan.RestorePoint) {
	for _, point := range points {
		d.Plan.Copies = append(d.Plan.Copies, api.AppCopy{
			Name:    point.Name(),
			At:      point.At,
			Size:    point.Size,
			Version: point.Version,
			Aside:   point.WasSetAside(),
			Altered: point.Altered,
		})
	}
	slices.SortStableFunc(d.Plan.Copies, func(a, b api.AppCopy) int { return b.At.Compare(a.At) })
}

// planRestorePoint makes a restore point the source of the restore. It warns of its age and version, and checks that
// its host has room.
func (d *Draft) planRestorePoint(point plan.RestorePoint) {
	d.Target = point.Location.Place
	d.source.Number = point.Number
	d.source.Aside = point.Aside
	d.ActsOn(point.Content())
	if !point.WasSetAside() {
		d.RestoresFrom = point.At
	}
	// The last copy may have been found equal to the data after it was made. Its age counts from then.
	if recorded := d.Record.Copy; recorded != nil && recorded.SameSource(point.Copy) {
		point.At = copyCurrentAt(d.Record, d.controller.stateOf(d.Record.Name))
	}
	age := api.Age(d.Hosts.Now().Sub(point.At))
	from := fmt.Sprintf("a copy that is %v old", age)
	if point.Number != 0 {
		d.choice = point.Name()
		from += " (" + point.Name() + ")"
	}
	if point.WasSetAside() {
		from = fmt.Sprintf("the data that was put aside %v ago", age)
	}
	d.Warn(fmt.Sprintf("%s starts on %s from %s; %s puts its data aside",
		api.AppSubject(d.Record.Name), cmp.Or(d.onward, d.Target).Host, from, d.Record.Primary.Host))
	if point.Altered {
		d.Warn("the files that this copy is built from were changed outside relevo")
	}
	if version := d.Record.Release.Info.Version; point.Version != "" && point.Version != version {
		d.Warn("the data was written by version " + point.Version + ", and " + version + " gets it")
	}
	switch {
	case point.WasSetAside() || point.Size <= point.Location.Room:
		// It fits, or is only renamed.
	case steps.IsInherited(point.Aside), point.Number != 0 && point.Number != point.Location.NewestNumber():
		// Without room for a duplicate, the copy itself has to become the data. Only the newest can; 0 also names it.
		d.Refuse("the disk of %s has no room for the %d MB of that copy: free some", d.Target.Host, point.Size>>20+1)
	default:
		hasOlderCopies := len(point.Location.Copies) > 1
		d.planInPlace(point.Location, hasOlderCopies, RestoreCommand(d.Record.Name, flagInPlace))
	}
}

// planInPlace plans to turn a host's newest copy into the live data without duplicating it, to save disk space. Doing
// so deletes the host's older copies. If there are any (hasOlder), the request is refused unless it has --in-place; the
// refusal tells the operator to type command.
func (d *Draft) planInPlace(host *plan.HostInfo, hasOlder bool, command string) {
	if hasOlder && (d.Request.App.InPlace == nil || !*d.Request.App.InPlace) {
		d.Refuse("the disk of %s has no room for the data beside its copies: free some; or type %s, which deletes the older copies there",
			host.Host, command)
		return
	}
	d.source.InPlace = true
	if hasOlder {
		d.Plan.Goes = append(d.Plan.Goes, "the older copies on "+host.Host)
	}
	d.Warn("without room for both, the copy on " + host.Host + " becomes the data")
}

// checkRoomForMove switches the plan to an in-place move, in which the copy itself becomes the data, if the target
// lacks room for both or the operator has given --in-place. It may refuse the request; see planInPlace.
func (d *Draft) checkRoomForMove(hosts []plan.HostInfo, size int64) {
	host := &hosts[slices.IndexFunc(hosts, func(host plan.HostInfo) bool { return host.Host == d.Target.Host })]
	if host.RoomToStart(size) > host.Room || (d.Request.App.InPlace != nil && *d.Request.App.InPlace) {
		hasOlderCopies := host.Newest != nil // The move adds a copy, so any present one will be older.
		d.planInPlace(host, hasOlderCopies, api.AppCommand("move", d.Record.Name, "--to", host.Host, flagInPlace))
	}
}

// checkLeftBehind refuses to start the pods on another host if they use a hostPath or an unprotected claim that would
// stay behind. With --without-host-paths it only warns.
func (d *Draft) checkLeftBehind(ctx context.Context) error {
	record := d.Record
	to := cmp.Or(d.onward, d.Target)
	// Nothing stays behind if planning has found no target, or the pods stay on their Node.
	if to.Host == "" || to.Node == record.Primary.Node {
		return nil
	}
	templates, err := d.workload.Templates(ctx, record)
	if err != nil {
		return err
	}
	pinned, err := d.workload.WhyPinned(ctx, record, to)
	if err != nil {
		return err
	}
	uncopied := templates.HostPathWarning()
	switch {
	case d.Request.App.WithoutHostPaths:
		d.Warn(uncopied, pinned)
	case uncopied != "":
		d.Refuse("%s: copy it from %s to %s if it is needed, and repeat the command with%s",
			uncopied, record.Primary.Host, to.Host, flagWithoutHostPaths)
	case pinned != "":
		d.Refuse("%s, so it could not start on %s: protect that claim, too; or add%s, and the pod waits",
			pinned, to.Host, flagWithoutHostPaths)
	}
	d.Warn(templates.DeviceWarning())
	return nil
}

// CheckData refuses to start an application whose data is not there: its pod would wait for ever.
func (d *Draft) CheckData(ctx context.Context) {
	var facts steps.Facts
	primary := d.Record.Primary
	if !d.Hosts.Alive(primary.Host) || !d.requirePrimaryDisk() {
		return
	}
	args := steps.Args{Name: d.Record.Name, Disk: primary.Disk}
	if err := d.Hosts.Ask(ctx, primary.Host, steps.Look, args, &facts); err != nil {
		return // What cannot be checked is no reason to refuse.
	}
	switch {
	case facts.DiskProblem != "" && !facts.HasData:
		d.Refuse("%s: %s", primary.Host, facts.DiskProblem)
	case !facts.HasData:
		d.Refuse("%v", d.controller.dataGoneError(d.Record))
	}
}

// warnOfClaimAges warns of claims that may not get the expected files from a restore of data copied at copiedAt. A copy
// identifies claims only by name. A claim that was first copied after copiedAt may be absent, and then starts empty.
// Any other claim may have been deleted and recreated, and the operator may want the deleted claim's files: so a
// warning names the last copy in points from before the present claim's first copy, if there is one.
func (d *Draft) warnOfClaimAges(copiedAt time.Time, points []plan.RestorePoint) {
	var newerClaims []string
	for _, claim := range d.Record.Claims {
		if claim.FirstCopy.IsZero() || copiedAt.Before(claim.FirstCopy) {
			newerClaims = append(newerClaims, claim.Name)
			continue
		}
		var lastBeforeClaim plan.RestorePoint
		for _, point := range points {
			if point.Aside == "" && point.At.Before(claim.FirstCopy) && point.At.After(lastBeforeClaim.At) {
				lastBeforeClaim = point
			}
		}
		if lastBeforeClaim.Location != nil { // One was found.
			d.Warn("if the claim " + claim.Name +
				" has replaced a deleted one, --copy " + lastBeforeClaim.Name() + " is from before that")
		}
	}
	if len(newerClaims) > 0 {
		d.Warn("claims that were created or restored after that data was copied: " + api.SomeOf(newerClaims) +
			"; each gets what the data has under its name, and starts empty if there is nothing")
	}
}
