package volumes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/agent/volumes/claims"
)

// task is a step for a protected namespace. None changes an object in it, except that pods are deleted.
type task struct {
	*storage.Task
	workload *Workload
}

// Do implements [storage.Workload].
func (w *Workload) Do(ctx context.Context, base *storage.Task, step string) error {
	t := &task{base, w}
	switch step {
	case StepEnclose:
		return t.enclose(ctx)
	case StepBind:
		return t.Until(ctx, storage.APILimit, t.bind)
	case StepHandBack:
		return t.handBack(ctx)
	case StepUnbind:
		return t.Until(ctx, storage.APILimit, t.unbind)
	case plan.Pull:
		return t.pull(ctx)
	case plan.Forget:
		return t.Until(ctx, storage.APILimit, t.forget)
	}
	return storage.UnknownStep(step)
}

// replaceLimit is how long an agent that stops goes on to replace a PersistentVolume.
const replaceLimit = 5 * time.Second

func (t *task) enclose(ctx context.Context) error {
	joining := t.Directories(func(c plan.Claim) bool { return c.Joining })
	if len(joining) == 0 {
		return nil
	}
	return t.OnHost(ctx, t.Record.On, steps.Enclose, steps.Args{Claims: joining}, nil)
}

func (t *task) handBack(ctx context.Context) error {
	for i := range t.Record.Claims {
		c := &t.Record.Claims[i]
		if !c.Leaving {
			continue
		}
		// On a host that is off, the data stays where it is.
		c.Returned = steps.ClaimPath(t.Record.Name, c.Name)
		if c.Joining {
			c.Returned = c.Path
		}
		if t.PrimaryIsOff() {
			continue
		}
		if err := t.OnHost(ctx, t.Record.On, steps.HandBack, steps.Args{Claims: []steps.Claim{c.Claim}}, &c.Returned); err != nil {
			return err
		}
	}
	return nil
}

func (t *task) bind(ctx context.Context) error {
	if err := t.LabelHost(ctx); err != nil {
		return err
	}
	if err := t.protectVolumes(ctx, func(c plan.Claim) bool { return !c.Leaving }); err != nil {
		return err
	}
	t.Record.Former = slices.DeleteFunc(t.Record.Former, func(f plan.Former) bool {
		c := claimOf(t.Record, original(f.Claim))
		return c != nil && !c.Leaving
	})
	return t.claimsBound(ctx)
}

// protectVolumes gives some claims the PersistentVolumes that follow the data.
func (t *task) protectVolumes(ctx context.Context, selected func(plan.Claim) bool) error {
	inv, err := t.workload.inventory(ctx)
	if err != nil {
		return err
	}
	for _, c := range t.Record.Claims {
		if !selected(c) || !inv.isBound(original(c)) {
			continue
		}
		old := inv.present(c)
		if err := t.replaceVolume(ctx, old, old.Protected(t.Record.Namespace(), steps.ClaimPath(t.Record.Name, c.Name), nodeLabel(t.Record.Name))); err != nil {
			return err
		}
	}
	return nil
}

func (t *task) unbind(ctx context.Context) error {
	inv, err := t.workload.inventory(ctx)
	if err != nil {
		return err
	}
	nodes, err := t.Kube.NodeList(ctx)
	if err != nil {
		return err
	}
	node, _ := storage.NodeNamed(nodes, t.Record.On.Node)
	for _, c := range t.Record.Claims {
		old, bound := inv.present(c), inv.isBound(original(c))
		if c.Leaving {
			t.Record.Former = withFormer(t.Record.Former, plan.Former{Claim: c, On: t.Record.On})
		}
		// A volume in neither form has been returned already, or replaced by the operator.
		known := old.IsProtected() || storage.Same(old.Spec.Placement, original(c).Spec.Placement)
		if !c.Leaving || !known {
			continue
		}
		returned := old.Returned(original(c), c.Returned, node)
		if !bound { // Whoever has deleted the claim saw this policy.
			returned.Spec.ReclaimPolicy = claims.Retain
			t.Warn(fmt.Sprintf("the claim %s is gone, and its data is kept in the PersistentVolume %s, at %s on %s", c.Name, old.Metadata.Name, c.Returned, t.Record.On.Host))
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
	if exists && old.Metadata.DeletionTimestamp == "" && storage.Same(old.Spec.Placement, next.Spec.Placement) {
		if old.Spec.ReclaimPolicy == next.Spec.ReclaimPolicy {
			return nil
		}
		return t.setPolicy(ctx, old, next.Spec.ReclaimPolicy)
	}
	// Admission comes before the check of the name.
	if err := t.Kube.Create(ctx, volumesPath+"?dryRun=All", next, nil); err != nil && !kube.IsAlreadyExists(err) {
		return fmt.Errorf("try the replacement of the PersistentVolume %s: %w", name, err)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), replaceLimit)
	defer cancel()
	if exists {
		if err := t.setPolicy(ctx, old, claims.Retain); err != nil {
			return err
		}
		if err := t.Kube.Delete(ctx, path); err != nil {
			return err
		}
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

func (t *task) setPolicy(ctx context.Context, v claims.Volume, policy string) error {
	patch := object{"metadata": object{"uid": v.Metadata.UID}, "spec": object{"persistentVolumeReclaimPolicy": policy}}
	if err := t.Kube.Merge(ctx, volumesPath+"/"+v.Metadata.Name, patch, nil); err != nil {
		return fmt.Errorf("set the reclaim policy of the PersistentVolume %s: %w", v.Metadata.Name, err)
	}
	return nil
}

func (t *task) claimsBound(ctx context.Context) error {
	inv, err := t.workload.inventory(ctx)
	if err != nil {
		return err
	}
	for _, c := range t.Record.Claims {
		if claim, exists := original(c).ClaimAmong(inv.claims); exists && claim.Status.Phase != "Bound" && inv.present(c).Metadata.UID != "" {
			return fmt.Errorf("waiting for Kubernetes to bind the claim %s again", c.Name)
		}
	}
	return nil
}

// followers returns the pods and workloads that the label of the data governs.
func (t *task) followers(ctx context.Context) (claims.Consumers, error) {
	inv, err := t.workload.inventory(ctx)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, c := range t.Record.Claims {
		if inv.isBound(original(c)) && inv.present(c).IsProtected() {
			names = append(names, c.Name)
		}
	}
	all, err := t.workload.consumers(ctx, t.Record.Namespace())
	return all.Of(names...), err
}

// stopUsers succeeds when no pod has a Node. Without the label their replacements stay Pending, so nothing is scaled.
func (t *task) stopUsers(ctx context.Context, force bool) error {
	if err := t.Label(ctx, ""); err != nil {
		return err
	}
	users, err := t.followers(ctx)
	if err != nil {
		return err
	}
	return t.DeletePods(ctx, users.Pods(), "", force)
}

func (t *task) usersReady(ctx context.Context) error {
	users, err := t.followers(ctx)
	if err != nil {
		return err
	}
	// The scheduler may have placed one before it saw the label go. Its kubelet refuses the volume.
	if err := t.DeletePods(ctx, users.Pods(), t.Record.On.Node, false); err != nil {
		return err
	}
	pods, least := users.Servers()
	return t.PodsReady(ctx, pods, least, true)
}

// pull has the images fetched on the other host. Only a move depends on that.
func (t *task) pull(ctx context.Context) error {
	var users claims.Consumers
	err := t.Until(ctx, storage.APILimit, func(ctx context.Context) (err error) {
		users, err = t.workload.users(ctx, t.Record)
		return err
	})
	if err != nil || len(users) == 0 {
		return err
	}
	err = t.Pull(ctx, t.Record.Work.To, users.Templates(), true)
	if err != nil && ctx.Err() == nil && (errors.Is(err, storage.ErrPodRefused) || !slices.Contains(t.Record.Work.Steps, plan.Stop)) {
		t.Warn(t.Record.Work.To.Host + " has not fetched the images in advance: " + err.Error())
		return nil
	}
	return err
}

// forget deletes the record last, so that the next master would go on.
func (t *task) forget(ctx context.Context) error {
	if err := t.Label(ctx, ""); err != nil {
		return err
	}
	defer wait.Wake(t.workload.changed)
	return t.Kube.Delete(ctx, recordPath(t.Record.Name))
}
