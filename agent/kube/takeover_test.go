//go:build e2e

package kube

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"
)

// send sends a request and returns the object in the answer.
func send(t *testing.T, c *Client, verb, path, body string) map[string]any {
	t.Helper()
	var out map[string]any
	if err := c.Do(t.Context(), Request{Method: verb, Path: path, Body: json.RawMessage(body)}, &out); err != nil {
		t.Fatalf("%s %s: %v", verb, path, err)
	}
	return out
}

// realTakeover clears leases and marks Nodes of a real API server.
func realTakeover(t *testing.T, r *realAPI) {
	c := r.admin("pi-two")
	ctx := t.Context()
	_, err := c.Canary(ctx, "n2", 2) // and kube-system is there
	ok(t, err)
	_, err = r.admin("").Canary(ctx, "n9", 3) // knows no name, and forgets none
	ok(t, err)
	if names, err := c.NodeNames(ctx); err != nil || names["n2"] != "pi-two" || len(names) != 1 {
		t.Errorf("the names of nodes: %v, %v", names, err)
	}

	now := time.Now()
	renewed := now.UTC().Format("2006-01-02T15:04:05.000000Z")
	for _, name := range []string{"kube-scheduler", "other"} {
		send(t, c, "POST", leasesPath, fmt.Sprintf(`{"apiVersion":"coordination.k8s.io/v1","kind":"Lease","metadata":{"name":%q,"namespace":"kube-system"},
			"spec":{"holderIdentity":"n1_%s","leaseDurationSeconds":15,"renewTime":%q}}`, name, name, renewed))
	}
	leases, err := c.Leases(ctx)
	ok(t, err)
	if len(leases) != 2 || leases[0].Name != "kube-scheduler" || leases[0].Host() != "n1" || leases[0].Lasts != 15*time.Second || leases[0].Expired(now.Add(time.Second)) {
		t.Fatalf("the leases are %+v", leases)
	}
	// A holder that renewed meanwhile keeps its lease.
	send(t, c, "PATCH", leasesPath+"/other", `{"spec":{"leaseTransitions":1}}`)
	if err := c.ClearLease(ctx, leases[1]); err == nil || !strings.Contains(err.Error(), "other") {
		t.Errorf("a lease that was renewed meanwhile was cleared: %v", err)
	}
	ok(t, c.ClearLease(ctx, leases[0]))
	if leases, err = c.Leases(ctx); err != nil || len(leases) != 1 || leases[0].Name != "other" {
		t.Errorf("left is %+v, %v", leases, err)
	}

	if there, err := c.MarkLost(ctx, "nobody", "n1", "why", true); err != nil || there {
		t.Errorf("a node that is not there: %v, %v", there, err)
	}
	ok(t, c.Unmark(ctx, "nobody"))
	const own = `{"key":"dedicated","value":"master","effect":"NoSchedule"}`
	send(t, c, "POST", nodesPath, `{"apiVersion":"v1","kind":"Node","metadata":{"name":"pi-one","annotations":{"keep":"this"}},"spec":{"taints":[`+own+`]}}`)
	look := func() (n APINode) {
		ok(t, c.Read(ctx, nodesPath+"/pi-one", &n))
		return n
	}
	taints := func() string { b, _ := json.Marshal(look().Spec.Taints); return string(b) }
	before := taints()
	for range 2 { // and again after a restart
		if there, err := c.MarkLost(ctx, "pi-one", "n1", "term 2: it did not renew", false); err != nil || !there {
			t.Fatalf("%v, %v", there, err)
		}
		if n := look(); n.Labels[LostMaster] != "n1" || !strings.Contains(n.Annotations[LostMaster], "did not renew") || taints() != before {
			t.Errorf("marked without proof: %+v %s", n.ObjectMeta, taints())
		}
	}
	for range 2 {
		_, err = c.MarkLost(ctx, "pi-one", "n1", "the fence confirmed it", true)
		ok(t, err)
		if s := taints(); strings.Count(s, outOfService) != 1 || !strings.Contains(s, "dedicated") || !strings.Contains(s, `"nodeshutdown","effect":"NoExecute"`) {
			t.Errorf("marked with proof: %s", s)
		}
	}
	if lost, err := c.Lost(ctx); err != nil || len(lost) != 1 || lost["n1"] != "pi-one" {
		t.Errorf("lost: %v, %v", lost, err)
	}
	ok(t, c.Unmark(ctx, "pi-one"))
	if n := look(); n.Labels[LostMaster] != "" || n.Annotations[LostMaster] != "" || n.Annotations["keep"] != "this" || taints() != before {
		t.Errorf("unmarked: %+v %s", n.ObjectMeta, taints())
	}
	send(t, c, "PATCH", nodesPath+"/pi-one", `{"metadata":{"labels":{"node-role.kubernetes.io/control-plane":"true","node-role.kubernetes.io/master":"true","keep":"this"}}}`)
	for _, want := range []bool{true, false} {
		if was, err := c.NoServer(ctx, "pi-one", RoleOfK3s); err != nil || was != want {
			t.Errorf("the labels of a server: %v, %v", was, err)
		}
		if l := look().Labels; len(l) != 1 || l["keep"] != "this" {
			t.Errorf("left are the labels %v", l)
		}
	}
	// A taint that relevo did not set stays.
	send(t, c, "PATCH", nodesPath+"/pi-one", `{"metadata":{"labels":{"`+LostMaster+`":"n1"}},"spec":{"taints":[{"key":"`+outOfService+`","value":"nodeshutdown","effect":"NoExecute"}]}}`)
	ok(t, c.Unmark(ctx, "pi-one"))
	if s := taints(); !strings.Contains(s, outOfService) {
		t.Errorf("a person's taint was taken away: %s", s)
	}
}
