package volumes

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"sync"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

// A restore of the cluster brings back PersistentVolumes that name an outdated place, also those of claims that have been
// deleted since. Each that exists is pointed at its own directory: by the record if it is protected, and else by the
// note of where it was handed back. From there it joins like any new claim.

// Values for the parameter restored of [task.repairFormerVolumes].
const (
	rightAfterRestore = true
	duringMaintenance = false
)

// Rebuild repairs a protected namespace after the cluster was restored from a backup. outdated has the record from the
// backup, and newer the record that the hosts kept on disk. It points the restored PersistentVolumes at the
// directories that newer names, deletes their pods, and updates newer's FormerClaims. It returns [storage.ErrGone] if
// the namespace was unprotected after the backup.
func (w *Workload) Rebuild(ctx context.Context, outdated *storage.Task, newer *storage.SavedRecord) error {
	t := &task{Task: outdated.WithRecord(&newer.Record), workload: w}
	err := t.Retry(ctx, storage.APILimit, func(ctx context.Context) error {
		if t.Record.ProtectionEnded() {
			return t.rebuildEnded(ctx, outdated)
		}
		// Without the label on any Node, no new pod can start meanwhile.
		if err := t.SetDataLabel(ctx, onNoNode); err != nil {
			return err
		}
		// The directory of a claim that is still joining the protection may not be in relevo's data directory yet.
		if err := t.protectVolumes(ctx, func(c plan.Claim) bool { return !c.Joining }); err != nil {
			return err
		}
		if err := t.repairFormerVolumes(ctx, outdated.Record.Claims, rightAfterRestore); err != nil {
			return err
		}
		return t.stopConsumers(ctx, forcibly) // The restored pods may have the outdated Node or path.
	})
	newer.Record.FormerClaims = t.Record.FormerClaims
	if err == nil && t.Record.ProtectionEnded() {
		return storage.ErrGone
	}
	return err
}

// rebuildEnded repeats an unprotect that a restore of the cluster has undone: the claims get ordinary volumes again,
// and the restored record is deleted. outdated has that record, from the backup. t.Record is the newer one from the
// hosts' disks, which tells where the unprotect has put each claim's directory.
func (t *task) rebuildEnded(ctx context.Context, outdated *storage.Task) error {
	keys := acceptedKeys(t.Record)
	t = &task{Task: t.WithRecord(t.Record), workload: t.workload} // Another attempt needs the claims again.
	t.Record.FormerClaims = formerClaims(t.Record)
	t.Record.Claims = nil
	if err := t.repairFormerVolumes(ctx, outdated.Record.Claims, rightAfterRestore); err != nil {
		return err
	}
	// The hosts have hidden the data from new pods during the restore. Now that the volumes are right, pods may mount it.
	if err := t.ReleaseData(ctx); err != nil {
		return err
	}
	const accepted = true // As after any unprotect, the status does not warn of the missing copies.
	if err := t.workload.setRiskAccepted(ctx, keys, accepted); err != nil {
		return err
	}
	inv, err := t.workload.readInventory(ctx)
	if err != nil {
		return err
	}
	// Orphans are volumes that could not be repaired, and are still tied to the Node label of the data. Their pods need
	// that label, which forget would remove along with the record.
	if len(inv.orphans(t.Record)) > 0 {
		return t.Kube.Delete(ctx, recordPath(t.Record.Name))
	}
	return t.forget(ctx)
}

// repairOrphans gives ordinary PersistentVolumes to claims that point into the data directory although the record
// lacks them. A restore of the cluster leaves such claims if their host was away. The record is not changed.
func (t *task) repairOrphans(ctx context.Context, inv inventory) error {
	if len(inv.orphans(t.Record)) == 0 {
		return nil
	}
	record := t.Record.Clone()
	onClone := &task{Task: t.WithRecord(&record), workload: t.workload}
	var inBackup []plan.Claim // The record from the backup has been replaced by now.
	return onClone.repairFormerVolumes(ctx, inBackup, duringMaintenance)
}

// formerClaims returns the claims that a record once protected, and whose directories have been moved out of relevo's
// data directory again. If the protection has ended, those include all of record.Claims.
func formerClaims(record *plan.Record) []plan.FormerClaim {
	all := record.FormerClaims
	for _, claim := range record.Claims {
		// Older versions of relevo did not add these claims to FormerClaims during the unprotect.
		if record.ProtectionEnded() {
			former := plan.FormerClaim{Claim: claim, Place: record.Primary}
			if i := slices.IndexFunc(all, matchesVolume(originalVolume(claim))); i >= 0 {
				former.At = all[i].At
				former.Fate = all[i].Fate
			}
			all = withFormerClaim(all, former)
		}
	}
	return all
}

// withFormerClaim returns the list with a claim at its end, in place of an earlier entry for the same volume. It keeps
// the newest maxClaims.
func withFormerClaim(all []plan.FormerClaim, former plan.FormerClaim) []plan.FormerClaim {
	all = slices.DeleteFunc(slices.Clone(all), matchesVolume(originalVolume(former.Claim)))
	return append(all[max(0, len(all)-maxClaims+1):], former)
}

// matchesVolume returns a predicate for the former claim that had this PersistentVolume.
func matchesVolume(volume claims.Volume) func(plan.FormerClaim) bool {
	return func(f plan.FormerClaim) bool { return originalVolume(f.Claim).Metadata.Name == volume.Metadata.Name }
}

// repairFormerVolumes points the PersistentVolumes of formerly protected claims at the directories where their data is
// now. It first adds to t.Record.FormerClaims the volumes that still point into relevo's data directory but are
// unknown to the record. inBackup has the claims of the record in the backup. With restored, the cluster has just been
// restored, and every former claim is checked; otherwise only those whose volume is still marked as protected.
func (t *task) repairFormerVolumes(ctx context.Context, inBackup []plan.Claim, restored bool) error {
	inv, err := t.workload.readInventory(ctx)
	if err != nil {
		return err
	}
	for _, volume := range inv.orphans(t.Record) {
		if slices.ContainsFunc(t.Record.FormerClaims, matchesVolume(volume)) {
			continue
		}
		if former, found := t.findFormerClaim(ctx, volume, inBackup); found {
			t.Record.FormerClaims = withFormerClaim(t.Record.FormerClaims, former)
		}
	}
	neighbours := sync.OnceValue(func() []*plan.Record { return t.SavedNeighbours(ctx) })
	var awaited string
	for _, former := range t.Record.FormerClaims {
		claim := claimOf(t.Record, originalVolume(former.Claim))
		protectedAgain := claim != nil && !claim.Joining
		claimDeleted := !inv.isBound(originalVolume(former.Claim))
		if protectedAgain || claimDeleted {
			continue
		}
		old := inv.currentVolume(former.Claim)
		pointsHere := old.Record() == t.Record.Name
		if !restored && !pointsHere {
			continue
		}
		successor := successorOf(former, old, neighbours())
		ownerUnknown := !slices.ContainsFunc(neighbours(), func(r *plan.Record) bool { return r.Name == old.Record() })
		if old.IsProtected() && !pointsHere && ownerUnknown { // Hosts that fail to answer are no reason to take it away.
			continue
		}
		if successor == "" {
			if err := t.repairFormerVolume(ctx, former, old, restored); err != nil {
				return err
			}
		} else if pointsHere {
			awaited = successor
			if !t.workload.env.Records.HasWorker(successor) {
				t.workload.env.Records.Enqueue(successor)
			}
		}
	}
	if awaited == "" || !restored {
		return nil
	}
	// Until then no pod may start on what this record's directory has under the claim's name.
	if err := t.SetDataLabel(ctx, onNoNode); err != nil {
		return err
	}
	return fmt.Errorf("waiting for %s to take its volumes back", api.AppSubject(awaited))
}

// successorOf returns the name of the neighbour that had a former claim last, and so knows where its data is. It
// returns "" if none has had it since. current is the claim's PersistentVolume.
func successorOf(former plan.FormerClaim, current claims.Volume, neighbours []*plan.Record) (name string) {
	last := former.At
	for _, other := range neighbours {
		claim := claimOf(other, current)
		if claim != nil && !other.ProtectionEnded() && (!claim.Joining || current.Record() == other.Name) {
			return other.Name
		}
		if i := slices.IndexFunc(other.FormerClaims, matchesVolume(current)); i >= 0 && other.FormerClaims[i].At.After(last) {
			last = other.FormerClaims[i].At
			name = other.Name
		}
	}
	return name
}

// repairFormerVolume repairs a claim that is no longer protected, but whose PersistentVolume, old, may have been
// reverted by a restore of the cluster. The data is really at former.ReturnedPath on former.Place. It points the volume
// there, and deletes the claim's pods on other Nodes. It fails while pods remain to be deleted, so callers retry it.
// restored is true right after the restore, and false during later maintenance.
func (t *task) repairFormerVolume(ctx context.Context, former plan.FormerClaim, old claims.Volume, restored bool) error {
	nodes, err := t.Kube.NodeList(ctx)
	if err != nil {
		return err
	}
	consumers, err := t.workload.consumers(ctx, t.Record.Namespace())
	if err != nil {
		return err
	}
	node, _ := storage.NodeNamed(nodes, former.Place.Node)
	next := old.Unprotected(originalVolume(former.Claim), former.ReturnedPath, node)
	pods := consumers.Mounting(former.Name).Pods()
	missing := old.Metadata.UID == ""
	outdated := missing || !storage.EqualJSON(old.Spec.Placement, next.Spec.Placement)
	if outdated && !old.IsProtected() && t.hasOwnDirectory(ctx, old, old.Nodes(nodes, consumers)) {
		return nil // An ordinary volume with a real directory elsewhere: the operator has moved the data there.
	}
	// A kubelet caches a pod's volume path, so the pods on the data's Node must restart too. A protected volume has a
	// node affinity for the data label: removing that label from all Nodes keeps the new pods Pending until the volume
	// is replaced. An ordinary volume cannot hold them back, and a host that is down cannot end pods gracefully.
	if restored && old.IsProtected() && t.Hosts.Alive(former.Place.Host) {
		if err := t.SetDataLabel(ctx, onNoNode); err != nil {
			return err
		}
		onDataNode := slices.DeleteFunc(slices.Clone(pods), func(p kube.Pod) bool {
			return p.Spec.NodeName != former.Place.Node
		})
		if err := t.DeletePods(ctx, onDataNode, onAllNodes, gracefully); err != nil {
			return err
		}
	}
	if outdated {
		if err := t.replaceVolume(ctx, old, next); err != nil {
			return err
		}
	}
	// Pods on any other Node than this one cannot reach the data.
	return t.DeletePods(ctx, pods, former.Place.Node, forcibly)
}

// hasOwnDirectory reports whether a PersistentVolume exists and its path is a real directory, rather than the symbolic
// link that relevo leaves when it moves a directory. nodes lists the Nodes that may have the volume's data; the result
// is false unless there is exactly one.
func (t *task) hasOwnDirectory(ctx context.Context, volume claims.Volume, nodes []string) bool {
	if volume.Metadata.UID == "" || len(nodes) != 1 {
		return false
	}
	i := slices.IndexFunc(t.Record.Places, func(p plan.Place) bool { return p.Node == nodes[0] })
	if i < 0 { // relevo has never used that Node, so it has left no link there.
		return true
	}
	return t.resolveOnHost(ctx, t.Record.Places[i], volume, volume.Path()) == filepath.Clean(volume.Path())
}

// resolveOnHost returns a volume's path on a host with all links resolved, or "" if it does not exist or the host does
// not answer.
func (t *task) resolveOnHost(ctx context.Context, place plan.Place, volume claims.Volume, path string) string {
	if !storage.Usable(t.Hosts, place.Host) {
		return ""
	}
	found, err := t.workload.locate(ctx, place.Host, steps.Args{
		Name:   t.Record.Name,
		Disk:   place.Disk,
		Claims: []steps.Claim{{Name: volume.Spec.ClaimRef.Name, Path: path}},
	})
	if err != nil {
		return ""
	}
	return found[0].Path
}

// findFormerClaim finds the data of a claim that left the protection after a backup was taken, and reports whether it
// succeeded. Restoring the backup has brought back volume, which points into relevo's data directory, but the claim's
// directory has been moved out of there. inBackup lists the claims of the record in the backup.
func (t *task) findFormerClaim(ctx context.Context, volume claims.Volume, inBackup []plan.Claim) (plan.FormerClaim, bool) {
	name := volume.Spec.ClaimRef.Name
	// The directory normally returns to claim.Path, its path before the protection. Look there on each host.
	if claim := claimOf(&plan.Record{Claims: inBackup}, volume); claim != nil {
		for _, place := range t.Record.Places {
			if t.resolveOnHost(ctx, place, volume, claim.Path) == claim.Path { // The directory itself is there, and not a link.
				former := plan.FormerClaim{Claim: *claim, Place: place}
				former.ReturnedPath = claim.Path
				return former, true
			}
		}
	}
	// Otherwise follow the symbolic link that the move has left in the primary's data directory. The link is named
	// after the claim, so it may lead to the wrong data if the record knows another claim of that name.
	nameReused := slices.Contains(t.Record.ClaimNames(), name) ||
		slices.ContainsFunc(t.Record.FormerClaims, func(f plan.FormerClaim) bool { return f.Name == name })
	if nameReused {
		return plan.FormerClaim{}, false
	}
	f := plan.FormerClaim{Place: t.Record.Primary,
		Name:         name,
		ReturnedPath: t.resolveOnHost(ctx, t.Record.Primary, volume, volume.Path()),
		Volume:       encodeVolume(volume)}
	return f, f.ReturnedPath != ""
}
