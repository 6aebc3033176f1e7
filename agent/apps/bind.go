package apps

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/apps/claims"
	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/apps/plan"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// replaceLimit is how long an agent that stops goes on to replace a PersistentVolume.
const replaceLimit = 5 * time.Second

// doForNamespace runs a step of a protected namespace. None changes an object in it, except that pods are deleted.
func (t *task) doForNamespace(ctx context.Context, step string) error {
	switch step {
	case plan.Enclose:
		return t.enclose(ctx)
	case plan.Bind:
		return t.until(ctx, apiLimit, t.bind)
	case plan.HandBack:
		return t.handBack(ctx)
	case plan.Unbind:
		return t.until(ctx, apiLimit, t.unbind)
	case plan.Pull:
		return t.pullForNamespace(ctx)
	case plan.Stop:
		return t.until(ctx, stopLimit, func(ctx context.Context) error { return t.stopUsers(ctx, false) })
	case plan.Start:
		return t.until(ctx, apiLimit, t.labelHost)
	case plan.Await:
		return t.until(ctx, startLimit, t.usersReady)
	case plan.Forget:
		return t.until(ctx, apiLimit, t.forgetNamespace)
	}
	return t.do(ctx, step)
}

func (t *task) directories(selected func(plan.Claim) bool) (all []data.Claim) {
	for _, c := range t.Claims {
		if selected(c) {
			all = append(all, c.Claim)
		}
	}
	return all
}

func (t *task) enclose(ctx context.Context) error {
	joining := t.directories(func(c plan.Claim) bool { return c.Joining })
	if len(joining) == 0 {
		return nil
	}
	return t.onHost(ctx, t.On, data.Enclose, data.Args{Claims: joining}, nil)
}

func (t *task) handBack(ctx context.Context) error {
	for i := range t.Claims {
		c := &t.Claims[i]
		if !c.Leaving {
			continue
		}
		// On a host that is off, the data stays where it is.
		c.Returned = data.ClaimPath(t.Name, c.Name)
		if c.Joining {
			c.Returned = c.Path
		}
		if t.boards(t.Record).Off[t.On.Board] {
			continue
		}
		if err := t.onHost(ctx, t.On, data.HandBack, data.Args{Claims: []data.Claim{c.Claim}}, &c.Returned); err != nil {
			return err
		}
	}
	return nil
}

// present returns the PersistentVolume of a claim as it is now. After an interrupted replacement that is the recorded one,
// without a UID.
func (inv inventory) present(c plan.Claim) claims.Volume {
	for _, v := range inv.volumes {
		if v.Metadata.Name == c.Volume.Metadata.Name {
			return v
		}
	}
	return c.Volume
}

func (t *task) bind(ctx context.Context) error {
	if err := t.labelHost(ctx); err != nil {
		return err
	}
	if err := t.protectVolumes(ctx, func(c plan.Claim) bool { return !c.Leaving }); err != nil {
		return err
	}
	return t.claimsBound(ctx)
}

// protectVolumes gives some claims the PersistentVolumes that follow the data.
func (t *task) protectVolumes(ctx context.Context, selected func(plan.Claim) bool) error {
	inv, err := t.inventory(ctx)
	if err != nil {
		return err
	}
	for _, c := range t.Claims {
		if !selected(c) || !inv.isBound(c.Volume) {
			continue
		}
		old := inv.present(c)
		if err := t.replaceVolume(ctx, old, old.Protected(t.Namespace(), data.ClaimPath(t.Name, c.Name), folder.NodeLabel(t.Name))); err != nil {
			return err
		}
	}
	return nil
}

func (t *task) unbind(ctx context.Context) error {
	inv, err := t.inventory(ctx)
	if err != nil {
		return err
	}
	nodes, err := t.api.NodeList(ctx)
	if err != nil {
		return err
	}
	node, _ := nodeNamed(nodes, t.On.Node)
	for _, c := range t.Claims {
		old, bound := inv.present(c), inv.isBound(c.Volume)
		// A volume in neither form has been returned already, or replaced by the operator.
		known := old.Metadata.Labels[claims.Label] != "" || same(old.Spec.Placement, c.Volume.Spec.Placement)
		if !c.Leaving || !known || t.Removed && !bound {
			continue
		}
		returned := old.Returned(c.Volume, c.Returned, node)
		if !bound { // Whoever has deleted the claim saw this policy.
			returned.Spec.ReclaimPolicy = claims.Retain
			t.warn(fmt.Sprintf("the claim %s is gone, and its data is kept in the PersistentVolume %s, at %s on %s", c.Name, old.Metadata.Name, c.Returned, t.On.Board))
		}
		if err := t.replaceVolume(ctx, old, returned); err != nil {
			return err
		}
	}
	return t.claimsBound(ctx)
}

// replaceVolume deletes a PersistentVolume and creates it again, since its path and affinity cannot be changed. The claim
// is Lost for a moment, and its pods continue.
func (t *task) replaceVolume(ctx context.Context, old, next claims.Volume) error {
	name := old.Metadata.Name
	path, exists := volumesPath+"/"+name, old.Metadata.UID != ""
	if exists && old.Metadata.DeletionTimestamp == "" && same(old.Spec.Placement, next.Spec.Placement) {
		if old.Spec.ReclaimPolicy == next.Spec.ReclaimPolicy || t.Removed {
			return nil
		}
		return t.setPolicy(ctx, old, next.Spec.ReclaimPolicy)
	}
	// Admission comes before the check of the name.
	if err := t.api.Create(ctx, volumesPath+"?dryRun=All", next, nil); err != nil && !kube.IsAlreadyExists(err) {
		return fmt.Errorf("try the replacement of the PersistentVolume %s: %w", name, err)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), replaceLimit)
	defer cancel()
	if exists {
		if err := t.setPolicy(ctx, old, claims.Retain); err != nil {
			return err
		}
		if err := t.api.Delete(ctx, path); err != nil {
			return err
		}
		unblock := folder.Object{"metadata": folder.Object{"uid": old.Metadata.UID, "finalizers": nil}}
		if err := t.api.Merge(ctx, path, unblock, nil); err != nil && !kube.IsNotFound(err) {
			return fmt.Errorf("remove the finalizers of the PersistentVolume %s: %w", name, err)
		}
	}
	if err := t.api.Create(ctx, volumesPath, next, nil); err != nil {
		return fmt.Errorf("create the PersistentVolume %s: %w", name, err)
	}
	return nil
}

func (t *task) setPolicy(ctx context.Context, v claims.Volume, policy string) error {
	patch := folder.Object{"metadata": folder.Object{"uid": v.Metadata.UID}, "spec": folder.Object{"persistentVolumeReclaimPolicy": policy}}
	if err := t.api.Merge(ctx, volumesPath+"/"+v.Metadata.Name, patch, nil); err != nil {
		return fmt.Errorf("set the reclaim policy of the PersistentVolume %s: %w", v.Metadata.Name, err)
	}
	return nil
}

func (t *task) claimsBound(ctx context.Context) error {
	inv, err := t.inventory(ctx)
	if err != nil {
		return err
	}
	for _, c := range t.Claims {
		if claim, exists := c.Volume.ClaimAmong(inv.claims); exists && claim.Status.Phase != "Bound" && inv.present(c).Metadata.UID != "" {
			return fmt.Errorf("waiting for Kubernetes to bind the claim %s again", c.Name)
		}
	}
	return nil
}

// followers returns the pods and workloads that the label of the data governs.
func (t *task) followers(ctx context.Context) (claims.Consumers, error) {
	inv, err := t.inventory(ctx)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, c := range t.Claims {
		if inv.isBound(c.Volume) && inv.present(c).Metadata.Labels[claims.Label] != "" {
			names = append(names, c.Name)
		}
	}
	all, err := t.consumers(ctx, t.Namespace())
	return all.Of(names...), err
}

// stopUsers succeeds when no pod has a Node. Without the label their replacements stay Pending, so nothing is scaled.
func (t *task) stopUsers(ctx context.Context, force bool) error {
	if err := t.label(ctx, ""); err != nil {
		return err
	}
	users, err := t.followers(ctx)
	if err != nil {
		return err
	}
	return t.deletePods(ctx, users.Pods(), "", force)
}

// deletePods deletes the pods that have a Node, except on one. It succeeds when there are none.
func (t *task) deletePods(ctx context.Context, pods []kube.Pod, except string, force bool) error {
	pods = slices.DeleteFunc(pods, func(p kube.Pod) bool { return p.Spec.NodeName == "" || p.Spec.NodeName == except })
	if len(pods) == 0 {
		return nil
	}
	nodes, err := t.api.NodeList(ctx)
	if err != nil {
		return err
	}
	for _, p := range pods {
		path := in(t.Name, "/pods/"+p.Metadata.Name)
		if node, _ := nodeNamed(nodes, p.Spec.NodeName); force || node.Off {
			path += "?gracePeriodSeconds=0"
		} else if p.Metadata.DeletionTimestamp != "" {
			continue
		}
		if err := t.api.Delete(ctx, path); err != nil {
			return err
		}
	}
	return fmt.Errorf("waiting for the end of the pod %s on %s", pods[0].Metadata.Name, pods[0].Spec.NodeName)
}

func (t *task) usersReady(ctx context.Context) error {
	users, err := t.followers(ctx)
	if err != nil {
		return err
	}
	// The scheduler may have placed one before it saw the label go. Its kubelet refuses the volume.
	if err := t.deletePods(ctx, users.Pods(), t.On.Node, false); err != nil {
		return err
	}
	pods, least := users.Servers()
	return t.podsReady(ctx, pods, least)
}

// pullForNamespace has the images fetched on the other host. Only a move depends on that.
func (t *task) pullForNamespace(ctx context.Context) error {
	var users claims.Consumers
	err := t.until(ctx, apiLimit, func(ctx context.Context) (err error) {
		users, err = t.users(ctx, &t.Record)
		return err
	})
	if err != nil || len(users) == 0 {
		return err
	}
	err = t.pullOn(ctx, t.Work.To, users.Deployments())
	if err != nil && ctx.Err() == nil && (errors.Is(err, errPodRefused) || !slices.Contains(t.Work.Steps, plan.Stop)) {
		t.warn(t.Work.To.Board + " has not fetched the images in advance: " + err.Error())
		return nil
	}
	return err
}

// forgetNamespace deletes the record last, so that the next master would go on.
func (t *task) forgetNamespace(ctx context.Context) error {
	if err := t.label(ctx, ""); err != nil {
		return err
	}
	defer wait.Wake(t.volumesChanged)
	return t.api.Delete(ctx, recordPath(t.Name))
}

// rebuildNamespace makes the volumes agree with a record that a restore of the cluster has turned back.
func (t *task) rebuildNamespace(ctx context.Context, r *plan.Record) error {
	newer := &task{t.term, t.a, &stored{Record: *r}}
	return t.until(ctx, apiLimit, func(ctx context.Context) error {
		if !r.Removed {
			if err := newer.protectVolumes(ctx, func(c plan.Claim) bool { return !c.Joining }); err != nil {
				return err
			}
			return newer.stopUsers(ctx, true)
		}
		// Its protection has ended since the backup.
		if err := newer.unbind(ctx); err != nil {
			return err
		}
		if err := newer.deleteStrays(ctx); err != nil {
			return err
		}
		if err := newer.releaseData(ctx); err != nil {
			return err
		}
		if err := t.noteAccepted(ctx, r.Namespace(), true); err != nil {
			return err
		}
		return newer.forgetNamespace(ctx)
	})
}

// deleteStrays deletes the pods that wait for a returned volume on the Node that it was on before.
func (t *task) deleteStrays(ctx context.Context) error {
	inv, err := t.inventory(ctx)
	if err != nil {
		return err
	}
	nodes, err := t.api.NodeList(ctx)
	if err != nil {
		return err
	}
	all, err := t.consumers(ctx, t.Namespace())
	if err != nil {
		return err
	}
	var names []string
	for _, c := range t.Claims {
		if inv.isBound(c.Volume) && slices.Equal(inv.present(c).Nodes(nodes, nil), []string{t.On.Node}) {
			names = append(names, c.Name)
		}
	}
	return t.deletePods(ctx, all.Of(names...).Pods(), t.On.Node, true)
}
