package integration

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// TestPodsBehindWebhook: the pods are replaced without the taint, and status names the webhook while it blocks.
func TestPodsBehindWebhook(t *testing.T) {
	t.Parallel()
	for _, resource := range []string{"nodes", "nodes/*"} {
		t.Run(resource, func(t *testing.T) {
			testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				k := testcluster.StartWithPods(w)
				k.Locked(func() { k.WebhookOn = resource })
				k.PowerOff("n1")
				w.Until(time.Minute, "the pod is deleted", func() bool { return strings.Contains(k.Done(), "delete n1") })
				v3 := w.Host("v3")
				if p := awaitProblem(v3, api.CodeWebhookBlocks); p.Values.Name != "nodes.example.org" {
					t.Errorf("status has %+v", p)
				}
				time.Sleep(6 * time.Minute) // Kubernetes would have evicted the pods by now
				awaitProblem(v3, api.CodeWebhookBlocks)
				k.Locked(func() { k.WebhookOn = "" })
				w.Until(time.Minute, "the problem ends, and the loss is recorded", func() bool {
					_, found := v3.ProblemWith(api.CodeWebhookBlocks)
					h, _ := v3.Ask().History(t.Context())
					return !found && len(h.Losses) == 1 && h.Losses[0].Replaced == 1
				})
			})
		})
	}
}
