package volumes

import (
	"context"
	"maps"
	"slices"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// draft is an order for a namespace while it is planned.
type draft struct {
	*storage.Draft
	workload  *Workload
	inventory inventory
	consumers claims.Consumers
	records   []*storage.Stored // of all namespaces, as they are stored
	division  division
	riskKeys  []string // further keys of acceptedName that the order sets or clears
}

// Plan checks a request for a namespace, and completes the draft according to its verb.
func (w *Workload) Plan(ctx context.Context, base *storage.Draft) (err error) {
	d := &draft{Draft: base, workload: w}
	// The master's own request resumes an interrupted unprotect, rather than reversing it.
	if d.Request.Automatic && d.Record.Unprotecting {
		d.Request.Verb = api.VerbVolumeUnprotect
	}
	// Admit refuses a request while an operation runs. With replacesWait it instead drops an operation that only waits
	// for its pods, which may never become ready. A stop request needs the operation to remain, in order to cancel it.
	replacesWait := d.Request.Verb != api.VerbAppStop
	if !d.Admit(replacesWait) {
		return nil // The draft has the outcome: a refusal, or the cancellation. Neither is an error.
	}
	if d.records, err = w.env.Records.List(ctx, w.RecordQuery()); err != nil {
		return err
	}
	deciding := ctx
	if !d.Request.DryRun && !trustsView() { // These tell which directories are moved.
		deciding = kube.Afresh(ctx)
	}
	if d.inventory, err = w.readInventory(deciding); err != nil {
		return err
	}
	if d.consumers, err = w.consumers(deciding, d.Record.Namespace()); err != nil {
		return err
	}
	d.divide()
	d.checkState()
	d.checkEarlierData()
	if d.Refused() {
		return nil
	}
	if d.IsNew() && len(d.scope()) == 0 {
		d.Refuse("%s has no claim that is bound to a local volume: `relevo volume` lists those that exist",
			api.AppSubject(d.Record.Name))
		return nil
	}
	switch d.Request.Verb {
	case api.VerbVolumeProtect:
		d.Prepare = d.prepare
		return d.planProtect(ctx)
	case api.VerbVolumeUnprotect:
		d.Prepare = d.prepare
		d.planUnprotect(ctx)
		d.warnOfEndingSettings()
	case api.VerbAppCopy:
		return d.PlanCopy(ctx)
	case api.VerbAppMove:
		d.planRestart()
		return d.PlanMove(ctx)
	case api.VerbAppRestore:
		return d.planRestore(ctx)
	default:
		d.Refuse("relevo manages only the volumes of %s: see `relevo volume --help`", api.AppSubject(d.Record.Name))
	}
	return nil
}

// divide assigns the namespace's claims, with the draft's record in the place of the stored one.
func (d *draft) divide() {
	namespace := d.Record.Namespace()
	others := slices.DeleteFunc(recordsIn(d.records, namespace), func(r *plan.Record) bool { return r.Name == d.Record.Name })
	before := d.division.services
	d.division = d.inventory.divide(namespace, append(others, d.Record), d.consumers)
	if slices.Contains(slices.Collect(maps.Values(d.division.services)), d.Record.Name) {
		return
	}
	// An exclusion may leave one part of a Helm release, which by itself would have another name.
	for claim, service := range before {
		if service == d.Record.Name && d.division.services[claim] != "" {
			d.division.services[claim] = service
		}
	}
}

// scope returns the bound volumes that the order is about: those of its service, or else all in the namespace.
func (d *draft) scope() []claims.Volume {
	return slices.DeleteFunc(d.inventory.boundIn(d.Record.Namespace()), func(v claims.Volume) bool {
		claim := v.Spec.ClaimRef.Name
		return d.Record.IsService() && d.division.services[claim] != d.Record.Name && !d.Record.Excludes(claim)
	})
}

// checkState adds a refusal to the draft if the request is not allowed in the namespace's current state, such as
// unprotected, or halfway through a protect or unprotect.
func (d *draft) checkState() {
	record := d.Record
	subject := api.AppSubject(d.Record.Name)
	changesClaims := d.Request.Verb == api.VerbVolumeProtect || d.Request.Verb == api.VerbVolumeUnprotect
	whole, inherited := d.inheritance()
	services := d.division.serviceTitles()
	switch {
	case d.IsNew() && len(inherited) > 0 && d.Request.Verb != api.VerbVolumeProtect:
		d.Refuse("%s is protected together with %s: name that; or make it independent first, with %s",
			subject, api.AppSubject(whole.Name), api.AppCommand("protect", record.Name))
	case !record.IsService() && record.HasNoClaimsLeft() && len(services) > 0 && !changesClaims && d.Request.Verb != api.VerbAppStop:
		d.Refuse("the services of %s are protected one by one: name one of %s", subject, api.SomeOf(services))
	case d.Request.Verb == api.VerbAppStop: // A stop that finds an operation to cancel does not get here.
		d.Refuse("%s has no move, copy or restore to cancel", subject)
	// A namespace without a record takes only an operator's protect or unprotect.
	case d.IsNew() && (!changesClaims || d.Request.Automatic):
		d.Refuse("%s is not protected: type %s first", subject, api.AppCommand("protect", d.Record.Name))
	// An unfinished change blocks other requests only while the host with the data answers. Without that host it cannot
	// finish, and a restore must stay possible.
	case record.Unprotecting && d.Request.Verb != api.VerbVolumeUnprotect && d.Hosts.Alive(record.Primary.Host):
		d.Refuse("%s has not finished: type it again first", api.AppCommand("unprotect", d.Record.Name))
	case record.ClaimsChanging() && !changesClaims && d.Hosts.Alive(record.Primary.Host):
		d.Refuse("%s has not finished: type it again first", api.AppCommand("protect", d.Record.Name))
	case record.HasNoClaimsLeft() && !changesClaims:
		d.Refuse("%s has no claim: create its workloads again, and wait until `relevo volume` lists their claims", subject)
	case changesClaims && len(record.Claims) > 0:
		// The claims' directories are moved on the primary. Refuse unless that host answers or is known to be off.
		d.RequirePrimary()
	}
}

// planRestart warns that a move or restore restarts the pods and leaves unprotected claims behind. It refuses pods
// that nothing would create again.
func (d *draft) planRestart() {
	d.Warn("its pods on " + d.Record.Primary.Host + " are deleted, and their replacements wait for the data")
	d.refuseBarePods(d.consumers.Mounting(d.Record.ClaimNames()...))
	for _, volume := range d.scope() {
		if d.division.holder(volume) != nil {
			continue
		}
		d.Warn("the claim " + volume.Spec.ClaimRef.Name + " is not protected, and stays where and as it is")
	}
}

// prepare runs before the record of a protect or unprotect is saved. It stores whether the namespace is unprotected on
// purpose, and adds the step for --purge. Unprotecting a namespace that has no record ends here, with
// [storage.ErrGone].
func (d *draft) prepare(ctx context.Context) error {
	if !d.Request.Automatic {
		// The operator's request may remove the reason for the last refusal, so have followClaims check again.
		d.workload.forgetRefusal(d.Record.Name)
		defer wait.Wake(d.workload.changed)
	}
	isUnprotect := d.Request.Verb == api.VerbVolumeUnprotect
	if d.handsOver() {
		d.Record.Work.AcceptEmpty = true // The data shrinks, and nothing is lost.
	}
	if err := d.workload.setRiskAccepted(ctx, append(acceptedKeys(d.Record), d.riskKeys...), isUnprotect); err != nil {
		return err
	}
	if !isUnprotect {
		return nil
	}
	if d.IsNew() {
		return storage.ErrGone
	}
	if d.Request.App.Purge {
		work := d.Record.Work
		// Purge before the last step, which deletes the record.
		work.Steps = slices.Insert(work.Steps, len(work.Steps)-1, plan.Purge)
	}
	return nil
}
