package pods

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
)

// concurrentPods is how many pods are replaced at once, so that their writes share the wait for the disk and the standbys.
const concurrentPods = 8

// isControlPlaneStarting reports whether this master's promotion has not ended. Its API may serve already, but the
// controllers are seconds away.
func (m *Mover) isControlPlaneStarting() bool { return m.cluster.Phase() == lease.Promoting }

// replaceBeforeControllers taints the Node of a deposed master without waiting for the new master's controllers.
// starting means that the control plane was still starting, so that its scheduler cannot miss the taint. In that case,
// if the Node is tainted, it also replaces the pods and returns done. It creates the new pods itself, since the
// scheduler and the kubelets work seconds before the ReplicaSet controller does.
func (s *suspect) replaceBeforeControllers(ctx context.Context, starting bool) (done bool, err error) {
	limited, cancel := context.WithTimeout(ctx, taintTimeout)
	defer cancel()
	tainted, _ := s.client.Taint(limited, s.node.Name) // a webhook may not be up yet; awaitTaint reports a lasting error
	if !tainted || !starting {
		return false, nil
	}
	s.creating = true
	defer func() { s.creating = false }()
	return true, s.replacePods(ctx)
}

// replacePods deletes the suspect's pods that have no data, and records in s.loss which ones were replaced and
// which were kept. A failure with one pod does not hold up the others.
func (s *suspect) replacePods(ctx context.Context) error {
	pods, err := s.client.NodePods(ctx, s.node.Name)
	if err != nil {
		return err
	}
	if s.original == nil {
		s.original = slices.Clone(pods)
	}
	for _, pod := range pods {
		s.recordServing(pod)
	}
	pods = slices.DeleteFunc(pods, func(pod kube.NodePod) bool {
		return pod.Terminating || pod.Owner.Kind == "DaemonSet" || pod.Owner.Kind == "Node"
	})
	whyKept := make([]string, len(pods))
	errs := make([]error, len(pods))
	var group errgroup.Group
	group.SetLimit(concurrentPods)
	for i, pod := range pods {
		group.Go(func() error {
			whyKept[i], errs[i] = s.replacePod(ctx, pod)
			return nil
		})
	}
	_ = group.Wait() // errs has the errors
	s.loss.Kept = nil
	for i, pod := range pods {
		switch {
		case errs[i] != nil:
		case whyKept[i] == "":
			s.recordReplaced(pod)
		case len(s.loss.Kept) < maxKeptPods:
			s.loss.Kept = append(s.loss.Kept, api.KeptPod{Pod: pod.Namespace + "/" + pod.Name, Why: whyKept[i]})
		}
	}
	return errors.Join(errs...)
}

// replacePod deletes a pod so that it is replaced, or returns why it has to be kept. It changes nothing in s, so
// several calls may run at once.
func (s *suspect) replacePod(ctx context.Context, pod kube.NodePod) (whyKept string, err error) {
	set, err := s.client.ReplicaSetOf(ctx, pod)
	if err != nil {
		return "", err
	}
	if why := ReasonToKeep(pod, set); why != "" {
		return why, nil
	}
	if err := s.client.DeletePod(ctx, pod); err != nil {
		return "", err
	}
	log := s.cluster.Log.With("node", s.member.Node, "pod", pod.Namespace+"/"+pod.Name)
	log.Info("deleted a pod of a lost host, so that it is replaced")
	if s.creating {
		if err := s.client.CreateReplacement(ctx, pod); err != nil {
			log.Info("leaving the creation of a replacement to Kubernetes", "err", err)
		}
	}
	return "", nil
}

// recordReplaced counts a deleted pod, and adds its controller to those that must get a ready pod again.
func (s *suspect) recordReplaced(pod kube.NodePod) {
	if !slices.ContainsFunc(s.original, func(p kube.NodePod) bool { return p.UID == pod.UID }) {
		return // a replacement that was scheduled to the lost host
	}
	s.loss.Replaced++
	// Wait only for pods that were ready. If none was seen ready, all may have been marked unready earlier: wait for each.
	if s.wasReady[pod.UID] || len(s.wasReady) == 0 {
		s.awaited[pod.Namespace] = append(s.awaited[pod.Namespace], pod.Owner.Name)
	}
}
