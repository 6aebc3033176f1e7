package volumes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// Arguments of [storage.Task.SetDataLabel] and [storage.Task.DeletePods].
const (
	onNoNode   = "" // no Node gets the data label, so no new pod can start
	onAllNodes = "" // no Node's pods are spared
	gracefully = false
	forcibly   = true // without a grace period
)

// task is a step for a protected namespace. None changes an object in it, except that pods are deleted.
type task struct {
	*storage.Task
	workload *Workload
}

// Do runs the named step of an operation on a protected namespace. Package storage runs the generic steps itself, and
// calls Do for the rest.
func (w *Workload) Do(ctx context.Context, base *storage.Task, step string) error {
	t := &task{Task: base, workload: w}
	switch step {
	case StepDetach:
		return t.Retry(ctx, detachLimit, t.detach)
	case StepEnclose:
		return t.enclose(ctx)
	case StepBind:
		return t.Retry(ctx, storage.APILimit, t.onceBound(t.bind))
	case StepHandBack:
		return t.handBack(ctx)
	case StepUnbind:
		return t.Retry(ctx, storage.APILimit, t.onceBound(t.unbind))
	case plan.RecallData:
		return t.recall(ctx)
	case plan.Rebind:
		return t.Retry(ctx, storage.StopLimit, t.rebind)
	case plan.Pull:
		return t.pull(ctx)
	case plan.Forget:
		t.unstage(ctx)
		return t.Retry(ctx, storage.APILimit, t.forget)
	}
	return storage.UnknownStep(step)
}

// replaceLimit is how long an agent that stops goes on to replace a PersistentVolume.
const replaceLimit = 5 * time.Second

// enclose has the primary move the directories of the joining claims into the data directory, which gets copied.
func (t *task) enclose(ctx context.Context) error {
	joining := t.ClaimDirectories(func(c plan.Claim) bool { return c.Joining && !c.Enclosed })
	if len(joining) == 0 {
		return nil
	}
	return t.RunOnHost(ctx, t.Record.Primary, steps.Enclose, steps.Args{Claims: joining}, nil)
}

// handBack asks the primary to move the directory of each claim that leaves the protection out of relevo's data
// directory, and stores the resulting path in the claim's ReturnedPath.
func (t *task) handBack(ctx context.Context) error {
	for i := range t.Record.Claims {
		claim := &t.Record.Claims[i]
		if !claim.Leaving {
			continue
		}
		// A primary that is off can move nothing, so first set the path where the directory is now: in the data
		// directory or, if the claim never finished joining, at its original path. The host's answer overwrites this.
		claim.ReturnedPath = steps.ClaimPath(t.Record.Name, claim.Name)
		if claim.Joining && !claim.Enclosed {
			claim.ReturnedPath = claim.Path
		}
		if t.PrimaryIsOff() {
			continue
		}
		args := steps.Args{Claims: []steps.Claim{claim.Claim}}
		if err := t.RunOnHost(ctx, t.Record.Primary, steps.HandBack, args, &claim.ReturnedPath); err != nil {
			return err
		}
		if claim.ReturnedPath != claim.Path {
			t.Warn("the claim " + claim.Name + " could not return to " + claim.Path + ", and is at " + claim.ReturnedPath + " on " + t.Record.Primary.Host)
		}
	}
	return nil
}

// bind labels the primary's Node, and gives each claim that is not leaving a PersistentVolume tied to that label, so
// that pods follow the data. Those claims are dropped from FormerClaims. It fails until Kubernetes has bound them
// again, so callers retry it.
func (t *task) bind(ctx context.Context) error {
	if err := t.LabelPrimary(ctx); err != nil {
		return err
	}
	if err := t.protectVolumes(ctx, func(c plan.Claim) bool { return !c.Leaving }); err != nil {
		return err
	}
	// FormerClaims tells where the directories of once protected claims went. That is obsolete for one protected again.
	t.Record.FormerClaims = slices.DeleteFunc(t.Record.FormerClaims, func(former plan.FormerClaim) bool {
		claim := claimOf(t.Record, originalVolume(former.Claim))
		return claim != nil && !claim.Leaving
	})
	if err := t.checkClaimsBound(ctx); err != nil {
		return err
	}
	return t.noteReplacements(ctx)
}

// protectVolumes replaces the PersistentVolumes of the selected claims by ones that point into the data directory, on
// whichever Node has the data label.
func (t *task) protectVolumes(ctx context.Context, selected func(plan.Claim) bool) error {
	inv, err := t.workload.readOwnInventory(ctx, t.Record)
	if err != nil {
		return err
	}
	for _, claim := range t.Record.Claims {
		if !selected(claim) || !inv.isBound(originalVolume(claim)) { // A deleted claim needs no volume.
			continue
		}
		old := inv.currentVolume(claim)
		protected := old.Protected(api.AppPath(t.Record.Name), steps.ClaimPath(t.Record.Name, claim.Name), nodeLabel(t.Record.Name))
		if err := t.replaceVolume(ctx, old, protected); err != nil {
			return err
		}
	}
	return nil
}

// unbind gives each leaving claim an ordinary PersistentVolume at the path to which it was handed back, and notes it
// as a former claim. It fails until Kubernetes has bound the claims again.
func (t *task) unbind(ctx context.Context) error {
	inv, err := t.workload.readInventory(ctx)
	if err != nil {
		return err
	}
	nodes, err := t.Kube.NodeList(ctx)
	if err != nil {
		return err
	}
	node, _ := storage.NodeNamed(nodes, t.Record.Primary.Node)
	for _, claim := range t.Record.Claims {
		if !claim.Leaving {
			continue
		}
		old := inv.currentVolume(claim)
		claimDeleted := !inv.isBound(originalVolume(claim))
		// A restore of the cluster may bring back the protected volume, and then has to know where the data went.
		former := plan.FormerClaim{Claim: claim, Place: t.Record.Primary, At: t.Hosts.Now().UTC()}
		if claimDeleted && !inv.wasRolledBack(t.Record, claim.Name) {
			former.Fate = plan.Deleted
		}
		t.Record.FormerClaims = withFormerClaim(t.Record.FormerClaims, former)
		// Replace the volume if it is protected, or has its original path and node affinity (Placement), as when the
		// claim never finished joining. Any other volume comes from an earlier attempt, or from the operator.
		oursToReplace := old.IsProtected() || storage.EqualJSON(old.Spec.Placement, originalVolume(claim).Spec.Placement)
		if !oursToReplace {
			continue
		}
		// The previous step, handBack, has moved the directory and set ReturnedPath.
		returned := old.Unprotected(originalVolume(claim), claim.ReturnedPath, node)
		// The claim was deleted while its volume had the policy Retain. Keep that policy: the original one may be
		// Delete, with which the provisioner would now erase the data.
		if claimDeleted {
			returned.Spec.ReclaimPolicy = claims.Retain
			t.Warn(fmt.Sprintf("the claim %s is gone, and its data is kept in the PersistentVolume %s, at %s on %s",
				claim.Name, old.Metadata.Name, claim.ReturnedPath, t.Record.Primary.Host))
		}
		if err := t.replaceVolume(ctx, old, returned); err != nil {
			return err
		}
	}
	return t.checkClaimsBound(ctx)
}

// replaceVolume deletes a PersistentVolume and creates it again, since its path and affinity cannot be changed. The
// claim is Lost for a moment, and its pods continue. If path and affinity are right already, it only updates the
// reclaim policy.
func (t *task) replaceVolume(ctx context.Context, old, next claims.Volume) error {
	name := old.Metadata.Name
	path := volumesPath + "/" + name
	exists := old.Metadata.UID != "" // After an interrupted replacement, old is only the template from the record.
	if exists && old.Metadata.DeletionTimestamp == "" && storage.EqualJSON(old.Spec.Placement, next.Spec.Placement) {
		if old.Spec.ReclaimPolicy == next.Spec.ReclaimPolicy {
			return nil
		}
		return t.setReclaimPolicy(ctx, old, next.Spec.ReclaimPolicy)
	}
	// Make sure that no policy refuses the new volume, before the old one is gone. "Already exists" means that none does.
	if err := t.Kube.Create(ctx, volumesPath+"?dryRun=All", next, nil); err != nil && !kube.IsAlreadyExists(err) {
		return fmt.Errorf("try the replacement of the PersistentVolume %s: %w", name, err)
	}
	// An interruption from here on would leave the claim without a volume.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), replaceLimit)
	defer cancel()
	if exists {
		// With Retain, no provisioner deletes the data along with the volume.
		if err := t.setReclaimPolicy(ctx, old, claims.Retain); err != nil {
			return err
		}
		if err := t.Kube.Delete(ctx, path); err != nil {
			return err
		}
		// A finalizer holds up the deletion of a volume as long as its claim exists.
		unblock := object{"metadata": object{"uid": old.Metadata.UID, "finalizers": nil}}
		if err := t.Kube.Merge(ctx, path, unblock, nil); err != nil && !kube.IsNotFound(err) {
			return fmt.Errorf("remove the finalizers of the PersistentVolume %s: %w", name, err)
		}
	}
	if err := t.Kube.Create(ctx, volumesPath, next, nil); err != nil {
		return fmt.Errorf("create the PersistentVolume %s: %w", name, err)
	}
	return nil
}

// setReclaimPolicy patches a PersistentVolume. The UID in the patch keeps it from changing a successor of the same
// name.
func (t *task) setReclaimPolicy(ctx context.Context, volume claims.Volume, policy string) error {
	patch := object{"metadata": object{"uid": volume.Metadata.UID}, "spec": object{"persistentVolumeReclaimPolicy": policy}}
	if err := t.Kube.Merge(ctx, volumesPath+"/"+volume.Metadata.Name, patch, nil); err != nil {
		return fmt.Errorf("set the reclaim policy of the PersistentVolume %s: %w", volume.Metadata.Name, err)
	}
	return nil
}

// unboundError names a claim that Kubernetes has yet to bind.
type unboundError string

func (e unboundError) Error() string {
	return "waiting for Kubernetes to bind the claim " + string(e) + " again"
}

// onceBound returns an attempt that, after it has waited for a claim, is repeated only when the view has that bound.
func (t *task) onceBound(attempt func(context.Context) error) func(context.Context) error {
	var last error
	return func(ctx context.Context) error {
		if _, waits := errors.AsType[unboundError](last); waits {
			if err := t.checkClaimsBound(kube.WithView(ctx)); err != nil {
				return err
			}
		}
		last = attempt(ctx)
		return last
	}
}

// checkClaimsBound fails while a claim of the record and its PersistentVolume both exist, and are not bound.
func (t *task) checkClaimsBound(ctx context.Context) error {
	inv, err := t.workload.readOwnInventory(ctx, t.Record)
	if err != nil {
		return err
	}
	for _, entry := range t.Record.Claims {
		claim, exists := originalVolume(entry).ClaimAmong(inv.claims)
		volumeExists := inv.currentVolume(entry).Metadata.UID != ""
		if exists && volumeExists && claim.Status.Phase != "Bound" {
			return unboundError(entry.Name)
		}
	}
	return nil
}

// protectedConsumers returns the pods and workloads that mount a protected PersistentVolume, and so run only on the
// Node with the data label.
func (t *task) protectedConsumers(ctx context.Context, kinds ...claims.Kind) (claims.Consumers, error) {
	all, names, err := t.consumersAndClaims(ctx, kinds...)
	return all.Mounting(names...), err
}

// consumersAndClaims returns all consumers of the namespace, and the names of the claims that have a protected volume.
func (t *task) consumersAndClaims(ctx context.Context, kinds ...claims.Kind) (all claims.Consumers, names []string, err error) {
	inv, err := t.workload.readOwnInventory(ctx, t.Record)
	if err != nil {
		return nil, nil, err
	}
	for _, claim := range t.Record.Claims {
		if inv.isBound(originalVolume(claim)) && inv.currentVolume(claim).IsProtected() {
			names = append(names, claim.Name)
		}
	}
	all, err = t.workload.listConsumers(ctx, t.Record.Namespace(), kinds...)
	return all, names, err
}

// stopConsumers removes the data label and deletes the pods that use the protected claims. It returns nil when none is
// scheduled. Without the label their replacements stay Pending, so nothing has to be scaled.
func (t *task) stopConsumers(ctx context.Context, force bool) error {
	if err := t.SetDataLabel(ctx, onNoNode); err != nil {
		return err
	}
	all, names, err := t.consumersAndClaims(ctx, claims.PodKind)
	if err != nil {
		return err
	}
	// Their kubelet may never get to it, and they have no process that could write.
	if err := t.ForgetPods(ctx, all.Remains(names...)); err != nil {
		return err
	}
	return t.DeletePods(ctx, all.Mounting(names...).Pods(), onAllNodes, force)
}

// checkConsumersReady fails until the pods that use the protected claims are ready. It deletes those that are not on
// the primary. While they only start, the view tells that.
func (t *task) checkConsumersReady(ctx context.Context) error {
	checkReady := func(consumers claims.Consumers) error {
		pods, minPods := consumers.Servers()
		const mayCrash = true // Many pods crash until their database is up.
		return t.CheckPodsReady(ctx, pods, minPods, mayCrash)
	}
	consumers, err := t.protectedConsumers(kube.WithView(ctx), claims.Kinds...)
	misplaced := func(pod kube.Pod) bool { return pod.Spec.NodeName != "" && pod.Spec.NodeName != t.Record.Primary.Node }
	if err == nil && !slices.ContainsFunc(consumers.Pods(), misplaced) {
		err = checkReady(consumers)
	}
	if err != nil {
		return err
	}
	if consumers, err = t.protectedConsumers(ctx, claims.Kinds...); err != nil {
		return err
	}
	// The volumes' node affinity requires a label that only the primary's Node has. With an outdated view of the
	// labels, the scheduler may have put a pod on another Node, where it cannot mount the volume.
	if err := t.DeletePods(ctx, consumers.Pods(), t.Record.Primary.Node, gracefully); err != nil {
		return err
	}
	return checkReady(consumers)
}

// pull fetches the pods' images in advance on the target host of the current operation. A failure is only a warning if
// the operation stops no pods, or if the namespace's policy rejects the helper pod that pulls.
func (t *task) pull(ctx context.Context) error {
	var consumers claims.Consumers
	err := t.Retry(ctx, storage.APILimit, func(ctx context.Context) (err error) {
		consumers, err = t.workload.consumersOf(kube.WithView(ctx), t.Record)
		return err
	})
	if err != nil {
		return err
	}
	if len(consumers) == 0 {
		return nil
	}
	const foreignNamespace = true // It belongs to the user, so a rejected helper pod is not retried.
	err = t.PullImages(ctx, t.Record.Work.Target, consumers.Templates(), foreignNamespace)
	pullFailed := err != nil && ctx.Err() == nil // and was not merely interrupted
	stopsPods := slices.Contains(t.Record.Work.Steps, plan.Stop)
	if pullFailed && (errors.Is(err, storage.ErrPodRefused) || !stopsPods) {
		t.Warn(t.Record.Work.Target.Host + " has not fetched the images in advance: " + err.Error())
		return nil
	}
	return err
}

// forget removes the namespace's data label from the Nodes, deletes its record, and wakes followClaims. The record
// goes last, so that after an interruption the next master still finds it and finishes the job.
func (t *task) forget(ctx context.Context) error {
	if err := t.SetDataLabel(ctx, onNoNode); err != nil {
		return err
	}
	defer wait.Wake(t.workload.changed)
	return t.Kube.Delete(ctx, recordPath(t.Record.Name))
}
