//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/test/hosts"
)

// TestPods has a false alarm, a shutdown, and a power cut of the master. It runs on kubeadm, or on RELEVO_K3S.
func TestPods(t *testing.T) {
	t.Parallel()
	var l *podLab
	if hosts.RealK3s() != "" {
		l = newK3sPodLab(t)
	} else {
		l = newPodLab(t, options{})
	}
	n1, n2, n4 := l.node("n1"), l.node("n2"), l.node("n4")
	l.addWorkload("statefulsets", "kept-stateful", 1, `"serviceName": "none",`, preferring(n4))
	l.addWorkload("deployments", "kept-recreate", 1, `"strategy": {"type": "Recreate"},`, preferring(n4))
	l.addWorkload("deployments", "kept-volume", 1, "", preferring(n4)+`"volumes": [{"name": "data", "hostPath": {"path": "/srv"}}],`)
	l.addWorkload("deployments", "kept-tolerant", 1, "", preferring(n4)+`"tolerations": [{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "tolerationSeconds": 300}],`)
	before := keptContainers(l.waitPodsReady())

	t.Log("a false alarm: the worker is cut off, and its pods keep running")
	ok(t, l.lab.Partition(t.Context(), l.hostsOf(l.nodes[:3]...), l.hostsOf(n4)))
	if loss := n2.waitLosses(t, 1); loss.Node != "n4" || loss.Replaced != 3 || len(loss.Kept) != 4 {
		t.Errorf("the history has %+v, want 3 replaced and 4 kept pods of n4", loss)
	}
	l.waitPods("no pod of n4 to be ready", func(pods []kube.Pod) error {
		if i := slices.IndexFunc(pods, func(p kube.Pod) bool { return p.Spec.NodeName == "n4" && p.Ready() }); i >= 0 {
			return fmt.Errorf("%s is", pods[i].Metadata.Name)
		}
		return nil
	})
	ok(t, l.lab.Heal(t.Context()))
	if after := keptContainers(l.waitPodsReady()); !slices.Equal(after, before) {
		t.Errorf("the containers of the kept pods were %q, and are %q", before, after)
	}

	t.Log("the power of the master is cut")
	l.waitSteady(2 * time.Minute)
	l.cutPower(n1).waitSingle(t, 2*time.Minute)
	if loss := n4.waitLosses(t, 2); loss.Node != "n1" {
		t.Errorf("the history has %+v", loss)
	}
	n4.types(t, "history", 0, "lost n1: its pods left the endpoints", "their services were back", "kept-stateful-0 was not replaced")

	t.Log("the worker is shut down")
	ok(t, n4.Shutdown(within(t, 2*time.Minute)))
	master := l.node(l.waitMaster(time.Minute, "", 0).Master.Node)
	master.waitPrints(t, "journalctl -u relevo", "the host announced its absence")
}

func keptContainers(pods []kube.Pod) (ids []string) {
	for _, pod := range pods {
		if strings.HasPrefix(pod.Metadata.Name, "kept-") {
			ids = append(ids, pod.Status.ContainerStatuses[0].ContainerID)
		}
	}
	return ids
}

// waitLosses waits until the history has so many lost hosts and the services of the last one are back, and returns it.
func (n *node) waitLosses(t *testing.T, count int) api.HostLoss {
	t.Helper()
	var h api.History
	ok(t, hosts.Until(within(t, 2*time.Minute), "the services to be back", func(ctx context.Context) error {
		h = api.History{}
		if err := n.ask(ctx, &h, "history"); err != nil || len(h.Losses) != count || h.Losses[0].BackAt.IsZero() {
			return fmt.Errorf("the history has %+v (%v)", h.Losses, err)
		}
		return nil
	}))
	return h.Losses[0]
}

// newK3sPodLab deploys a real k3s with its own CoreDNS, and relies on the defaults of a new cluster.
func newK3sPodLab(t *testing.T) *podLab {
	c := newBareCluster(t, hosts.Options{Apps: true})
	n1 := c.nodes[0]
	_, ofServer := hosts.K3sHere()
	n1.k3sSettings(t, strings.Replace(ofServer, "coredns, ", "", 1))
	c.found(t, c.nodes[1:]...)
	n1.runsJob(t, "deploy k3s --yes --no-switchover --spread=false --worker n4"+atVIP, func() {})
	var err error
	c.kube, err = n1.K3sAdmin(stepContext(t))
	ok(t, err)
	l := &podLab{cluster: c.cluster, pods: len(c.nodes)}
	c.kubeDo(t, http.MethodPatch, "/apis/apps/v1/namespaces/kube-system/deployments/coredns/scale", fmt.Sprintf(`{"spec": {"replicas": %d}}`, l.pods))
	l.addServices()
	return l
}
