package volumes

import (
	"context"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/agent/volumes/claims"
)

// draft is an order for a namespace while it is planned.
type draft struct {
	*storage.Draft
	workload  *Workload
	inv       inventory
	consumers claims.Consumers
}

// Plan implements [storage.Workload].
func (t *Workload) Plan(ctx context.Context, base *storage.Draft) (err error) {
	d := &draft{Draft: base, workload: t}
	if d.Automatic && d.Record.Unprotecting {
		d.Verb = api.VerbVolumeUnprotect
	}
	if !d.Admit(d.Verb != api.VerbAppStop) { // Its pods may never become ready, for reasons of their own.
		return nil
	}
	if d.checkState(); d.Refused() {
		return nil
	}
	if d.inv, err = t.inventory(ctx); err != nil {
		return err
	}
	if d.consumers, err = t.consumers(ctx, d.Record.Namespace()); err != nil {
		return err
	}
	if d.Record.IsNew() && len(d.inv.unrecorded(&d.Record.Record)) == 0 {
		d.Refuse("%s has no claim that is bound to a local volume: `relevo volume` lists those that exist", api.AppSubject(d.Name))
		return nil
	}
	switch d.Verb {
	case api.VerbVolumeProtect:
		d.Prepare = d.prepare
		return d.planProtect(ctx)
	case api.VerbVolumeUnprotect:
		d.Prepare = d.prepare
		d.planUnprotect()
	case api.VerbAppCopy:
		return d.PlanCopy(ctx)
	case api.VerbAppMove:
		d.planRestart()
		return d.PlanMove(ctx)
	case api.VerbAppRestore:
		d.planRestart()
		return d.PlanRestore(ctx)
	default:
		d.Refuse("relevo manages only the volumes of %s: see `relevo volume --help`", api.AppSubject(d.Name))
	}
	return nil
}

// checkState refuses an order that the namespace cannot take as it is.
func (d *draft) checkState() {
	record, subject := d.Record, api.AppSubject(d.Name)
	changesClaims := d.Verb == api.VerbVolumeProtect || d.Verb == api.VerbVolumeUnprotect
	switch {
	case d.Verb == api.VerbAppStop:
		d.Refuse("%s has no move, copy or restore to cancel", subject)
	case record.IsNew() && (!changesClaims || d.Automatic):
		d.Refuse("%s is not protected: type %s first", subject, api.AppCommand("protect", d.Name))
	case record.Unprotecting && d.Verb != api.VerbVolumeUnprotect && d.Alive(record.On.Host):
		d.Refuse("%s has not finished: type it again first", api.AppCommand("unprotect", d.Name))
	case record.Unsettled() && !changesClaims && d.Alive(record.On.Host):
		d.Refuse("%s has not finished: type it again first", api.AppCommand("protect", d.Name))
	case record.Vacant() && !changesClaims:
		d.Refuse("%s has no claim: create its workloads again, and wait until `relevo volume` lists their claims", subject)
	case changesClaims && len(record.Claims) > 0:
		d.RequireHost()
	}
}

func (d *draft) planRestart() {
	d.Note("its pods on " + d.Record.On.Host + " are deleted, and their replacements wait for the data")
	d.refuseBare(d.consumers.Of(d.Record.ClaimNames()...))
	for _, v := range d.inv.unrecorded(&d.Record.Record) {
		d.Note("the claim " + v.Spec.ClaimRef.Name + " is not protected, and stays where and as it is")
	}
}

// prepare notes whether the operator accepts the risk.
func (d *draft) prepare(ctx context.Context) error {
	if !d.Automatic {
		d.workload.forgetRefusal(d.Name)
		defer wait.Wake(d.workload.changed)
	}
	accepted := d.Verb == api.VerbVolumeUnprotect
	if err := d.workload.noteAccepted(ctx, d.Record.Namespace(), accepted); err != nil || !accepted {
		return err
	}
	if d.Record.IsNew() {
		return storage.ErrGone
	}
	if w := d.Record.Work; d.App.Purge {
		w.Steps = slices.Insert(w.Steps, len(w.Steps)-1, plan.Purge)
	}
	return nil
}
