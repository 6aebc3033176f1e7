//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

// TestOwnersRules has relevo work under the owner's quotas and disruption budgets, and then purges it everywhere.
func TestOwnersRules(t *testing.T) {
	t.Parallel()
	c := newWikiCluster(t)
	n1 := c.nodes[0]
	l := &podLab{cluster: c.cluster}
	c.waitWiki(t, "")
	l.addWorkload("deployments", "traefik", 1, "", "")
	l.addWorkload("deployments", "single", 1, "", preferring(c.nodes[2]))

	t.Run("quotas", c.pullUnderQuotas)
	t.Run("a budget of zero", func(t *testing.T) {
		const pods = systemPath + "/pods?labelSelector=k8s-app=single"
		l.waitPlaced("single", "n3")
		c.kubeDo(t, http.MethodPost, "/apis/policy/v1/namespaces/kube-system/poddisruptionbudgets",
			`{"metadata": {"name": "single"}, "spec": {"maxUnavailable": 0, "selector": {"matchLabels": {"k8s-app": "single"}}}}`)
		_, before, _ := strings.Cut(c.kubeDo(t, http.MethodGet, pods, ""), `"items"`)
		n1.types(t, "reboot n3 -y --evict-limit 10s", 1, "waiting for the pod kube-system/single-", "disruption budget")
		if _, after, _ := strings.Cut(c.kubeDo(t, http.MethodGet, pods, ""), `"items"`); after != before {
			t.Errorf("the pods have changed from\n%s\nto\n%s", before, after)
		}
	})
	t.Run("purge", func(t *testing.T) {
		l.waitObject(t, systemDeployments+"traefik", `"nodeSelector":{"relevo.dev/candidate"`, true)
		n1.must(t, "relevo pause --why uninstall")
		for _, n := range c.nodes { // n1 is the master
			if out := n.mustApt(t, "purge"); strings.Contains(out, "untie") {
				t.Errorf("%s has warned", n.Name)
			}
		}
		if traefik := c.kubeDo(t, http.MethodGet, systemDeployments+"traefik", ""); strings.Contains(traefik, "relevo") {
			t.Errorf("Traefik is still tied to relevo: %s", traefik)
		}
		l.waitObject(t, systemDeployments+"traefik", `"replicas":1,"updatedReplicas":1,"readyReplicas":1`, true)
	})
}

// pullUnderQuotas tightens the rules of the wiki's namespace step by step. Each step needs another pod that pulls,
// and another target, since a protect that changes nothing pulls nothing.
func (c *bareCluster) pullUnderQuotas(t *testing.T) {
	const quotas = wikiPath + "/resourcequotas"
	for i, step := range []struct{ path, spec, counted, target, namespace string }{
		{quotas, `"hard": {"requests.cpu": "1", "limits.memory": "100Mi"}`, `"used":{"limits.memory"`, "n3", "wiki"},
		{wikiPath + "/limitranges", `"limits": [{"type": "Container", "min": {"cpu": "10m"}, "max": {"memory": "50Mi"}}]`, `"limits"`, "n1", "wiki"},
		{quotas, `"hard": {"pods": "1"}`, `"used":{"pods":"1"}`, "n3", "kube-system"},
	} {
		name := fmt.Sprint("rule-", i)
		c.kubeDo(t, http.MethodPost, step.path, fmt.Sprintf(`{"metadata": {"name": %q}, "spec": {%s}}`, name, step.spec))
		c.waitObject(t, step.path+"/"+name, step.counted, true)
		events := "/api/v1/namespaces/" + step.namespace + "/events"
		c.kubeDo(t, http.MethodDelete, events, "")
		out, err := c.nodes[0].Script(within(t, 5*time.Minute), "relevo volume protect wiki -y --every 1h --copy-on "+step.target+" 2>&1")
		if err != nil || strings.Contains(out, "has not fetched") {
			t.Errorf("with %s: %v\n%s", step.spec, err, out)
		}
		c.waitObject(t, events+"?fieldSelector=reason=Pulled", "relevo-pull-", true)
	}
}
