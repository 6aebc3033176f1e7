package pods

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/sanitize"
)

// The history of lost hosts is stored in a ConfigMap, because raft's state cannot get a new field, and the record of
// a term has room for only a few notes.
const (
	recordName  = "relevo-lost-hosts"
	recordPath  = kube.CoreV1 + "/namespaces/kube-system/configmaps/" + recordName
	recordKey   = "losses"
	maxLosses   = 20  // entries in the history
	maxKeptPods = 20  // in one entry's Kept
	maxServing  = 100 // in one entry's Serving
)

var errNoMaster = errors.New("no master serves")

// Losses asks the master for the lost hosts, newest first.
func (m *Mover) Losses(ctx context.Context) (losses []api.HostLoss, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if m.cluster.Phase() == lease.Master {
		return m.handleLosses(ctx, "", cluster.Empty{})
	}
	master, _ := m.cluster.Member(m.cluster.Quorum.State().Holder)
	if master.Status != gossip.Alive || master.Node == m.cluster.Config.Node {
		return nil, errNoMaster
	}
	if err := m.cluster.Ask(ctx, master.Node, PathLosses, cluster.Empty{}, &losses); err != nil {
		return nil, fmt.Errorf("ask the master, %s: %w", master.Node, err)
	}
	sanitize.All(&losses, maxServing)
	return losses, nil
}

// handleLosses returns the history of lost hosts, from the cache if it has been read. Only the master has it.
func (m *Mover) handleLosses(ctx context.Context, _ string, _ cluster.Empty) ([]api.HostLoss, error) {
	if m.cluster.Phase() != lease.Master {
		return nil, errNoMaster
	}
	if losses := m.recorded.Load(); losses != nil { // the web UI asks again and again
		return *losses, nil
	}
	client, err := m.connect()
	if errors.Is(err, errors.ErrUnsupported) { // a simulated host has no pods to lose
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer client.Close()
	losses, err := readLosses(ctx, client)
	if err != nil {
		return nil, err
	}
	m.recorded.CompareAndSwap(nil, &losses)
	return losses, nil
}

// readLosses reads the history of lost hosts from its ConfigMap. It is empty if that is missing or damaged.
func readLosses(ctx context.Context, client Kubernetes) ([]api.HostLoss, error) {
	var object kube.APIConfigMap
	if err := client.Get(ctx, recordPath, &object); err != nil {
		return nil, err
	}
	var losses []api.HostLoss
	if json.Unmarshal([]byte(object.Data[recordKey]), &losses) != nil { // missing or damaged: the next loss starts it anew
		return nil, nil
	}
	sanitize.All(&losses, maxServing)
	return losses, nil
}

// storeLoss adds a loss to the history, or updates its entry.
func (m *Mover) storeLoss(ctx context.Context, client Kubernetes, loss api.HostLoss) error {
	return m.updateLosses(ctx, client, func(losses []api.HostLoss) []api.HostLoss { return withLoss(losses, loss) })
}

// RecordFence records in the history that the host fence has silenced a host, and that all its pods are deleted.
func (m *Mover) RecordFence(ctx context.Context, host string, lastHeard time.Time) error {
	client, err := m.connect()
	if err != nil {
		return err
	}
	defer client.Close()
	return m.updateLosses(ctx, client, func(losses []api.HostLoss) []api.HostLoss {
		return withFence(losses, host, lastHeard.UTC(), m.cluster.Now().UTC())
	})
}

// withLoss returns losses with loss added at the front, or in place of the entry for the same absence. If withFence
// made or marked that entry, its FencedAt is kept. At most maxLosses remain.
func withLoss(losses []api.HostLoss, loss api.HostLoss) []api.HostLoss {
	i := slices.IndexFunc(losses, func(l api.HostLoss) bool { return l.Node == loss.Node && l.At.Equal(loss.At) })
	if i < 0 {
		i = slices.IndexFunc(losses, func(l api.HostLoss) bool { return l.Node == loss.Node && l.FencedAt.After(loss.At) })
	}
	if i < 0 {
		return append([]api.HostLoss{loss}, losses[:min(len(losses), maxLosses-1)]...)
	}
	loss.FencedAt = losses[i].FencedAt
	losses[i] = loss
	return losses
}

// withFence returns losses with FencedAt set to now in the host's entry that is newer than lastHeard. It adds an entry
// if there is none, as when a host does not boot after a blackout.
func withFence(losses []api.HostLoss, host string, lastHeard, now time.Time) []api.HostLoss {
	i := slices.IndexFunc(losses, func(l api.HostLoss) bool { return l.Node == host && l.At.After(lastHeard) })
	if i < 0 {
		return withLoss(losses, api.HostLoss{Node: host, At: now, LastHeard: lastHeard, FencedAt: now})
	}
	losses[i].FencedAt = now
	return losses
}

// updateLosses reads the history of lost hosts, applies change, and writes the result to the ConfigMap and the cache.
func (m *Mover) updateLosses(ctx context.Context, client Kubernetes, change func([]api.HostLoss) []api.HostLoss) error {
	m.recordMu.Lock()
	defer m.recordMu.Unlock()
	losses, err := readLosses(ctx, client)
	if err != nil {
		return err
	}
	losses = change(losses)
	text, err := json.Marshal(losses)
	if err != nil {
		return err
	}
	object := kube.APIConfigMap{
		APIVersion: "v1",
		Kind:       "ConfigMap",
		Name:       recordName,
		Data:       map[string]string{recordKey: string(text)},
	}
	if err := client.Apply(ctx, recordPath, object); err != nil {
		return fmt.Errorf("write the ConfigMap %s: %w", recordName, err)
	}
	m.recorded.Store(&losses)
	return nil
}
