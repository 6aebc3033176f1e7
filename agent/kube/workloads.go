package kube

import (
	"cmp"
	"context"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// workloads returns the long-running workloads that a reboot of node can affect.
func (c *Client) workloads(ctx context.Context, node string) (map[string]api.Workload, error) {
	var pods struct{ Items []Pod }
	if err := c.Get(ctx, "/api/v1/pods", &pods); err != nil {
		return nil, err
	}
	all := groupByController(pods.Items, node)
	// Pods alone do not show a replacement that a quota or a webhook has refused.
	for _, kind := range []string{"ReplicaSet", "StatefulSet"} {
		var list struct {
			Items []struct {
				Metadata struct{ Namespace, Name string }
				Spec     struct{ Replicas int }
			}
		}
		if err := c.Get(ctx, "/apis/apps/v1/"+strings.ToLower(kind)+"s", &list); err != nil {
			return all, err
		}
		for _, item := range list.Items {
			key := workloadKey(kind, item.Metadata.Namespace, item.Metadata.Name)
			if item.Spec.Replicas == 0 {
				delete(all, key)
				continue
			}
			w := all[key]
			w.Desired = item.Spec.Replicas
			all[key] = w
		}
	}
	return all, nil
}

func workloadKey(kind, namespace, name string) string { return kind + " " + namespace + "/" + name }

func groupByController(pods []Pod, node string) map[string]api.Workload {
	all := map[string]api.Workload{}
	for _, pod := range pods {
		kind, name := pod.controller()
		local := pod.Spec.NodeName == node
		if kind == "Job" || pod.boundToNode() && !local {
			continue
		}
		// A graceful node shutdown ends the pod of a DaemonSet, which is then about to be replaced.
		ended := pod.Status.Phase == "Failed" || pod.Status.Phase == "Succeeded"
		if ended && kind != "DaemonSet" {
			continue
		}
		key := workloadKey(kind, pod.Metadata.Namespace, name)
		w := all[key]
		w.Desired++
		if pod.Ready() {
			w.Ready++
		} else {
			reason, _ := pod.Trouble()
			w.Reason = cmp.Or(w.Reason, reason)
		}
		if local && pod.Ready() && len(pod.Status.ContainerStatuses) > 0 {
			w.Local = append(w.Local, pod.Status.ContainerStatuses[0].ContainerID)
		}
		all[key] = w
	}
	return all
}
