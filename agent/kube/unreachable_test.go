//go:build e2e

package kube

import (
	"encoding/json"
	"net/http"
	"testing"
	"time"
)

// realUnreachable sends the requests for the pods of a lost host to a real API server.
func realUnreachable(t *testing.T, r *realAPI) {
	ctx, c := t.Context(), r.admin("")
	const (
		core     = CoreV1 + "/namespaces/kube-system"
		apps     = "/apis/apps/v1/namespaces/kube-system"
		slices   = DiscoveryV1 + "/namespaces/kube-system/endpointslices"
		podSpec  = `"spec": {"nodeName": "gone", "containers": [{"name": "a", "image": "a"}], "volumes": [{"name": "a", "hostPath": {"path": "/a"}}]}`
		template = `"selector": {"matchLabels": {"a": "a"}}, "template": {"metadata": {"labels": {"a": "a"}}, ` + podSpec + `}`
		ready    = `"status": {"conditions": [{"type": "Ready", "status": "True"}]}`
	)
	create := func(path, object string) {
		t.Helper()
		ok(t, c.Create(ctx, path, json.RawMessage(object), nil))
	}
	ownedBy := func(kind string) string {
		return `"metadata": {"name": "web", "ownerReferences": [{"apiVersion": "apps/v1", "kind": "` + kind + `", "name": "web", "uid": "1", "controller": true}]}`
	}
	create(nodesPath, `{"metadata": {"name": "gone"}, `+ready+`}`)
	create("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases", `{"metadata": {"name": "gone"}, "spec": {"leaseDurationSeconds": 40, "renewTime": "1970-01-02T00:00:00.000000Z"}}`)
	create(core+"/serviceaccounts", `{"metadata": {"name": "default"}}`)
	create(apps+"/deployments", `{"metadata": {"name": "web"}, "spec": {"strategy": {"type": "Recreate"}, `+template+`}}`)
	create(apps+"/replicasets", `{`+ownedBy("Deployment")+`, "spec": {`+template+`}}`)
	create(core+"/pods", `{`+ownedBy("ReplicaSet")+`, `+podSpec+`}`)
	ok(t, c.Write(ctx, http.MethodPatch, core+"/pods/web/status", json.RawMessage(`{`+ready+`}`)))
	ok(t, c.Write(ctx, http.MethodPatch, core+"/pods/web/status", json.RawMessage(`{"status": {"podIP": "10.244.2.2"}}`)))
	create(slices, `{"metadata": {"name": "web", "labels": {"endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io"}}, "addressType": "IPv4", "endpoints": [
		{"addresses": ["10.244.1.2"], "nodeName": "other", "conditions": {"ready": true}}, {"addresses": ["10.244.2.2"], "nodeName": "gone", "conditions": {"ready": true}}]}`)

	lease, err := c.NodeLease(ctx, "gone")
	if err != nil || lease.Written.Year() < 2000 || lease.Duration != 40*time.Second {
		t.Errorf("the lease is %+v (%v)", lease, err)
	}
	pods, err := c.NodePods(ctx, "gone")
	if err != nil || len(pods) != 1 || !pods[0].Ready || len(pods[0].Addresses) != 1 || pods[0].Spec.Volumes[0]["hostPath"] == nil {
		t.Fatalf("the pods are %+v (%v)", pods, err)
	}
	set, err := c.ReplicaSetOf(ctx, pods[0])
	if err != nil || set == nil || set.Strategy != "Recreate" || set.Template.NodeName != "gone" {
		t.Errorf("the ReplicaSet is %+v (%v)", set, err)
	}
	check := func(when string, wantReady bool) {
		t.Helper()
		if tainted, err := c.Taint(ctx, "gone"); err != nil || tainted == wantReady {
			t.Errorf("%s: Taint returns %v, %v", when, tainted, err)
		}
		var node APINode
		ok(t, c.Read(ctx, nodesPath+"/gone", &node))
		pods, err := c.NodePods(ctx, "gone")
		if err != nil || len(pods) != 1 || pods[0].Ready != wantReady || pods[0].Terminating == wantReady || node.Ready() != wantReady || node.summary().Unheard == wantReady {
			t.Errorf("%s: the Node has %+v, and the pods are %+v (%v)", when, node.Status.Conditions, pods, err)
		}
	}

	namesake := pods[0]
	namesake.UID = "another"
	if c.MarkUnreachable(ctx, "gone", []NodePod{namesake}) == nil {
		t.Error("a pod with another UID was marked")
	}
	ok(t, c.DeletePod(ctx, namesake))
	check("after requests for an earlier pod of that name", true)

	ok(t, c.MarkUnreachable(ctx, "gone", pods))
	ok(t, c.DeletePod(ctx, pods[0]))
	check("after the loss", false)

	ok(t, c.WithdrawEndpoints(ctx, "gone"))
	var slice APISlice
	ok(t, c.Read(ctx, slices+"/web", &slice))
	if other, gone := *slice.Endpoints[0].Conditions.Ready, *slice.Endpoints[1].Conditions.Ready; !other || gone {
		t.Errorf("ready endpoints: of the other Node %v, of the lost one %v", other, gone)
	}

	ok(t, c.CreateReplacement(ctx, pods[0]))
	ok(t, c.Write(ctx, http.MethodPatch, apps+"/replicasets/web", json.RawMessage(`{"spec": {"replicas": 0}}`)))
	ok(t, c.CreateReplacement(ctx, pods[0]))
	created, err := c.Pods(ctx, "kube-system", "a=a")
	if err != nil || len(created) != 1 {
		t.Fatalf("the replacements are %+v (%v)", created, err)
	}
	if _, owner := created[0].controller(); owner != "web" {
		t.Errorf("the replacement belongs to %q", owner)
	}
}
