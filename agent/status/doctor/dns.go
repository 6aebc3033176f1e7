package doctor

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/kube"
)

const dnsCheck = "cluster DNS"

// checkDNS checks whether pods could still look up names after the loss of a master. Only the master is sure to
// have credentials and an API, so the other hosts find nothing. So does a cluster without CoreDNS.
func checkDNS(ctx context.Context, cfg *config.Config, st *api.Status) []api.Finding {
	access, _, ok := cfg.KubernetesAPI()
	if !ok || st == nil || st.Master == nil || st.Master.Node != cfg.Node {
		return nil
	}
	unknown := func(err error) []api.Finding {
		return []api.Finding{{Check: dnsCheck, Result: api.FindingUnknown, What: "cannot check where CoreDNS runs: " + err.Error(), Do: "see with `" + listDNSPods + "` whether it is on two hosts"}}
	}
	c, err := kube.Open(access)
	if err != nil {
		return unknown(err)
	}
	defer c.Close()
	pods, exists, err := c.DNSPods(ctx)
	if err != nil {
		return unknown(err)
	}
	if !exists {
		return nil
	}
	candidates := []string{cmp.Or(cfg.Kubernetes.Node, cfg.Node)}
	for _, s := range st.Standbys {
		candidates = append(candidates, s.Node)
	}
	return []api.Finding{judgeDNS(pods, candidates)}
}

const listDNSPods = "kubectl -n kube-system get pods -l k8s-app=kube-dns -o wide"

func judgeDNS(pods []kube.DNSPod, candidates []string) api.Finding {
	var nodes []string
	for _, p := range pods {
		nodes = append(nodes, p.Node)
	}
	slices.Sort(nodes)
	nodes = slices.Compact(nodes)
	if len(nodes) == 0 {
		return api.Finding{Check: dnsCheck, Result: api.FindingUnknown, What: "no pod of CoreDNS is ready", Do: "see why with `" + listDNSPods + "`"}
	}
	// A Node may have the host's whole name, where relevo has its first part.
	short, _, _ := strings.Cut(nodes[0], ".")
	onCandidate := slices.Contains(candidates, nodes[0]) || slices.Contains(candidates, short)
	if len(nodes) > 1 || !onCandidate {
		return api.Finding{Check: dnsCheck, Result: api.FindingOK, What: "CoreDNS runs on " + strings.Join(nodes, ", ")}
	}
	// The Deployments of k3s and kubeadm both send a new pod to a board that has none. k3s's manifest names no
	// number of replicas, so this one stays when k3s applies it again; a change of the manifest would not.
	do := "start a second pod, which goes to another host: `kubectl -n kube-system scale deployment coredns --replicas=2`"
	if len(pods) > 1 {
		do = fmt.Sprintf("move one of its pods, once another host is a ready node: `kubectl -n kube-system delete pod %s`", pods[0].Name)
	}
	return api.Finding{
		Check:  dnsCheck,
		Result: api.FindingWarning,
		What:   "CoreDNS runs only on " + nodes[0] + ": if that host is lost, pods find no names until it is replaced (some six minutes without pod_failover), although the API is back",
		Do:     do,
	}
}
