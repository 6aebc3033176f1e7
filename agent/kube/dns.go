package kube

import (
	"context"
	"fmt"
)

// DNSPod is a pod that answers the cluster's DNS questions.
type DNSPod struct{ Name, Node string }

// DNSPods returns the ready pods behind the Service kube-dns, which CoreDNS has in k3s and with kubeadm. exists is
// false if there is no such Service.
//
// It reads the Service's EndpointSlices. A list of pods would make the API server go through all of kube-system,
// which has some for each node.
func (c *Client) DNSPods(ctx context.Context) (pods []DNSPod, exists bool, err error) {
	var list struct {
		Items []struct {
			Endpoints []struct {
				NodeName   string
				TargetRef  struct{ Name string }
				Conditions struct{ Ready *bool } // nil = unknown, which counts as true
			}
		}
	}
	const path = DiscoveryV1 + "/namespaces/kube-system/endpointslices?labelSelector=kubernetes.io/service-name=kube-dns&limit=10"
	if err := c.Read(ctx, path, &list); err != nil {
		return nil, false, fmt.Errorf("list the endpoints of the Service kube-dns: %w", err)
	}
	seen := map[DNSPod]bool{} // with IPv4 and IPv6 a pod is in two slices
	for _, slice := range list.Items {
		for _, e := range slice.Endpoints {
			p := DNSPod{e.TargetRef.Name, e.NodeName}
			if ready := e.Conditions.Ready; (ready == nil || *ready) && p.Node != "" && !seen[p] {
				seen[p] = true
				pods = append(pods, p)
			}
		}
	}
	return pods, len(list.Items) > 0, nil
}
