package testcluster

import (
	"context"
	"errors"

	"relevo.dev/relevo/agent/kube"
)

var errWebhook = errors.New(`failed calling webhook "nodes.example.org": no endpoints available`)

func (k *Pods) Taint(_ context.Context, node string) (bool, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.WebhookOn != "" {
		return false, errWebhook
	}
	k.actions = append(k.actions, "taint "+node)
	return true, nil
}

func (*Pods) FindWebhook(_ context.Context, err error) *kube.Webhook { return kube.WebhookOf(err) }
