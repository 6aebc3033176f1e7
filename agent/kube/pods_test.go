package kube

import (
	"net/http"
	"testing"
)

func TestWarningOmitsPastScheduling(t *testing.T) {
	const events = `{"items": [{"reason": "FailedScheduling", "message": "0/3 nodes are available"}]}`
	for node, want := range map[string]string{"": "no host takes its pod", "n3": ""} {
		var pod Pod
		pod.Metadata.Namespace = "wiki"
		pod.Spec.NodeName = node
		c := scripted(t, exchange{request: "/events", code: http.StatusOK, body: events})
		if got := c.Warning(t.Context(), pod); got != want {
			t.Errorf("on the Node %q the warning is %q, want %q", node, got, want)
		}
	}
}

func TestTroubleHasNoSchedulerText(t *testing.T) {
	for message, want := range map[string]string{
		"1 node(s) had untolerated taint {node.kubernetes.io/disk-pressure: }, 2 node(s) had volume node affinity conflict": "a disk is too full; its volume ties it to a host",
		"1 node(s) had untolerated taint(s), 2 node(s) didn't match Pod's node affinity/selector":                           "a host is down, full or tainted; its manifest pins it to a host",
		"pod has unbound immediate PersistentVolumeClaims":                                                                  "its claim has no usable volume",
	} {
		var pod Pod
		message = "0/3 nodes are available: " + message + ". preemption: 0/3 nodes are available: 1 Insufficient cpu, 2 Preemption is not helpful."
		pod.Status.Conditions = []struct{ Type, Status, Message string }{{"PodScheduled", "False", message}}
		if got, _ := pod.Trouble(); got != "no host takes its pod: "+want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
