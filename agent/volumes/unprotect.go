package volumes

import (
	"context"
	"slices"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
)

func (d *draft) planUnprotect() {
	record := d.Record
	d.Plan.Warnings = append(d.Plan.Warnings, "the volumes of "+record.Namespace()+" get no copies and no place in backups, and `relevo status` does not warn of that")
	if d.IsNew() {
		return
	}
	if !d.Hosts.Alive(record.On.Host) && slices.ContainsFunc(record.Claims, func(c plan.Claim) bool { return d.inv.isBound(original(c)) }) {
		d.Refuse("%s, which has its data, is off: switch it on, type %s first, or delete the claims", record.On.Host, storage.RestoreCommand(d.Record.Name, ""))
	}
	record.Unprotecting = true
	record.Release.Number++
	for i, c := range record.Claims {
		record.Claims[i].Leaving = true
		d.Plan.Makes = append(d.Plan.Makes, "persistentvolume/"+original(c).Metadata.Name+" anew, for the claim "+c.Name+" on "+record.On.Host)
	}
	for _, p := range record.Places {
		where := "the copies and the data put aside in " + steps.Dir(d.Record.Name, p.Disk) + " on " + p.Host
		if d.Request.App.Purge && d.Hosts.Alive(p.Host) {
			d.Plan.Goes = append(d.Plan.Goes, where)
		} else {
			d.Plan.Stays = append(d.Plan.Stays, where)
		}
	}
}

// noteAccepted stores whether the operator leaves a namespace unprotected on purpose.
func (t *Workload) noteAccepted(ctx context.Context, namespace string, accepted bool) error {
	var value any // null deletes the key
	if accepted {
		value = "true"
	}
	o := object{"metadata": map[string]any{"name": acceptedName}, "data": object{namespace: value}}
	err := t.env.Kube.Merge(ctx, systemConfigMaps+"/"+acceptedName, o, nil)
	switch {
	case !kube.IsNotFound(err):
		return err
	case accepted:
		return t.env.Kube.Create(ctx, systemConfigMaps, o, nil)
	}
	return nil
}
