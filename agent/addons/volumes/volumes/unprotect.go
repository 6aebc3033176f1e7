package volumes

import (
	"context"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

// planUnprotect marks all claims as leaving, and lists in the plan which volumes are replaced and whether the copies
// stay.
func (d *draft) planUnprotect(ctx context.Context) {
	record := d.Record
	d.Warn("the volumes of " + api.AppTitle(record.Name) +
		" get no copies and no place in backups, and `relevo status` does not warn of that")
	if record.IsService() {
		for _, volume := range d.scope() {
			d.riskKeys = append(d.riskKeys, acceptedKey(volume))
		}
	}
	if d.IsNew() { // It is not protected, so the request only turns off the warning.
		if d.Request.App.Purge {
			d.Warn("it is not protected, so --purge deletes nothing: protect it and unprotect it with --purge, to delete earlier copies on the same hosts")
		}
		return
	}
	// A claim that still exists needs its directory back, which only the host with the data can move.
	if !d.Hosts.Alive(record.Primary.Host) &&
		slices.ContainsFunc(record.Claims, func(c plan.Claim) bool { return d.inventory.isBound(originalVolume(c)) }) {
		d.Refuse("%s, which has its data, is off: switch it on, type %s first, or delete the claims",
			record.Primary.Host, storage.RestoreCommand(d.Record.Name, ""))
	}
	d.noteReturns(ctx)
	record.Unprotecting = true
	record.Inherits = nil
	record.Release.Number++ // A change of the claims outdates the older versions of the record.
	for i, claim := range record.Claims {
		record.Claims[i].Leaving = true
		d.Plan.Makes = append(d.Plan.Makes, "persistentvolume/"+originalVolume(claim).Metadata.Name+
			" anew, for the claim "+claim.Name+" on "+record.Primary.Host)
	}
	for _, place := range record.Places {
		where := "the copies and the data put aside in " + steps.Dir(d.Record.Name, place.Disk) + " on " + place.Host
		if d.Request.App.Purge && storage.Usable(d.Hosts, place.Host) {
			d.Plan.Goes = append(d.Plan.Goes, where)
		} else {
			d.Plan.Stays = append(d.Plan.Stays, where)
		}
	}
}

// noteReturns warns of the claims that will not be where they were before their protection, and so in no backup of that.
func (d *draft) noteReturns(ctx context.Context) {
	primary := d.Record.Primary
	if !storage.Usable(d.Hosts, primary.Host) {
		return
	}
	args := steps.Args{Name: d.Record.Name, Disk: primary.Disk}
	for _, claim := range d.Record.Claims {
		args.Claims = append(args.Claims, claim.Claim)
	}
	found, err := d.workload.locate(ctx, primary.Host, args)
	if err != nil {
		d.Warn("it is not known whether the directories can return to their old paths: " + err.Error())
	}
	nodes, _ := d.Kube.NodeList(ctx) // Without them the plan says less.
	for i, location := range found {
		claim := d.Record.Claims[i]
		var origins []string
		if original := originalVolume(claim); original.Spec.ClaimRef != nil {
			origins = original.Nodes(nodes, nil)
		}
		switch {
		case location.ReturnsTo != "":
			d.Warn("the claim " + claim.Name + " cannot return to " + claim.Path + " on " + primary.Host +
				", which is taken or on another disk: it goes to " + location.ReturnsTo + ", so let your backups save that")
		case len(origins) == 1 && origins[0] != primary.Node:
			d.Warn("the claim " + claim.Name + " stays on " + primary.Host + ", so a backup of its former Node " + origins[0] +
				" fails at its old path: let that backup run on " + primary.Host)
		}
	}
}

// unstageLimit keeps a busy host from holding up an unprotect.
const unstageLimit = 2 * time.Minute

// unstage deletes the duplicates of the newest copy that stood by for a failover or a move. A host that is away or
// fails keeps its duplicate, which only takes room.
func (t *task) unstage(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, unstageLimit)
	defer cancel()
	for _, place := range t.Record.Places {
		if place.Host == t.Record.Primary.Host || !storage.Usable(t.Hosts, place.Host) {
			continue
		}
		if err := t.RunOnHost(ctx, place, steps.Unstage, steps.Args{}, nil); err != nil {
			t.Hosts.WarnOnce("data.new may be left in "+steps.Dir(t.Record.Name, place.Disk), err)
		}
	}
}

// acceptedKey returns the key that says that one volume is unprotected on purpose. No namespace has a dot.
func acceptedKey(volume claims.Volume) string { return fmt.Sprintf("pv.%.250s", volume.Metadata.Name) }

// isAccepted reports whether the operator has typed `unprotect` for a bound volume, and wants no warning.
func (inv inventory) isAccepted(volume claims.Volume) bool {
	return inv.accepted[volume.Spec.ClaimRef.Namespace] != "" || inv.accepted[acceptedKey(volume)] != ""
}

// acceptedKeys returns the keys that say that what a record has is unprotected on purpose.
func acceptedKeys(record *plan.Record) (keys []string) {
	if !record.IsService() {
		return []string{record.Namespace()}
	}
	for _, claim := range record.Claims {
		keys = append(keys, acceptedKey(originalVolume(claim)))
	}
	return keys
}

// setRiskAccepted stores whether the operator leaves namespaces or volumes unprotected on purpose.
func (w *Workload) setRiskAccepted(ctx context.Context, keys []string, accepted bool) error {
	var value any // null deletes the key
	if accepted {
		value = "true"
	}
	data := object{}
	for _, key := range keys {
		data[key] = value
	}
	o := object{"metadata": map[string]any{"name": acceptedName}, "data": data}
	err := w.env.Kube.Merge(ctx, systemConfigMaps+"/"+acceptedName, o, nil)
	switch {
	case err == nil:
		return nil
	case !kube.IsNotFound(err):
		return err
	case accepted: // The first such namespace creates the ConfigMap.
		return w.env.Kube.Create(ctx, systemConfigMaps, o, nil)
	}
	return nil // Without the ConfigMap there is no key to delete.
}
