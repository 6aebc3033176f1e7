package pods

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// The kubelet of a host whose disk has failed may keep running from memory. It would reset a changed Node condition
// within seconds, so its Node gets a taint instead. The master removes the taint when the host reports a sound disk.

// schedulerDelay lets the scheduler see the taint before it places a replacement.
const schedulerDelay = time.Second

var errNoOtherNode = errors.New("no other Node takes pods")

// watchDisks keeps the taints in line with the disks of the members, until ctx ends. It asks Kubernetes once at the
// beginning, and then only while a disk has failed or a taint is left.
func (m *Mover) watchDisks(ctx context.Context) {
	defer m.evacuations.Wait()
	changes := m.cluster.Pool.Watch()
	defer m.cluster.Pool.Unwatch(changes)
	retry := wait.Backoff{First: time.Second, Longest: 30 * time.Second}
	var settled map[string]bool // disks as of the last successful reconcileDisks; nil = none
	tainted := true             // an earlier master may have left a taint
	for ctx.Err() == nil {
		disks := m.diskFailuresInGossip()
		anyFailed := slices.Contains(slices.Collect(maps.Values(disks)), true)
		unchanged := settled != nil && maps.Equal(disks, settled)
		nothingToDo := !anyFailed && !tainted
		if unchanged || nothingToDo {
			wait.On(ctx, changes)
			continue
		}
		var err error
		tainted, err = m.reconcileDisks(ctx)
		if errors.Is(err, errors.ErrUnsupported) || ctx.Err() != nil {
			return
		}
		if err != nil {
			m.cluster.WarnOnce("cannot fail over the pods of a host with a failed disk, or remove its taint", err)
			settled = nil
			wait.For(ctx, retry.Next())
			continue
		}
		settled = disks
		retry.Reset()
	}
}

// diskFailuresInGossip returns for each live member whether its disk has failed.
func (m *Mover) diskFailuresInGossip() map[string]bool {
	failed := map[string]bool{}
	for _, member := range m.otherMembers() {
		if member.Status == gossip.Alive {
			failed[member.Node] = cluster.DiskFailed(member)
		}
	}
	return failed
}

// reconcileDisks evacuates the Nodes whose disk has failed, and untaints those whose disk works again. It reports whether
// a taint may be left.
func (m *Mover) reconcileDisks(ctx context.Context) (tainted bool, err error) {
	client, err := m.connect()
	if err != nil {
		return true, err
	}
	defer client.Close()
	nodes, err := client.NodeList(ctx)
	if err != nil {
		return true, err
	}
	names, err := client.NodeNames(ctx)
	if err != nil {
		return true, err
	}
	self, _ := m.cluster.Member(m.cluster.Config.Node)
	for _, member := range append(m.otherMembers(), self) {
		node := NodeOf(member, names, nodes)
		taintedOrFailed := node.DiskFailed || cluster.DiskFailed(member)
		if node.Name == "" || !taintedOrFailed {
			if member.Status == gossip.Alive {
				m.blocked.Delete(member.Node)
			}
			continue
		}
		tainted = true
		if member.Status == gossip.Alive {
			failure := m.reconcileDisk(ctx, client, member, node, nodes)
			m.trackWebhookProblem(ctx, client, member.Node, failure)
			err = errors.Join(err, failure)
		}
	}
	return tainted, err
}

// reconcileDisk asks a member about the disk with its pods. If that has failed, it taints the member's Node and evacuates
// it, unless the cluster is paused or no other of the nodes takes pods. If the disk works, it removes the taint.
func (m *Mover) reconcileDisk(ctx context.Context, client Kubernetes, member gossip.Member, node kube.Node, nodes []kube.Node) error {
	failure, err := m.cluster.AskDiskFailure(ctx, member.Node)
	switch {
	case err != nil:
		return err
	case failure == nil || !failure.Pods:
		return client.SetDiskFailed(ctx, node.Name, false)
	case m.cluster.Quorum.State().Pause.Phase != quorum.Running:
		return fmt.Errorf("%s: %s", member.Node, paused)
	case !slices.ContainsFunc(nodes, func(other kube.Node) bool { return other.Name != node.Name && other.Closed == "" }):
		return fmt.Errorf("%s: %w", member.Node, errNoOtherNode) // its pods may still serve from memory
	}
	if err := client.SetDiskFailed(ctx, node.Name, true); err != nil {
		return err
	}
	if !node.DiskFailed {
		wait.For(ctx, schedulerDelay)
	}
	return m.evacuate(ctx, member, node)
}

// evacuate deletes the pods without data on a tainted Node, and records that in the history in the background.
func (m *Mover) evacuate(ctx context.Context, member gossip.Member, node kube.Node) error {
	client, err := m.connect()
	if err != nil {
		return err
	}
	s := &suspect{
		Mover:   m,
		member:  member,
		since:   time.Now(),
		client:  client,
		node:    node,
		loss:    api.HostLoss{Node: member.Node, At: m.cluster.Now().UTC(), DiskFailed: true},
		awaited: map[string][]string{},
	}
	err = s.replacePods(ctx)
	m.evacuations.Go(func() {
		defer client.Close()
		if s.loss.Replaced > 0 {
			m.timeline.Note("has the pods of %s replaced, whose disk has failed", member.Node)
			s.recordLoss(ctx)
		}
	})
	return err
}
