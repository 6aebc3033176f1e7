package apps

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

// draft is an order for an application while it is planned.
type draft struct {
	*storage.Draft
	workload *workload
	source   *folder.Folder
	objects  []folder.Object
}

// Plan checks a request for an application, and completes the draft according to its verb.
func (w *workload) Plan(ctx context.Context, base *storage.Draft) error {
	d := &draft{Draft: base, workload: w}
	d.Prepare = d.prepare // runs later, and only if the plan is carried out
	// A refusal is no error: Admit and checkState note it in the draft, and the user sees it in the plan.
	if !d.Admit(d.replacesWait()) {
		return nil
	}
	d.checkState()
	if d.Refused() {
		return nil
	}
	switch d.Request.Verb {
	case api.VerbAppInstall, api.VerbAppUpdate:
		return d.planInstall(ctx)
	case api.VerbAppMove:
		return d.PlanMove(ctx)
	case api.VerbAppCopy:
		return d.PlanCopy(ctx)
	case api.VerbAppRestore:
		return d.PlanRestore(ctx)
	case api.VerbAppRemove, api.VerbAppPurge:
		return d.planRemoval(ctx)
	case api.VerbAppStart:
		d.planStart(ctx)
	case api.VerbAppStop: // A stop needs no further planning.
	default:
		d.Refuse("%s is an application, and not a namespace: see `relevo app --help`", d.Record.Name)
	}
	return nil
}

// replacesWait reports whether the request may drop an operation that is at its last step, the wait for ready pods,
// instead of being refused as busy. The pods may never become ready, so the requests that end them anyway may do so:
// restore, remove, purge and stop. The exception is a stop during a move that can be cancelled: the move is kept, so
// that Admit treats the stop as its cancellation.
func (d *draft) replacesWait() bool {
	switch d.Request.Verb {
	case api.VerbAppRestore, api.VerbAppRemove, api.VerbAppPurge:
		return true
	case api.VerbAppStop:
		work := d.Record.Work
		cancelsMove := work != nil && work.Verb == api.VerbAppMove && work.CanCancel(Rules{})
		return !cancelsMove
	}
	return false
}

// checkState adds a refusal to the draft if the request is not allowed in the application's current state, or if the
// cluster has no virtual IP.
func (d *draft) checkState() {
	record := d.Record
	name := d.Record.Name
	allowedWhenRemoved := []api.Verb{api.VerbAppInstall, api.VerbAppPurge, api.VerbAppRemove, api.VerbAppRestore}
	verb := d.Request.Verb
	switch {
	case d.VIP == "":
		d.Refuse("applications are opened at the virtual IP, and this cluster has none: set candidate.vip %s", api.InConfig)
	case verb == api.VerbAppInstall && !d.IsNew() && !record.Removed:
		d.Refuse("%s is installed: `sudo relevo app update %s` changes it", name, name)
	case (verb != api.VerbAppInstall && d.IsNew()) || (record.Removed && !slices.Contains(allowedWhenRemoved, verb)):
		d.Refuse("%s is not installed: `relevo app` lists what is", name)
	// PendingRelease marks an interrupted update. Another update repairs that, so it is allowed even while stopped.
	case verb == api.VerbAppUpdate && record.Stopped && record.PendingRelease == nil:
		d.Refuse("%s is stopped, so nobody would see whether the update works: `sudo relevo app start %s` first", name, name)
	// Both verbs make a copy. Data that the interrupted update may have damaged would replace the last good copy.
	case record.PendingRelease != nil && (verb == api.VerbAppCopy || verb == api.VerbAppMove):
		d.Refuse("%s", interruptedUpdateAdvice(name))
	}
}

// prepare creates the namespace of a new application and stores the objects of a new release, before the record is
// saved. It also forgets the failure of an earlier install.
func (d *draft) prepare(ctx context.Context) error {
	if d.IsNew() {
		if err := d.Kube.Apply(ctx, namespacePath(d.Record.Name, ""), folder.NamespaceOf(d.Record.Name, d.NextRelease.Level)); err != nil {
			return err
		}
	}
	d.workload.mu.Lock()
	delete(d.workload.failed, d.Record.Name)
	d.workload.mu.Unlock()
	if d.NextRelease == nil { // Only an install or update brings a release.
		return nil
	}
	return saveRelease(ctx, d.Kube, d.Record.Name, d.NextRelease.Number, d.objects)
}

// planStart refuses to start an application without its data, and warns if an unfinished update may have changed that.
func (d *draft) planStart(ctx context.Context) {
	if pending := d.Record.PendingRelease; pending != nil {
		d.Warn("version " + pending.Info.Version +
			" may have changed the data that " + d.Record.Release.Info.Version + " gets now")
	}
	d.CheckData(ctx)
}

// planInstall plans an install or update: it decodes the application's directory from the request, renders the new
// release, and chooses the hosts. Only an admin may use or replace a custom (Own) directory. Obstacles are added to the
// draft as refusals.
func (d *draft) planInstall(ctx context.Context) error {
	record := d.Record
	if json.Unmarshal(d.Request.Source, &d.source) != nil || d.source == nil || d.source.Name != d.Record.Name {
		return errors.New("the request lacks the application's folder")
	}
	if !d.Request.Admin && (d.source.Own || record.Release.Own) {
		d.Refuse("a folder in %s needs an admin: use sudo", folder.Own)
		return nil
	}
	// RequirePrimary adds a refusal if the host with the data cannot be used, and CheckData if the data is gone.
	if !d.IsNew() && !d.RequirePrimary() {
		return nil
	}
	if d.Request.Verb == api.VerbAppUpdate {
		d.CheckData(ctx)
	}
	if err := d.planRelease(ctx); err != nil {
		return err
	}
	if auto := d.Request.App.AutoFailover; auto != nil && *auto {
		// Automatic failover needs pods that the firewall can silence, and whose data is all in the copied volume.
		templates := folder.TemplatesOf(d.objects)
		if why := cmp.Or(templates.WhyUnfenceable(), templates.HostPathWarning()); why != "" {
			d.Refuse("it cannot fail over by itself: %s", why)
		}
	}
	return d.planHosts(ctx)
}

// planHosts sets the record's Primary, the host that runs the application, and its CopyTarget, the host that receives
// the copies. An installed application keeps its primary. For an update it also sets d.Target, which gets the copy for
// a rollback.
func (d *draft) planHosts(ctx context.Context) error {
	record := d.Record
	// --on and --copy-on take HOST or HOST:DIRECTORY. ApplyHostFlag stores the directory in the record, or adds a refusal.
	requestedHost := d.ApplyHostFlag(d.Request.App.On)
	copyOn := d.ApplyHostFlag(d.Request.App.CopyOn)
	hosts, err := d.Survey(ctx, record, steps.Args{})
	if err != nil {
		return err
	}
	if d.Refused() {
		return nil
	}
	need := record.Need()
	need.AppInfo = d.NextRelease.Info
	switch {
	case d.IsNew():
		formerPrimary := d.supersedeFormerInstall(ctx)
		record.Primary, d.Plan.Obstacles = d.chooseFirstPrimary(hosts, need, requestedHost, copyOn, formerPrimary)
	case requestedHost != "" && requestedHost != record.Primary.Host:
		d.Refuse("its data is on %s: `sudo relevo app move %s --to %s` moves it when it is installed",
			record.Primary.Host, d.Record.Name, requestedHost)
	default:
		// It stays on its primary, which needs only the memory that the running release does not have yet.
		extraNeed := plan.Need{AppInfo: need.AppInfo}
		if record.ShouldRun() {
			extraNeed.Memory -= record.Release.Info.Memory
		}
		const exceptNone = ""
		_, d.Plan.Obstacles = plan.ChooseHost(hosts, extraNeed, record.Primary.Host, exceptNone) // Any obstacle refuses.
	}
	if d.Refused() {
		return nil
	}
	// A reinstall drops an unusable copy target, unless the operator has chosen it.
	if d.Request.Verb == api.VerbAppInstall && !record.CopyTargetPinned && !storage.Usable(d.Hosts, record.CopyTarget.Host) {
		record.CopyTarget = plan.Place{}
	}
	d.PlanCopyTarget(hosts, need, record.Primary, copyOn)
	if d.Request.Verb == api.VerbAppUpdate {
		d.Target = record.CopyTarget
		if !storage.Usable(d.Hosts, d.Target.Host) {
			d.Target = record.Primary // A rollback needs a copy, if only a local one.
		}
	}
	return nil
}

// supersedeFormerInstall gives the new record a higher revision than any record that an earlier installation has left
// on the hosts' disks. It returns the host that had the earlier installation's data, or "". It warns if a newer
// version of the application wrote that data.
func (d *draft) supersedeFormerInstall(ctx context.Context) string {
	former := d.SupersedeOldRecord(ctx)
	if former == nil {
		return ""
	}
	if version := former.Release.Info.Version; isOlderVersion(d.NextRelease.Info.Version, version) {
		d.Warn("the data was written by version " + version + ", and " + d.NextRelease.Info.Version + " gets it")
	}
	return former.Primary.Host
}

// chooseFirstPrimary chooses the primary of a new application, or returns why there is none. An earlier installation
// may have left data on the hosts, so the order of preference is: the host given with --on (named), the earlier
// installation's primary (former), the only host with such data, any host that fits. copyOn is the host given with
// --copy-on. Each of the three names may be "".
func (d *draft) chooseFirstPrimary(hosts []plan.HostInfo, need plan.Need, named, copyOn, former string) (plan.Place, []string) {
	var withData []string
	for _, host := range hosts {
		if host.HasData {
			withData = append(withData, host.Host)
		}
	}
	if named == "" && former != "" && !d.Hosts.Alive(former) {
		return plan.Place{}, []string{former + ", which has the data of " + d.Record.Name +
			" from before, does not answer: switch it on; or choose another host with --on"}
	}
	// A former primary that is unavailable or has a disk problem may still have the data. Naming it makes ChooseHost
	// consider no other host, so the install is refused rather than started empty elsewhere.
	formerMayHaveData := slices.ContainsFunc(hosts, func(host plan.HostInfo) bool {
		return host.Host == former && (host.HasData || host.Unavailable != "" || host.DiskProblem != "")
	})
	if named == "" && formerMayHaveData {
		named = former
	}
	if named == "" && len(withData) > 1 {
		return plan.Place{}, []string{strings.Join(withData, " and ") + " have data of " + d.Record.Name +
			" from before: choose one with --on"}
	}
	if named == "" && len(withData) == 1 {
		named = withData[0]
	}
	d.describeFormerData(hosts, need, withData, named)
	return plan.ChooseHost(hosts, need, named, copyOn) // The host for the copies cannot be the primary too.
}

// describeFormerData warns, for a new install, of data and copies that an earlier installation of the application has
// left on the hosts. withData lists the hosts with such data. named is the new primary, or "" if it is yet to be
// chosen. Old data is reused only if it is on the new primary.
func (d *draft) describeFormerData(hosts []plan.HostInfo, need plan.Need, withData []string, named string) {
	if slices.Contains(withData, named) {
		d.Warn(named + " has data of " + d.Record.Name +
			" from before, which is used, with its accounts and passwords")
		// NewLogins are the new user names and passwords to show to the user; each answers the install question with
		// the same Label. The application reads the answer to a Once question only at its very first start, so with
		// reused data these logins would not work.
		d.NewLogins = slices.DeleteFunc(d.NewLogins, func(l api.AppLogin) bool {
			return slices.ContainsFunc(need.Questions, func(q api.AppQuestion) bool {
				return q.Once && storage.EqualJSON(q.Label, l.Label)
			})
		})
	}
	hasCopy := func(host plan.HostInfo) bool { return host.Newest != nil }
	if i := slices.IndexFunc(hosts, hasCopy); i >= 0 && len(withData) == 0 {
		d.Warn(d.Record.Name + " starts empty, and " + hosts[i].Host +
			" has copies from before: afterwards " + storage.RestoreCommand(d.Record.Name, " --dry-run") + " lists them")
	}
	for _, host := range withData {
		if host != named {
			d.Warn(host + " has data of " + d.Record.Name +
				" from before, which is not used: --on " + host + " uses it")
		}
	}
}

// planRemoval lists in the plan what a remove or purge deletes, and what it keeps.
func (d *draft) planRemoval(ctx context.Context) error {
	if !d.RequirePrimary() { // It has added a refusal to the plan.
		return nil
	}
	objects, err := loadRelease(ctx, d.Kube, d.Record.Name, &d.Record.Release)
	for _, object := range objects {
		if !object.SurvivesRemoval() && !d.Record.Removed { // After an earlier remove the objects are gone already.
			d.Plan.Goes = append(d.Plan.Goes, object.Ref())
		}
	}
	purge := d.Request.Verb == api.VerbAppPurge
	for _, place := range d.Record.Places {
		where := steps.Dir(d.Record.Name, place.Disk) + " on " + place.Host
		switch {
		case purge && storage.Usable(d.Hosts, place.Host):
			d.Plan.Goes = append(d.Plan.Goes, where)
		case purge && d.Hosts.Alive(place.Host):
			d.Plan.Stays = append(d.Plan.Stays, where+", whose disk has failed")
		case purge:
			d.Plan.Stays = append(d.Plan.Stays, where+", which does not answer: delete it there by hand")
		default:
			d.Plan.Stays = append(d.Plan.Stays, where)
		}
	}
	namespace := "the namespace " + folder.Namespace(d.Record.Name) + ", with its answers and passwords"
	if purge {
		d.Plan.Goes = append(d.Plan.Goes, namespace)
	} else {
		d.Plan.Stays = append(d.Plan.Stays, namespace)
	}
	return err
}
