package agent

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

var errWebhook = errors.New(`failed calling webhook "nodes.example.org": no endpoints available`)

func (k *testPods) TryTaint(context.Context, string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.webhookOn != "" {
		return errWebhook
	}
	return nil
}

func (*testPods) FindWebhook(_ context.Context, err error) *kube.Webhook { return kube.WebhookOf(err) }

// TestWholePodsBehindWebhook: the pods are replaced without the taint, and status names the webhook while it blocks.
func TestWholePodsBehindWebhook(t *testing.T) {
	t.Parallel()
	for _, resource := range []string{"nodes", "nodes/*"} {
		t.Run(resource, func(t *testing.T) {
			whole(t, "n1 n2 v3", func(t *testing.T, w *world) {
				k := startWithPods(w)
				k.locked(func() { k.webhookOn = resource })
				k.powerOff("n1")
				w.until(time.Minute, "the pod is deleted", func() bool { return strings.Contains(k.done(), "delete n1") })
				v3 := w.host("v3")
				if p := v3.awaitProblem(api.CodeWebhookBlocks); p.Values.Name != "nodes.example.org" {
					t.Errorf("status has %+v", p)
				}
				time.Sleep(6 * time.Minute) // Kubernetes would have evicted the pods by now
				v3.awaitProblem(api.CodeWebhookBlocks)
				k.locked(func() { k.webhookOn = "" })
				w.until(time.Minute, "the problem ends, and the loss is recorded", func() bool {
					_, found := v3.problemWith(api.CodeWebhookBlocks)
					h, _ := v3.ask().History(t.Context())
					return !found && len(h.Losses) == 1 && h.Losses[0].Replaced == 1
				})
			})
		})
	}
}
