package apps

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
)

// draft is an order for an application while it is planned.
type draft struct {
	*storage.Draft
	workload *workload
	source   *folder.Folder
	objects  []folder.Object
}

func (t *workload) Plan(ctx context.Context, base *storage.Draft) error {
	d := &draft{Draft: base, workload: t}
	d.Prepare = d.prepare
	moves := d.Record.Work != nil && d.Record.Work.Verb == api.VerbAppMove && d.Record.Work.CanStop(Rules{}) // A stop takes that back.
	if !d.Admit(d.Request.Verb == api.VerbAppStop && !moves || slices.Contains([]api.Verb{api.VerbAppRestore, api.VerbAppRemove, api.VerbAppPurge}, d.Request.Verb)) {
		return nil
	}
	if d.checkState(); d.Refused() {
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
	case api.VerbAppStop:
	default:
		d.Refuse("%s is an application, and not a namespace: see `relevo app --help`", d.Record.Name)
	}
	return nil
}

// checkState refuses an order that the application cannot take as it is.
func (d *draft) checkState() {
	record, name := d.Record, d.Record.Name
	takenWhenRemoved := []api.Verb{api.VerbAppInstall, api.VerbAppPurge, api.VerbAppRemove, api.VerbAppRestore}
	switch verb := d.Request.Verb; {
	case d.VIP == "":
		d.Refuse("applications are opened at the virtual IP, and this cluster has none: set candidate.vip in relevo.yaml")
	case verb == api.VerbAppInstall && !d.IsNew() && !record.Removed:
		d.Refuse("%s is installed: `sudo relevo app update %s` changes it", name, name)
	case verb != api.VerbAppInstall && d.IsNew() || record.Removed && !slices.Contains(takenWhenRemoved, verb):
		d.Refuse("%s is not installed: `relevo app` lists what is", name)
	case verb == api.VerbAppUpdate && record.Stopped && record.Half == nil:
		d.Refuse("%s is stopped, so nobody would see whether the update works: `sudo relevo app start %s` first", name, name)
	case record.Half != nil && (verb == api.VerbAppCopy || verb == api.VerbAppMove): // Its data would displace the good copy.
		d.Refuse("%s", interruptedUpdateAdvice(name))
	}
}

func (d *draft) prepare(ctx context.Context) error {
	if d.IsNew() {
		if err := d.Kube.Apply(ctx, in(d.Record.Name, ""), folder.NamespaceOf(d.Record.Name, d.Next.Level)); err != nil {
			return err
		}
	}
	d.workload.mu.Lock()
	delete(d.workload.failed, d.Record.Name)
	d.workload.mu.Unlock()
	if d.Next == nil {
		return nil
	}
	return saveRelease(ctx, d.Kube, d.Record.Name, d.Next.Number, d.objects)
}

func (d *draft) planStart(ctx context.Context) {
	if half := d.Record.Half; half != nil {
		d.Plan.Warnings = append(d.Plan.Warnings, "version "+half.Info.Version+" may have changed the data that "+d.Record.Release.Info.Version+" gets now")
	}
	d.CheckData(ctx)
}

// planInstall plans an install or an update.
func (d *draft) planInstall(ctx context.Context) error {
	record := d.Record
	if json.Unmarshal(d.Request.Source, &d.source) != nil || d.source == nil || d.source.Name != d.Record.Name {
		return errors.New("the order has no folder")
	}
	if !d.Request.Admin && (d.source.Own || record.Release.Own) {
		d.Refuse("a folder in %s needs an admin: use sudo", folder.Own)
		return nil
	}
	if !d.IsNew() && !d.RequireHost() {
		return nil
	}
	if d.Request.Verb == api.VerbAppUpdate {
		d.CheckData(ctx)
	}
	if err := d.planRelease(ctx); err != nil {
		return err
	}
	if auto := d.Request.App.AutoFailover; auto != nil && *auto {
		templates := folder.TemplatesOf(d.objects)
		if why := cmp.Or(templates.Unfenced(), templates.Uncopied()); why != "" {
			d.Refuse("it cannot fail over by itself: %s", why)
		}
	}
	return d.planHosts(ctx)
}

// planHosts chooses where a release runs, and where its copies go.
func (d *draft) planHosts(ctx context.Context) error {
	record := d.Record
	on, copyOn := d.ParseHost(d.Request.App.On), d.ParseHost(d.Request.App.CopyOn)
	hosts, err := d.Survey(ctx, record, steps.Args{})
	if err != nil || d.Refused() {
		return err
	}
	need := record.Need()
	need.AppInfo = d.Next.Info
	switch {
	case d.IsNew():
		record.On, d.Plan.Obstacles = d.firstHost(hosts, need, on, copyOn, d.formerHost(ctx))
	case on != "" && on != record.On.Host:
		d.Refuse("its data lies on %s: `sudo relevo app move %s --to %s` moves it when it is installed", record.On.Host, d.Record.Name, on)
	default:
		more := plan.Need{AppInfo: need.AppInfo}
		if record.Runs() {
			more.Memory -= record.Release.Info.Memory
		}
		_, d.Plan.Obstacles = plan.Choose(hosts, more, record.On.Host, "")
	}
	if d.Refused() {
		return nil
	}
	if d.Request.Verb == api.VerbAppInstall && !record.Chosen && !d.Hosts.Alive(record.Second.Host) {
		record.Second = plan.Place{}
	}
	d.PlanSecond(hosts, need, record.On, copyOn)
	if d.Request.Verb == api.VerbAppUpdate {
		if d.Target = record.Second; !d.Hosts.Alive(d.Target.Host) {
			d.Target = record.On // for the way back
		}
	}
	return nil
}

// formerHost returns where the disks say that an earlier installation has its data.
func (d *draft) formerHost(ctx context.Context) string {
	former := d.Succeed(ctx)
	if former == nil {
		return ""
	}
	if version := former.Release.Info.Version; older(d.Next.Info.Version, version) {
		d.Plan.Warnings = append(d.Plan.Warnings, "the data was written by version "+version+", and "+d.Next.Info.Version+" gets it")
	}
	return former.On.Host
}

// firstHost chooses the host of a new application. Data that an earlier installation has left is never passed over.
func (d *draft) firstHost(hosts []plan.HostInfo, need plan.Need, on, copyOn, former string) (plan.Place, []string) {
	var with []string
	for _, b := range hosts {
		if b.HasData {
			with = append(with, b.Host)
		}
	}
	if on == "" && former != "" && !d.Hosts.Alive(former) {
		return plan.Place{}, []string{former + ", which has the data of " + d.Record.Name + " from before, does not answer: switch it on; or choose another host with --on"}
	}
	if on == "" && slices.ContainsFunc(hosts, func(b plan.HostInfo) bool { return b.Host == former && (b.HasData || b.Absent != "" || b.Unfit != "") }) {
		on = former
	}
	if on == "" && len(with) > 1 {
		return plan.Place{}, []string{strings.Join(with, " and ") + " have data of " + d.Record.Name + " from before: choose one with --on"}
	}
	if on == "" && len(with) == 1 {
		on = with[0]
	}
	if slices.Contains(with, on) {
		d.Plan.Warnings = append(d.Plan.Warnings, on+" has data of "+d.Record.Name+" from before, which is used, with its accounts and passwords")
		d.NewLogins = slices.DeleteFunc(d.NewLogins, func(l api.AppLogin) bool {
			return slices.ContainsFunc(need.Questions, func(q api.AppQuestion) bool { return q.Once && storage.Same(q.Label, l.Label) })
		})
	}
	if i := slices.IndexFunc(hosts, func(b plan.HostInfo) bool { return b.Newest != nil }); i >= 0 && len(with) == 0 {
		d.Plan.Warnings = append(d.Plan.Warnings, d.Record.Name+" starts empty, and "+hosts[i].Host+" has copies from before: afterwards "+storage.RestoreCommand(d.Record.Name, " --dry-run")+" lists them")
	}
	for _, host := range with {
		if host != on {
			d.Plan.Warnings = append(d.Plan.Warnings, host+" has data of "+d.Record.Name+" from before, which is not used: --on "+host+" uses it")
		}
	}
	return plan.Choose(hosts, need, on, copyOn)
}

func (d *draft) planRemoval(ctx context.Context) error {
	if !d.RequireHost() {
		return nil
	}
	objects, err := loadRelease(ctx, d.Kube, d.Record.Name, &d.Record.Release)
	for _, o := range objects {
		if !o.Kept() && !d.Record.Removed {
			d.Plan.Goes = append(d.Plan.Goes, o.Ref())
		}
	}
	purge := d.Request.Verb == api.VerbAppPurge
	for _, p := range d.Record.Places {
		where := steps.Dir(d.Record.Name, p.Disk) + " on " + p.Host
		switch {
		case purge && d.Hosts.Alive(p.Host):
			d.Plan.Goes = append(d.Plan.Goes, where)
		case purge:
			d.Plan.Stays = append(d.Plan.Stays, where+", which does not answer: delete it there by hand")
		default:
			d.Plan.Stays = append(d.Plan.Stays, where)
		}
	}
	if namespace := "the namespace " + folder.Namespace(d.Record.Name) + ", with its answers and passwords"; purge {
		d.Plan.Goes = append(d.Plan.Goes, namespace)
	} else {
		d.Plan.Stays = append(d.Plan.Stays, namespace)
	}
	return err
}
