package volumes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// A service is split off a protected namespace by ordinary operations, each of which survives a power cut. Its record
// names the claims in Inherits, the namespace hands them back, and they join the service like new ones.

// detachLimit lets the namespace finish a copy first.
const detachLimit = 30 * time.Minute

// inheritance returns the record of the namespace, and those of its claims that belong to the draft's service.
func (d *draft) inheritance() (whole *plan.Record, inherited []plan.Claim) {
	whole = d.division.record(api.NamespaceApp(d.Record.Namespace()))
	if whole == nil || !d.Record.IsService() || d.Request.Automatic {
		return nil, nil
	}
	return whole, slices.DeleteFunc(slices.Clone(whole.Claims), func(c plan.Claim) bool {
		return d.division.services[c.Name] != d.Record.Name
	})
}

// handsOver reports whether a service is taking a claim of the draft's record over.
func (d *draft) handsOver() bool {
	return slices.ContainsFunc(d.Record.Claims, func(c plan.Claim) bool { return d.division.handsOver(d.Record, c) })
}

// planSplit plans to take some claims over from the record of the whole namespace.
func (d *draft) planSplit(ctx context.Context, whole *plan.Record, inherited []plan.Claim) error {
	record := d.Record
	d.checkSplit(whole)
	if d.Refused() {
		return nil
	}
	if record.HasNoClaimsLeft() {
		d.inheritSettings(whole, inherited)
	} else {
		d.warnOfOtherSettings(whole)
	}
	own := record.Claims
	record.Claims = slices.Concat(own, inherited) // The checks need their pods. Prepare takes them out again.
	record.Inherits = (&plan.Record{Claims: inherited}).ClaimNames()
	record.SplitAt = d.Hosts.Now().UTC()
	record.Release.Number++
	for _, claim := range d.inventory.claimNames(record.Namespace()) {
		if whole.Excludes(claim) && !record.Excludes(claim) && d.consumers.Sharing(claim, record.Inherits) != "" {
			record.Excluded = append(record.Excluded, claim)
		}
	}
	for _, claim := range inherited {
		d.Plan.Makes = append(d.Plan.Makes, "persistentvolume/"+originalVolume(claim).Metadata.Name+" anew, for the claim "+claim.Name)
	}
	d.Plan.Stays = append(d.Plan.Stays, "the earlier copies and backups of "+api.AppSubject(whole.Name)+", from which it can be restored alone")
	d.Warn("it becomes independent of " + api.AppSubject(whole.Name) + ": its pods restart once, and it cannot fail over until its own first copy is made")
	d.planConsumers()
	d.Prepare = func(ctx context.Context) error {
		record.Claims = own
		record.Work.Steps = []string{StepDetach}
		record.GatherRoute = []string{record.Primary.Host} // The claims there join it next.
		record.FinalCopyTarget = record.CopyTarget
		return d.prepare(ctx)
	}
	return d.planHosts(ctx, nil, 0)
}

// checkSplit refuses a split that could not be finished at once, or that would leave data behind which may be needed.
func (d *draft) checkSplit(whole *plan.Record) {
	subject := api.AppSubject(whole.Name)
	host := whole.Primary.Host
	moves := whole.HasDisruptiveWork() && whole.Work.Verb != api.VerbVolumeProtect && !whole.Work.OnlyAwaitsPods()
	switch {
	case !storage.Usable(d.Hosts, host):
		d.Refuse("%s, which has the data of %s, is not available: `relevo status` tells what to do first", host, subject)
	case moves || whole.Unprotecting || len(whole.GatherRoute) > 0:
		d.RefuseAsBusy(whole.Name)
	case !storage.Usable(d.Hosts, whole.CopyTarget.Host) && d.Request.App.CopyOn == "":
		d.Refuse("the second host of %s is not available for the first copy: switch it on, or name another with --copy-on", subject)
	case len(whole.Asides) > 0 || slices.ContainsFunc(whole.Stale, func(s plan.StaleData) bool { return s.HasLostWrites }):
		d.Refuse("a former host of %s has writes that its data lacks: go back to them first, or type %s",
			subject, api.AppCommand("copy", whole.Name, "--accept-loss"))
	case whole.Shrunk != nil:
		d.Refuse("%s has lost most of its data: restore it first, or type %s", subject, api.AppCommand("copy", whole.Name, "--accept-empty"))
	case !d.Record.HasNoClaimsLeft() && d.Record.Primary.Host != host:
		d.Refuse("its other claims are on %s: type %s first", host, api.AppCommand("move", d.Record.Name, "--to", host))
	case d.Request.App.On != "" && d.Request.App.On != host:
		d.Refuse("it leaves %s on %s: leave out --on, and move it afterwards", subject, host)
	}
}

// inheritSettings gives a service the hosts and settings of its namespace. The request's flags take precedence.
func (d *draft) inheritSettings(whole *plan.Record, inherited []plan.Claim) {
	record := d.Record
	record.Primary = whole.Primary
	record.ClearStale(whole.Primary.Host)
	record.CopyTarget = whole.CopyTarget
	record.CopyTargetPinned = whole.CopyTargetPinned
	record.AddPlace(whole.Primary)
	record.AddPlace(whole.CopyTarget)
	record.InPlace = whole.InPlace
	record.Release.Info.Architectures = whole.Release.Info.Architectures
	if d.Request.App.Every == "" {
		record.SetInterval(whole.Interval())
	}
	if auto := whole.AutoFailover; auto != nil {
		record.AutoFailover = &plan.AutoFailover{Wait: auto.Wait, MaxLoss: auto.MaxLoss}
	}
	if whole.NeedsHostFence() {
		pods := d.consumers.Mounting((&plan.Record{Claims: inherited}).ClaimNames()...)
		needed := pods.Templates().WhyUnfenceable() != "" || pods.MountsOtherStorage(d.inventory.claimNames(record.Namespace()))
		record.AutoFailover.WholeHost = needed
		if !needed {
			d.Warn("it fails over without the fence of its whole host, which only other services of " + api.AppSubject(whole.Name) + " need")
		}
	}
}

// detach has the namespace hand back the claims that the service inherits. It fails until that is done.
func (t *task) detach(ctx context.Context) error {
	w := t.workload
	all, err := w.env.Records.List(ctx, w.RecordQuery())
	if err != nil {
		return err
	}
	whole := recordOf(all, api.NamespaceApp(t.Record.Namespace()))
	if whole == nil || !hasAnyClaim(&whole.Record, t.Record.Inherits) {
		return nil
	}
	if whole.Primary.Host != t.Record.Primary.Host || !storage.Usable(t.Hosts, whole.Primary.Host) {
		return wait.Permanent(fmt.Errorf("the data of %s is no longer available on %s", api.AppSubject(whole.Name), t.Record.Primary.Host))
	}
	if why := w.requestProtect(ctx, &whole.Record).why; why != "" && whole.Work == nil && !whole.ClaimsChanging() {
		return wait.Permanent(errors.New(why))
	}
	return fmt.Errorf("waiting for %s to hand the claims over", api.AppSubject(whole.Name))
}

// hasAnyClaim reports whether a record has one of the named claims.
func hasAnyClaim(record *plan.Record, names []string) bool {
	return slices.ContainsFunc(record.Claims, func(c plan.Claim) bool { return slices.Contains(names, c.Name) })
}

// hasInherited reports whether the claims of a split have arrived, so that only the restart is left.
func hasInherited(record *plan.Record) bool {
	return !record.ClaimsChanging() && hasAnyClaim(record, record.Inherits)
}

// finishSplit begins to restart the pods. Their kubelet remembers a path through the namespace's directory, and would
// start a container on other data once that has moved or was restored.
func (w *Workload) finishSplit(ctx context.Context, record *plan.Record) error {
	consumers, err := w.consumersOf(ctx, record)
	if err != nil {
		return err
	}
	work := &plan.Work{Verb: api.VerbAppStart, Steps: []string{plan.Stop, plan.Start}, Ticket: jobs.NewID()}
	servers, minPods := consumers.Servers()
	if len(servers) >= minPods && !slices.ContainsFunc(servers, func(p kube.Pod) bool { return !p.Ready() }) {
		work.Steps = append(work.Steps, plan.Await)
	}
	record.Work = work
	record.Inherits = nil
	return nil
}
