package kube

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

func podJSON(name, owner, node, ready, metadata string) string {
	return fmt.Sprintf(`{"metadata": {%s "name": %q, "uid": %[2]q, "namespace": "x", "ownerReferences": [{"kind": %q, "name": "o", "controller": %t}]},
		"spec": {"nodeName": %q}, "status": {"conditions": [{"type": "Ready", "status": %q}], "containerStatuses": [{"containerID": %[2]q}]}}`,
		metadata, name, owner, owner != "", node, ready)
}

func nodeJSON(ready string, cordoned bool, annotation string) string {
	return fmt.Sprintf(`{"metadata": {"name": "pi2", "resourceVersion": "1", "annotations": {%q: %q}}, "spec": {"unschedulable": %t},
		"status": {"conditions": [{"type": "Ready", "status": %q}]}}`, cordonAnnotation, annotation, cordoned, ready)
}

// maintain applies req to an API that has objects by the last element of their path. It returns the writes, too.
func maintain(t *testing.T, req api.NodeRequest, objects map[string]string) (state api.NodeState, writes []string) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		switch {
		case r.Method == http.MethodGet:
			fmt.Fprint(w, objects[path.Base(r.URL.Path)])
		case r.Method == http.MethodPost:
			writes = append(writes, "evict "+path.Base(path.Dir(r.URL.Path)))
		case strings.Contains(string(body), `"unschedulable":true`):
			writes = append(writes, "cordon")
		default:
			writes = append(writes, "uncordon")
		}
	}))
	defer server.Close()
	client, err := New(Config{URL: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	req.Name = "pi2"
	state, err = client.MaintainNode(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	return state, writes
}

func listJSON(items ...string) string { return `{"items": [` + strings.Join(items, ",") + `]}` }

func TestDrain(t *testing.T) {
	pods := listJSON(podJSON("web", "ReplicaSet", "pi2", "True", ""), podJSON("daemon", "DaemonSet", "pi2", "True", ""),
		podJSON("static", "Node", "pi2", "True", ""), podJSON("bare", "", "pi2", "True", ""),
		podJSON("ending", "Job", "pi2", "True", `"deletionTimestamp": "2999-01-01T00:00:00Z",`),
		podJSON("stuck", "Job", "pi2", "True", `"deletionTimestamp": "2001-01-01T00:00:00Z",`))
	for name, c := range map[string]struct {
		req        api.NodeRequest
		node, want string
	}{
		"first request":     {api.NodeRequest{Drain: true}, nodeJSON("True", false, ""), "[cordon evict web] [web ending]"},
		"a replacement":     {api.NodeRequest{Drain: true, Only: []string{"gone", "ending"}}, nodeJSON("True", true, "x"), "[] [ending]"},
		"dead kubelet":      {api.NodeRequest{Drain: true}, nodeJSON("Unknown", false, ""), "[cordon evict web] []"},
		"own cordon":        {api.NodeRequest{Uncordon: true}, nodeJSON("True", true, "x"), "[uncordon] []"},
		"operator's cordon": {api.NodeRequest{Uncordon: true}, nodeJSON("True", true, ""), "[] []"},
	} {
		state, writes := maintain(t, c.req, map[string]string{"pi2": c.node, "pods": pods})
		if got := fmt.Sprint(writes, state.RemainingUIDs); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestWorkloads(t *testing.T) {
	three := listJSON(`{"metadata": {"namespace": "x", "name": "o"}, "spec": {"replicas": 3}}`)
	state, _ := maintain(t, api.NodeRequest{Workloads: true}, map[string]string{"pi2": nodeJSON("True", false, ""), "replicasets": three, "statefulsets": three,
		"pods": listJSON(podJSON("a", "ReplicaSet", "pi2", "True", ""), podJSON("b", "ReplicaSet", "pi1", "True", ""),
			podJSON("c", "DaemonSet", "pi2", "False", ""), podJSON("d", "DaemonSet", "pi1", "True", ""),
			podJSON("e", "Job", "pi2", "True", ""), podJSON("f", "Node", "pi2", "True", ""))})
	const want = "map[DaemonSet x/o:{1 0 [] } Pod x/f:{1 1 [f] } ReplicaSet x/o:{3 2 [a] } StatefulSet x/o:{3 0 [] }]"
	if got := fmt.Sprint(state.Workloads); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestCordonedSince(t *testing.T) {
	for cordoned, want := range map[bool]time.Time{true: time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC), false: {}} {
		node, err := Unmarshal[APINode](fmt.Appendf(nil, `{"spec": {"unschedulable": %t, "taints": [
			{"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule", "timeAdded": "2027-01-02T03:04:05Z"},
			{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "timeAdded": "2027-01-03T00:00:00Z"}]}}`, cordoned))
		if got := node.summary().CordonedSince; err != nil || !got.Equal(want) {
			t.Errorf("cordoned %t: got %v (%v), want %v", cordoned, got, err, want)
		}
	}
}
