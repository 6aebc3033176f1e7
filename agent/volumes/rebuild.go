package volumes

import (
	"context"
	"encoding/json"
	"path/filepath"
	"slices"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/volumes/claims"
)

// A restore of the cluster brings back PersistentVolumes that name an outdated place, also those of claims that have been
// deleted since. Each that exists is pointed at its own directory: by the record if it is protected, and else by the
// note of where it was handed back. From there it joins like any new claim.

// Rebuild implements [storage.Workload].
func (w *Workload) Rebuild(ctx context.Context, displaced *storage.Task, newer *storage.Testimony) error {
	t := &task{displaced.For(&newer.Record), w}
	err := t.Until(ctx, storage.APILimit, func(ctx context.Context) error {
		if t.Record.Ended() {
			return t.rebuildEnded(ctx, displaced)
		}
		if err := t.Label(ctx, ""); err != nil {
			return err
		}
		if err := t.protectVolumes(ctx, func(c plan.Claim) bool { return !c.Joining }); err != nil {
			return err
		}
		if err := t.returnFormer(ctx, displaced.Record.Claims, true); err != nil {
			return err
		}
		return t.stopUsers(ctx, true)
	})
	if newer.Record.Former = t.Record.Former; err == nil && t.Record.Ended() {
		return storage.ErrGone
	}
	return err
}

// rebuildEnded undoes a protection that has ended since the backup.
func (t *task) rebuildEnded(ctx context.Context, displaced *storage.Task) error {
	t.Record.Former, t.Record.Claims = formerClaims(t.Record), nil
	if err := t.returnFormer(ctx, displaced.Record.Claims, true); err != nil {
		return err
	}
	if err := t.ReleaseData(ctx); err != nil {
		return err
	}
	if err := t.workload.noteAccepted(ctx, t.Record.Namespace(), true); err != nil {
		return err
	}
	inv, err := t.workload.inventory(ctx)
	if err != nil {
		return err
	}
	if len(inv.orphans(t.Record)) > 0 { // The label is all that lets their pods run.
		return t.Kube.Delete(ctx, recordPath(t.Record.Name))
	}
	return t.forget(ctx)
}

// returnOrphans mends the volumes that a restore has left without their directory, since its host was away or the master older.
func (t *task) returnOrphans(ctx context.Context) error {
	inv, err := t.workload.inventory(ctx)
	if err != nil || len(inv.orphans(t.Record)) == 0 {
		return err
	}
	r := t.Record.Clone()
	return (&task{t.For(&r), t.workload}).returnFormer(ctx, nil, false)
}

// formerClaims returns the claims that a record has handed back.
func formerClaims(r *plan.Record) []plan.Former {
	all := r.Former
	for _, c := range r.Claims {
		if r.Ended() { // An older release notes them only here.
			all = withFormer(all, plan.Former{Claim: c, On: r.On})
		}
	}
	return all
}

// withFormer adds a claim, and forgets the oldest ones of too many.
func withFormer(all []plan.Former, f plan.Former) []plan.Former {
	all = slices.DeleteFunc(slices.Clone(all), isFormer(original(f.Claim)))
	return append(all[max(0, len(all)-maxClaims+1):], f)
}

func isFormer(v claims.Volume) func(plan.Former) bool {
	return func(f plan.Former) bool { return original(f.Claim).Metadata.Name == v.Metadata.Name }
}

// returnFormer points the volumes of former claims at their directories. inBackup has the claims of the restored record.
// With restored, pods may have been given the outdated volumes.
func (t *task) returnFormer(ctx context.Context, inBackup []plan.Claim, restored bool) error {
	inv, err := t.workload.inventory(ctx)
	if err != nil {
		return err
	}
	for _, v := range inv.orphans(t.Record) {
		if slices.ContainsFunc(t.Record.Former, isFormer(v)) {
			continue
		}
		if f, found := t.search(ctx, v, inBackup); found {
			t.Record.Former = withFormer(t.Record.Former, f)
		}
	}
	for _, f := range t.Record.Former {
		if c := claimOf(t.Record, original(f.Claim)); c != nil && !c.Joining || !inv.isBound(original(f.Claim)) {
			continue
		}
		if old := inv.present(f.Claim); restored || old.IsProtected() {
			if err := t.returnVolume(ctx, f, old, restored); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *task) returnVolume(ctx context.Context, f plan.Former, old claims.Volume, restored bool) error {
	nodes, err := t.Kube.NodeList(ctx)
	if err != nil {
		return err
	}
	consumers, err := t.workload.consumers(ctx, t.Record.Namespace())
	if err != nil {
		return err
	}
	node, _ := storage.NodeNamed(nodes, f.On.Node)
	next, pods := old.Returned(original(f.Claim), f.Returned, node), consumers.Of(f.Name).Pods()
	outdated := old.Metadata.UID == "" || !storage.Same(old.Spec.Placement, next.Spec.Placement)
	if outdated && !old.IsProtected() && t.hasOwnDirectory(ctx, old, old.Nodes(nodes, consumers)) {
		return nil // The operator has put it there.
	}
	// A kubelet keeps the path that it has once read for a pod. Without the label no new pod gets a Node meanwhile.
	if restored && old.IsProtected() && t.Hosts.Alive(f.On.Host) {
		if err := t.Label(ctx, ""); err != nil {
			return err
		}
		if err := t.DeletePods(ctx, slices.DeleteFunc(slices.Clone(pods), func(p kube.Pod) bool { return p.Spec.NodeName != f.On.Node }), "", false); err != nil {
			return err
		}
	}
	if outdated {
		if err := t.replaceVolume(ctx, old, next); err != nil {
			return err
		}
	}
	return t.DeletePods(ctx, pods, f.On.Node, true)
}

// hasOwnDirectory reports whether a volume on some Nodes leads to a directory that is not relevo's.
func (t *task) hasOwnDirectory(ctx context.Context, v claims.Volume, nodes []string) bool {
	if v.Metadata.UID == "" || len(nodes) != 1 {
		return false
	}
	i := slices.IndexFunc(t.Record.Places, func(p plan.Place) bool { return p.Node == nodes[0] })
	return i < 0 || t.directoryAt(ctx, t.Record.Places[i], v, v.Path()) == filepath.Clean(v.Path())
}

// directoryAt returns where a path leads on a host, if that could be the directory of a volume; else "".
func (t *task) directoryAt(ctx context.Context, p plan.Place, v claims.Volume, path string) string {
	if !t.Hosts.Alive(p.Host) {
		return ""
	}
	found, err := t.workload.locate(ctx, p.Host, steps.Args{Name: t.Record.Name, Disk: p.Disk, Claims: []steps.Claim{{Name: v.Spec.ClaimRef.Name, Path: path}}})
	if err != nil {
		return ""
	}
	return found[0].Path
}

// search finds the directory of a protected volume that has no note. It was handed back to its original path, which the
// backup's record has; and unless another claim has had its name since, the data has a link to it.
func (t *task) search(ctx context.Context, v claims.Volume, inBackup []plan.Claim) (plan.Former, bool) {
	name := v.Spec.ClaimRef.Name
	if c := claimOf(&plan.Record{Claims: inBackup}, v); c != nil {
		for _, p := range t.Record.Places {
			if t.directoryAt(ctx, p, v, c.Path) == c.Path {
				f := plan.Former{Claim: *c, On: p}
				f.Returned = c.Path
				return f, true
			}
		}
	}
	if slices.Contains(t.Record.ClaimNames(), name) || slices.ContainsFunc(t.Record.Former, func(f plan.Former) bool { return f.Name == name }) {
		return plan.Former{}, false
	}
	f := plan.Former{On: t.Record.On}
	f.Name, f.Returned = name, t.directoryAt(ctx, t.Record.On, v, v.Path())
	f.Volume, _ = json.Marshal(v.Template()) // It came from JSON.
	return f, f.Returned != ""
}
