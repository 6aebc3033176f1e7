package volumes

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/volumes/backups"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

// A protected claim is mounted at its old path. Some containers do not get that mount.

// ReadReaders lists the workloads of all namespaces that may be backups.
func ReadReaders(ctx context.Context, env storage.Env) (all []backups.Reader, err error) {
	for _, kind := range backups.Kinds {
		decode := func(text json.RawMessage) ([]backups.Reader, error) {
			return backups.AppendReader(nil, kind.Name, text), nil
		}
		found, err := kube.List(ctx, env.Kube, env.Memo, kind.Group+"/"+kind.Name+"s?resourceVersion=0", decode)
		if err != nil {
			return nil, err
		}
		all = append(all, slices.Concat(found...)...)
	}
	return all, nil
}

// finalPlace returns where the data is when the planned protect has ended.
func (d *draft) finalPlace() plan.Place { return cmp.Or(d.FinalPrimary, d.Record.Primary) }

// wasOrdered reports whether the request continues a gathering or a split, whose plan the operator has seen.
func (d *draft) wasOrdered() bool {
	return d.Request.Automatic && (len(d.Record.GatherRoute) > 0 || len(d.Record.Inherits) > 0)
}

// findBackupGaps returns the workloads that would lack the claims of some groups at a place.
func (d *draft) findBackupGaps(ctx context.Context, groups []claimGroup, place plan.Place) ([]api.BackupGap, error) {
	if len(groups) == 0 || d.wasOrdered() || ignoresBackups() {
		return nil, nil
	}
	var dirs []backups.Directory
	for _, group := range groups {
		for _, claim := range group.claims {
			dirs = append(dirs, backups.Directory{Record: d.Record.Name, Claim: claim, Place: place})
		}
	}
	cluster := backups.Cluster{Volumes: d.inventory.volumes}
	var err error
	var known bool
	if cluster.Readers, known = d.Request.Known.([]backups.Reader); !known {
		if cluster.Readers, err = ReadReaders(ctx, d.workload.env); err != nil {
			return nil, err
		}
	}
	if cluster.Nodes, err = d.Kube.NodeList(ctx); err != nil {
		return nil, err
	}
	return cluster.Gaps(dirs), nil
}

// planBackupGaps refuses to take data out of the owner's backups without consent. Its text names no claim, so that a
// plan for many services shows it once.
func (d *draft) planBackupGaps(gaps []api.BackupGap) {
	if len(gaps) == 0 {
		return
	}
	d.Plan.BackupGap = true
	sum := api.BackupGap{Namespace: gaps[0].Namespace, Object: gaps[0].Object, MissesMounts: true}
	var titles []string
	for _, gap := range gaps {
		titles = append(titles, gap.Title())
	}
	harm := api.SomeOf(titles) + " would no longer get the data of a claim that is protected now, and a backup would not notice. "
	switch {
	case d.Request.App.AcceptBackupGap:
		d.Warn(harm + "`relevo status` warns until you make this edit: " + sum.Advice())
	case d.Request.Automatic:
		d.Refuse("%sEither type %s, or edit it first: %s", harm, api.AppCommand("protect", d.Record.Name, "--accept-backup-gap"), sum.Advice())
	default:
		d.Refuse("%sEither add --accept-backup-gap, or edit it first: %s", harm, sum.Advice())
	}
}

// admitUnasked returns the groups that the master may consider by itself. New claims that a backup would lose stay out.
// The refusal that tells the operator waits until the other changes of the claims are done.
func (d *draft) admitUnasked(ctx context.Context, groups []claimGroup) ([]claimGroup, error) {
	i := slices.IndexFunc(groups, func(g claimGroup) bool { return g.host.Node == d.Record.Primary.Node })
	if i < 0 {
		return groups, nil
	}
	gaps, err := d.findBackupGaps(ctx, groups[i:i+1], groups[i].host.Place)
	if len(gaps) > 0 && d.Record.ClaimsChanging() {
		return nil, nil
	}
	d.planBackupGaps(gaps)
	return groups, err
}
