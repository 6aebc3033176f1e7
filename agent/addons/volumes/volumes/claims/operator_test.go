package claims

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
)

func ownedPod(t *testing.T, name, ownerKind, owner string) Consumers {
	return consumer(t, "pod", fmt.Sprintf(`{"metadata": {"name": %[1]q, "ownerReferences": [{"kind": %[2]q, "name": %[3]q}]},
		"spec": {"volumes": [{"persistentVolumeClaim": {"claimName": %[1]q}}]}}`, name, ownerKind, owner))
}

func TestOperatorsReplicasStayApart(t *testing.T) {
	if ownedPod(t, "pg-1", "Cluster", "pg").SpreadPair(ownedPod(t, "pg-2", "Cluster", "pg")) == "" {
		t.Error("replicas without an anti-affinity would be gathered")
	}
}

func TestWithoutReplicas(t *testing.T) {
	var pods Consumers
	var volumes []Volume
	var known []Claim
	for _, c := range []struct{ name, node, ownerKind, owner string }{
		{"pg-1", "n1", "Cluster", "pg"},
		{"pg-2", "n2", "Cluster", "pg"},
		{"pg-3", "n3", "Job", "pg"},
		{"near-1", "n1", "Cluster", "near"},
		{"near-2", "n1", "Cluster", "near"},
		{"web", "n1", "ReplicaSet", "suite"},
		{"db", "n2", "StatefulSet", "suite"},
	} {
		var volume Volume
		var claim Claim
		volumeText := fmt.Appendf(nil, `{"metadata": {"name": %[1]q}, "spec": {"claimRef": {"name": %[1]q, "uid": %[1]q},
			"nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "host", "operator": "In", "values": [%[2]q]}]}]}}}}`, c.name, c.node)
		claimText := fmt.Appendf(nil, `{"metadata": {"name": %[1]q, "uid": %[1]q, "ownerReferences": [{"kind": "Cluster", "name": %[2]q}]},
			"spec": {"volumeName": %[1]q}, "status": {"phase": "Bound"}}`, c.name, c.owner)
		if err := errors.Join(json.Unmarshal(volumeText, &volume), json.Unmarshal(claimText, &claim)); err != nil {
			t.Fatal(err)
		}
		pods = append(pods, ownedPod(t, c.name, c.ownerKind, c.owner)...)
		volumes = append(volumes, volume)
		known = append(known, claim)
	}
	var rest []string
	for _, volume := range pods.WithoutReplicas(volumes, known) {
		rest = append(rest, volume.Metadata.Name)
	}
	if got := strings.Join(rest, " "); got != "near-1 near-2 web db" {
		t.Errorf("these need a copy: %s", got)
	}
}
