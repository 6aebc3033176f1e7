package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// SetDataLabel puts the label that the workload's pods and volumes require on one Node, after removing it from all
// others. With "" no Node has it, so no new pod can start.
func (t *Task) SetDataLabel(ctx context.Context, nodeName string) error {
	key := t.controller.namesOf(t.Record.Name).NodeLabel
	setLabel := func(name string, value any) error { // nil removes it
		patch := object{"metadata": object{"labels": object{key: value}}}
		return t.Kube.Merge(ctx, "/api/v1/nodes/"+name, patch, nil)
	}
	nodes, err := t.Kube.NodeList(ctx)
	for _, node := range nodes {
		if node.Name != nodeName && node.Labels[key] != "" {
			err = cmp.Or(err, setLabel(node.Name, nil))
		}
	}
	if err != nil {
		return err // Another Node may still have the label, and two must never have it at once.
	}
	if nodeName == "" {
		return nil
	}
	return setLabel(nodeName, plan.Here)
}

// LabelPrimary labels the primary's Node, which lets the pods start there. A missing Node is a permanent error.
func (t *Task) LabelPrimary(ctx context.Context) error {
	err := t.SetDataLabel(ctx, t.Record.Primary.Node)
	if kube.IsNotFound(err) {
		return wait.Permanent(err)
	}
	return err
}

// CheckPodsReady fails unless there are at least minPods pods and all are ready. A crashing pod is a permanent error,
// which ends retries, unless mayCrash is set: many pods crash until their database is up.
func (t *Task) CheckPodsReady(ctx context.Context, pods []kube.Pod, minPods int, mayCrash bool) error {
	for _, pod := range pods {
		if pod.Ready() {
			continue
		}
		why, broken := pod.Trouble()
		if why == "" { // It lists the Events.
			why = t.Kube.Warning(ctx, pod)
		}
		err := errors.New(cmp.Or(why, "its pod is starting"))
		if broken && !mayCrash {
			return wait.Permanent(err)
		}
		return err
	}
	if len(pods) < minPods {
		return errors.New("waiting for its pod")
	}
	return nil
}

// DeletePods deletes the scheduled pods, except those on exceptNode. It returns nil only if there were none, so
// callers retry it with a fresh list. It skips the grace period with force, or when the pod's kubelet cannot answer.
func (t *Task) DeletePods(ctx context.Context, pods []kube.Pod, exceptNode string, force bool) error {
	pods = slices.DeleteFunc(pods, func(p kube.Pod) bool { return p.Spec.NodeName == "" || p.Spec.NodeName == exceptNode })
	if len(pods) == 0 {
		return nil
	}
	nodes, err := t.Kube.NodeList(ctx)
	if err != nil {
		return err
	}
	for _, pod := range pods {
		path := t.podPath(pod.Metadata.Name)
		node, _ := NodeNamed(nodes, pod.Spec.NodeName)
		// No kubelet confirms the pod's end on a host that is off, or that an automatic failover is leaving.
		kubeletLost := node.Off || t.Record.RevokesLease()
		if force || kubeletLost {
			path += "?gracePeriodSeconds=0"
		} else if pod.Metadata.DeletionTimestamp != "" { // It is terminating already.
			continue
		}
		if err := t.Kube.Delete(ctx, path); err != nil {
			return err
		}
	}
	return fmt.Errorf("waiting for the end of the pod %s on %s", pods[0].Metadata.Name, pods[0].Spec.NodeName)
}

// ForgetPods deletes finished pods without their kubelet.
func (t *Task) ForgetPods(ctx context.Context, pods []kube.Pod) error {
	for _, pod := range pods {
		if err := t.Kube.Delete(ctx, t.podPath(pod.Metadata.Name)+"?gracePeriodSeconds=0"); err != nil {
			return err
		}
	}
	return nil
}

// podPath returns the API path of a pod in the workload's namespace.
func (t *Task) podPath(pod string) string {
	return "/api/v1/namespaces/" + t.controller.namesOf(t.Record.Name).Namespace + "/pods/" + pod
}

// stopPods makes one attempt to end the workload's pods, and returns nil when none is left. If the primary's kubelet
// is dead but its agent answers, as during a shutdown, the agent kills their processes.
func (t *Task) stopPods(ctx context.Context) error {
	stopErr := t.workload.Stop(ctx, t)
	if stopErr == nil {
		return nil
	}
	// Pods may be left. Wherever the agent cannot help, return stopErr so that the caller tries again.
	primary := t.Record.Primary.Host
	if !t.Hosts.Alive(primary) && t.Record.Work.IsDeparture() { // It must not hold up the failover.
		return wait.Permanent(fmt.Errorf("%s %w", primary, errNoAnswer))
	}
	if !t.Hosts.Alive(primary) {
		return stopErr
	}
	nodes, err := t.Kube.NodeList(ctx)
	node, _ := NodeNamed(nodes, t.Record.Primary.Node)
	if err != nil || (!node.Unheard && !isStopping(t.Hosts, primary)) {
		return stopErr
	}
	pods, err := t.workload.Pods(ctx, t.Record)
	// The kubelet is silent. Select the pods that are stuck terminating on its Node.
	pods = slices.DeleteFunc(pods, func(pod kube.Pod) bool {
		return pod.Spec.NodeName != t.Record.Primary.Node || pod.Metadata.DeletionTimestamp == ""
	})
	if err != nil || len(pods) == 0 {
		return stopErr
	}
	args := steps.Args{Pods: uidsOf(pods)}
	if !node.Unheard { // The shutdown will not wait for longer than the pods have asked for.
		args.Grace = graceLeft(pods, time.Now())
	}
	if err := t.RunOnHost(ctx, t.Record.Primary, steps.Terminate, args, nil); err != nil {
		return err
	}
	const exceptNoNode = ""
	const force = true // The processes are gone, and the kubelet will not report that.
	return t.DeletePods(ctx, pods, exceptNoNode, force)
}

// graceLeft returns the time until the grace periods of some terminating pods have ended, and at least two seconds.
func graceLeft(pods []kube.Pod, now time.Time) time.Duration {
	left := 2 * time.Second
	for _, pod := range pods {
		if end, err := time.Parse(time.RFC3339, pod.Metadata.DeletionTimestamp); err == nil {
			left = max(left, end.Sub(now))
		}
	}
	return left
}

// isJobPod reports whether a Job has created a pod.
func isJobPod(pod kube.Pod) bool {
	for _, owner := range pod.Metadata.OwnerReferences {
		if owner.Kind == "Job" {
			return true
		}
	}
	return false
}

// uidsOf returns the UID of each pod.
func uidsOf(pods []kube.Pod) (uids []string) {
	for _, pod := range pods {
		uids = append(uids, pod.Metadata.UID)
	}
	return uids
}

// kubeletTimeout keeps a kubelet that hangs from delaying a plan.
const kubeletTimeout = 2 * time.Second

// eviction is what a kubelet has told of its thresholds.
type eviction struct {
	at         time.Time
	thresholds []string
}

// evictionThresholds returns the amounts of free disk space below which the kubelet of a Node evicts pods, or nil if
// it does not tell. Each copy needs them twice, so an answer serves for some seconds.
func (c *Controller) evictionThresholds(ctx context.Context, node string) []string {
	if last, found := c.evictions.Load(node); found && time.Since(last.(eviction).at) < answerLife {
		return last.(eviction).thresholds
	}
	ctx, cancel := context.WithTimeout(ctx, kubeletTimeout)
	defer cancel()
	var answer struct {
		KubeletConfig *struct{ EvictionHard, EvictionSoft map[string]string }
	}
	if node == "" || c.Kube.Get(ctx, "/api/v1/nodes/"+node+"/proxy/configz", &answer) != nil || answer.KubeletConfig == nil {
		return nil
	}
	var all []string
	for _, signal := range []string{"nodefs.available", "imagefs.available"} {
		all = append(all, cmp.Or(answer.KubeletConfig.EvictionHard[signal], "0"), cmp.Or(answer.KubeletConfig.EvictionSoft[signal], "0"))
	}
	c.evictions.Store(node, eviction{time.Now(), all})
	return all
}
