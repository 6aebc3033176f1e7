package kube

import (
	"net/http"
	"testing"
)

func TestWarningOmitsPastScheduling(t *testing.T) {
	const events = `{"items": [{"reason": "FailedScheduling", "message": "0/3 nodes are available"}]}`
	for node, want := range map[string]string{"": "0/3 nodes are available", "n3": ""} {
		var pod Pod
		pod.Metadata.Namespace = "wiki"
		pod.Spec.NodeName = node
		c := scripted(t, exchange{request: "/events", code: http.StatusOK, body: events})
		if got := c.Warning(t.Context(), pod); got != want {
			t.Errorf("on the Node %q the warning is %q, want %q", node, got, want)
		}
	}
}
