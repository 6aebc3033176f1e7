//go:build e2e

package kube

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"time"
)

// realGrace checks that only the heartbeat of a ready Node changes.
func realGrace(t *testing.T, r *realAPI) {
	c := r.admin("")
	advances := map[string]time.Duration{"True": time.Second, "Unknown": 0}
	heartbeat := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	path := func(status string) string { return fmt.Sprintf("%s/grace-%x", nodesPath, status) }
	for status := range advances {
		node := fmt.Sprintf(`{"metadata": {"name": "grace-%x"}, "status": {"conditions": [{"type": "Ready", "status": %[1]q, "reason": "Kubelet",
			"lastHeartbeatTime": %[2]q, "lastTransitionTime": %[2]q}]}}`, status, heartbeat.Format(time.RFC3339))
		ok(t, c.Write(t.Context(), http.MethodPost, nodesPath, json.RawMessage(node)))
	}
	ok(t, c.RenewGrace(t.Context()))
	for status, advance := range advances {
		var node APINode
		ok(t, c.Read(t.Context(), path(status), &node))
		got := node.Status.Conditions[0]
		if got.LastHeartbeat.Sub(heartbeat) != advance || got.Status != status || got.Reason != "Kubelet" || !got.LastChange.Equal(heartbeat) {
			t.Errorf("Ready=%s has become %+v", status, got)
		}
		ok(t, c.Write(t.Context(), http.MethodDelete, path(status), nil))
	}
}
