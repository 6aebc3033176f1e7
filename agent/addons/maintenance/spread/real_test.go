//go:build e2e

package spread

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/test/hosts"
)

const configKind = `{"metadata": {"name": "helmchartconfigs.helm.cattle.io"}, "spec": {"group": "helm.cattle.io", "scope": "Namespaced",
	"names": {"kind": "HelmChartConfig", "plural": "helmchartconfigs"}, "versions": [{"name": "v1", "served": true, "storage": true,
	"schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]}}`

// TestReal sends the patches to a real API server, which has no controllers.
func TestReal(t *testing.T) {
	server := hosts.StartAPIServer(t)
	client, err := kube.New(kube.Config{URL: server.URL, CAFile: server.CAFile, TokenFile: server.File("token", hosts.LoopbackToken)})
	ok(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	ok(t, client.WaitReady(ctx))
	create := func(path, format string, args ...any) {
		t.Helper()
		ok(t, hosts.Until(ctx, "the API to serve "+path, func(ctx context.Context) error {
			return client.Create(ctx, path, json.RawMessage(fmt.Sprintf(format, args...)), nil)
		}))
	}
	merge := func(path, patch string) {
		t.Helper()
		ok(t, client.Merge(ctx, path, json.RawMessage(patch), nil))
	}
	create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", configKind)
	for _, name := range []string{"n1", "n2", "n3", "n4"} {
		create(nodesPath, `{"metadata": {"name": %q}}`, name)
	}
	for _, c := range components {
		create(deploymentsPath+"?fieldManager=k3s", stock, c.deployment)
		create(servicesPath, `{"metadata": {"name": %q}, "spec": {"ports": [{"port": 80}]}}`, c.service)
	}
	merge(deploymentsPath+"/coredns", inPod(`"topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule"}]`))

	members := candidates("n1", "n2", "n3")
	// want has for CoreDNS and Traefik: replicas, node selectors, constraints, and whether the Service prefers its Node.
	expect := func(want string) {
		t.Helper()
		state, err := Read(ctx, client)
		ok(t, err)
		ok(t, state.reconcile(ctx, client, members))
		state, err = Read(ctx, client)
		ok(t, err)
		var got [][]any
		for _, w := range state.workloads {
			var s service
			ok(t, client.Get(ctx, servicesPath+"/"+w.service, &s))
			spec := w.live.Spec.Template.Spec
			got = append(got, []any{w.live.Spec.Replicas, len(spec.NodeSelector), len(spec.TopologySpreadConstraints), s.Spec.TrafficDistribution == preferSameNode})
			if w.patch(w.spreadReplicas()) != nil || s.patch(w.spreadReplicas() > 0) != nil {
				t.Errorf("%s would be written again", w.title)
			}
		}
		if fmt.Sprint(got) != want {
			t.Fatalf("got %v, want %s; %q", got, want, state.Exceptions())
		}
	}
	const traefik = deploymentsPath + "/traefik"
	const both = "[[3 1 1 true] [3 1 1 true]]"
	const onlyDNS = "[[3 1 1 true] [1 0 0 false]]"
	ok(t, Choose(ctx, client, true))
	expect(both)

	t.Log("after another pass, Helm runs again")
	expect(both)
	chart := json.RawMessage(`{"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"replicas": 1}}`)
	ok(t, send(ctx, client, traefik+"?fieldManager=helm", "application/apply-patch+yaml", chart))
	expect(both)

	t.Log("a candidate comes, and another is reserved")
	members = append(members, candidates("n4")...)
	expect("[[4 1 1 true] [4 1 1 true]]")
	merge(nodesPath+"/n1", `{"spec": {"taints": [{"key": "camera", "effect": "NoSchedule"}]}}`)
	expect(both)
	nodes, err := readNodes(ctx, client, members)
	ok(t, err)
	if nodes[0].labelled || !nodes[3].labelled {
		t.Errorf("the Nodes are %+v", nodes)
	}

	t.Log("relevo is removed, and installed again")
	ok(t, untie(ctx, client))
	state, err := Read(ctx, client)
	ok(t, err)
	for _, w := range state.workloads {
		if w.spreadReplicas() != 0 || len(w.live.Spec.Template.Spec.NodeSelector) != 0 {
			t.Errorf("%s is still tied: %+v", w.title, w.live)
		}
	}
	expect(both)

	t.Log("the owner's settings")
	create(configsPath, `{"apiVersion": "helm.cattle.io/v1", "kind": "HelmChartConfig", "metadata": {"name": "traefik"}, "spec": {"valuesContent": "logs: {}"}}`)
	expect(both)
	merge(configsPath+"/traefik", `{"spec": {"valuesContent": "deployment:\n  replicas: 1"}}`)
	merge(traefik, `{"spec": {"replicas": 1}}`)
	expect(onlyDNS)
	merge(configsPath+"/traefik", `{"spec": {"valuesContent": null, "values": {"deployment": {"replicas": 1}}}}`)
	expect(onlyDNS)
	ok(t, client.Delete(ctx, configsPath+"/traefik"))
	expect(both)
	merge(traefik, withACME)
	expect(onlyDNS)

	ok(t, Choose(ctx, client, false))
	expect("[[2 0 1 false] [1 0 0 false]]")

	t.Log("an autoscaler")
	create(autoscalersPath, `{"metadata": {"name": "a"}, "spec": {"maxReplicas": 5, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "coredns"}}}`)
	ok(t, Choose(ctx, client, true))
	expect("[[2 0 1 false] [1 0 0 false]]")
}
