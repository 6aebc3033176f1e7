package spread

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/kube"
)

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// stock is a Deployment with the name %s.
const stock = `{"metadata": {"name": %q}, "spec": {"replicas": 1, "strategy": {"type": "RollingUpdate"}, "selector": {"matchLabels": {"app": %[1]q}},
	"template": {"metadata": {"labels": {"app": %[1]q}}, "spec": {"containers": [{"name": "a", "image": "a"}], "volumes": [{"name": "data", "emptyDir": {}}]}}}}`

func traefikWith(t *testing.T, change string) workload {
	w := workload{component: components[1]}
	ok(t, json.Unmarshal(fmt.Appendf(nil, stock, "traefik"), &w.live))
	ok(t, json.Unmarshal([]byte(change), &w.live))
	return w
}

func inPod(fields string) string { return `{"spec": {"template": {"spec": {` + fields + `}}}}` }

var withACME = inPod(`"containers": [{"name": "a", "image": "a", "args": ["--certificatesResolvers.le.acme.email=a"]}]`)

func TestReasonToLeave(t *testing.T) {
	for _, c := range []struct{ change, want string }{
		{`{}`, ""},
		{`{"metadata": {"annotations": {"relevo.dev/spread": "3"}}, "spec": {"replicas": 3}}`, ""},
		{inPod(`"nodeSelector": {"kubernetes.io/os": "linux"}, "affinity": {}`), ""},
		{withACME, "ACME"},
		{inPod(`"containers": [{"env": [{"name": "TRAEFIK_CERTIFICATESRESOLVERS_le_ACME_EMAIL"}]}]`), "ACME"},
		{inPod(`"containers": [{"args": ["--configFile=/a"]}]`), "outside"},
		{inPod(`"containers": [{"envFrom": [{}]}]`), "outside"},
		{inPod(`"containers": [{"ports": [{"hostPort": 80}]}]`), "ports"},
		{inPod(`"volumes": [{"persistentVolumeClaim": {}}]`), "volume"},
		{inPod(`"volumes": [{"hostPath": {"path": "/a"}}]`), "volume"},
		{inPod(`"nodeSelector": {"a": "b"}`), "placement"},
		{inPod(`"affinity": {"nodeAffinity": {}}`), "placement"},
		{inPod(`"topologySpreadConstraints": [{}]`), "placement"},
		{`{"spec": {"strategy": {"type": "Recreate"}}}`, "Recreate"},
		{`{"spec": {"replicas": 0}}`, "replicas"},
		{`{"spec": {"replicas": 2}}`, "replicas"},
		{`{"metadata": {"managedFields": [{"manager": "kustomize-controller"}]}}`, "managed"},
	} {
		if got := traefikWith(t, c.change).whyNotSpread(); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q, want %q", c.change, got, c.want)
		}
	}
}

func candidates(names ...string) (members []gossip.Member) {
	for _, name := range names {
		members = append(members, gossip.Member{Node: name, Addr: name, Status: gossip.Alive, Tags: map[string]string{cluster.TagCandidate: "1"}})
	}
	return members
}

func TestCandidateNodes(t *testing.T) {
	now := time.Now()
	labels := map[string]string{candidateLabel: "true"}
	nodes := []kube.Node{
		{Name: "new.lan"}, {Name: "resigned", Labels: labels}, {Name: "removed", Labels: labels},
		{Name: "rebooting", Labels: labels, SilentSince: now.Add(-time.Minute)}, {Name: "gone", Labels: labels, SilentSince: now.Add(-time.Hour)},
	}
	members := append(candidates("new", "no-node"), gossip.Member{Node: "resigned", Status: gossip.Alive},
		gossip.Member{Node: "rebooting", Status: gossip.Failed}, gossip.Member{Node: "gone", Status: gossip.Failed})
	if got := candidateNodes(members, nodes, now); !slices.Equal(got, []string{"new.lan", "rebooting"}) {
		t.Errorf("got %q", got)
	}
}

func TestMisplaced(t *testing.T) {
	nodes := []node{{name: "a", candidate: true, isSchedulable: true}, {name: "b", candidate: true, isSchedulable: true}, {name: "down", candidate: true}, {name: "worker", isSchedulable: true}}
	for places, want := range map[string]string{"a b down": "", "a a down": "a", "a worker down": "worker", "a b worker": "", "a a pending": ""} {
		var all []kube.Pod
		for place := range strings.FieldsSeq(places) {
			var pod kube.Pod
			if place != "pending" {
				ok(t, json.Unmarshal([]byte(`{"status": {"conditions": [{"type": "Ready", "status": "True"}]}}`), &pod))
			}
			pod.Metadata.Name = place
			pod.Spec.NodeName = place
			all = append(all, pod)
		}
		if got := misplacedPod(all, nodes); got != want {
			t.Errorf("%s: got %q, want %q", places, got, want)
		}
	}
}

// TestServiceIsNotAnnounced: package kubesvc takes each annotation with relevo's prefix as such a wish.
func TestServiceIsNotAnnounced(t *testing.T) {
	patch, err := json.Marshal(service{}.patch(true))
	if err != nil || !strings.Contains(string(patch), preferSameNode) || strings.Contains(string(patch), `"relevo.dev/`) {
		t.Errorf("the patch is %s (%v)", patch, err)
	}
}

func TestFindingsWithoutAPI(t *testing.T) {
	for _, s := range []State{{}, {workloads: []workload{{}}}} {
		if found := s.findings(context.DeadlineExceeded); len(found) != 1 || found[0].Result != api.FindingUnknown {
			t.Errorf("%+v", found)
		}
	}
}
