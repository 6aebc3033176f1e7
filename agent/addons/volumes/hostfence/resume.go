package hostfence

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
)

// This file has the master's part of H6.

// notePods keeps the pod list while a host is heard, and compares the pods with it while it is not. A replacement stays
// noted, since it may be gone again when the host returns.
func (g *guard) notePods(demand Demand, heard bool) {
	if heard || (len(g.podList.Pods) == 0 && g.replaced == nil) {
		g.podList = demand.podList()
		g.replaced = nil
	}
	if !heard && g.replaced == nil && !offMemory {
		g.replaced = g.podList.checkInPlace(demand.pods)
	}
}

// revokeEarly tells the voters of a replacement as soon as the lease has ended. They keep it for the next master.
// The Node is marked no sooner than otherwise.
func (g *guard) revokeEarly(ctx context.Context, boot string) {
	votes, _ := g.move(ctx, Ask, boot) // The answers are counted.
	question := lease.VolumeQuestion{Host: g.host, Voters: votes.Voters, Witnesses: votes.Witnesses}
	if _, err := question.Lapsed(); err != nil {
		return
	}
	question.Revoked = true
	if _, err := question.Lapsed(); err != nil {
		g.log.Warn("a pod of a silent host may have been replaced: it reboots when it returns", "node", g.host, "why", g.replaced)
		_, _ = g.move(ctx, Revoke, boot) // The next check repeats this.
	}
}

// checkSilent completes the mandate of a silent host, so that it resumes. If it must not, it is told to reboot, and the
// error says why.
func (g *guard) checkSilent(ctx context.Context, node kube.Node, demand Demand, mandate *Mandate) error {
	status, err := askStatus(ctx, g.Hosts, g.host) // The check has to be young when the host gets it.
	if err != nil {
		return err
	}
	mandate.PodList = status.PodList
	if !status.Silent {
		return nil
	}
	var held podList
	if status.PodList != nil {
		if err := json.Unmarshal(status.PodList, &held); err != nil {
			return fmt.Errorf("read which pods it had: %w", err)
		}
	}
	present := demand.podList() // It has the pods that came too late for the other.
	all, err := g.readPods(ctx, slices.Concat(held.Pods, present.Pods))
	if err != nil {
		return fmt.Errorf("check that its pods were not replaced: %w", err)
	}
	for _, r := range []podList{held, present} {
		if g.replaced == nil {
			g.replaced = r.checkResumption(node, all, time.Now())
		}
	}
	if g.replaced == nil {
		mandate.CheckedAt = status.At
		return nil
	}
	g.log.Warn("a pod of a silent host may have been replaced: it reboots", "node", g.host, "why", g.replaced)
	_ = g.Hosts.Call(ctx, g.host, PathHold, Mandate{Boot: status.Boot, Replaced: true}, nil) // The next check repeats this.
	return fmt.Errorf("it has yet to reboot, since %w", g.replaced)
}

// readPods returns the pods in the namespaces of some services. It does not use the API server's cache, which may lag.
func (g *guard) readPods(ctx context.Context, entries []listedPod) (all []Pod, err error) {
	read := map[string]bool{}
	for _, e := range entries {
		namespace, _, _ := strings.Cut(e.Service, "/")
		if read[namespace] {
			continue
		}
		read[namespace] = true
		var list struct {
			Items []struct {
				Metadata struct {
					UID, DeletionTimestamp string
					OwnerReferences        []kube.Owner
				}
				Spec kube.Placement
			}
		}
		path := kube.CoreV1 + "/namespaces/" + url.PathEscape(namespace) + "/pods?fieldSelector=status.phase!=Failed,status.phase!=Succeeded"
		if err := g.Kube.Get(ctx, path, &list); err != nil {
			return nil, err
		}
		for _, item := range list.Items {
			pod := kube.NodePod{
				Namespace:   namespace,
				UID:         item.Metadata.UID,
				Terminating: item.Metadata.DeletionTimestamp != "",
				Owner:       kube.OwnerOfPod(item.Metadata.OwnerReferences),
				Spec:        item.Spec,
			}
			all = append(all, NewPod(pod, false))
		}
	}
	return all, nil
}
