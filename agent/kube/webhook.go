package kube

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// admissionTimeout outlasts the 30 s that a webhook may take. A request that ends sooner does not learn its name.
const admissionTimeout = 33 * time.Second

const admissionV1 = "/apis/admissionregistration.k8s.io/v1"

// Webhook is an admission webhook that has blocked a request.
type Webhook struct {
	Name   string
	Denied bool // it answered; otherwise it could not be called

	configuration string // as kubectl names it; "" = not known
	service       webhookService
}

type webhookService struct{ Namespace, Name string }

// WebhookOf returns the webhook that caused an error, or nil. The API server names it only in its message.
func WebhookOf(err error) *Webhook {
	if err == nil {
		return nil
	}
	_, rest, failed := strings.Cut(err.Error(), `failed calling webhook "`)
	if !failed {
		_, rest, _ = strings.Cut(err.Error(), `admission webhook "`)
	}
	name, _, found := strings.Cut(rest, `"`)
	if !found {
		return nil
	}
	return &Webhook{Name: sanitize.Line(name, 253), Denied: !failed}
}

// FindWebhook is [WebhookOf], and also looks up where the webhook is configured.
func (c *Client) FindWebhook(ctx context.Context, err error) *Webhook {
	hook := WebhookOf(err)
	if hook == nil {
		return nil
	}
	for _, kind := range []string{"mutatingwebhookconfiguration", "validatingwebhookconfiguration"} {
		var list struct {
			Items []struct {
				Metadata struct{ Name string }
				Webhooks []struct {
					Name         string
					ClientConfig struct{ Service webhookService }
				}
			}
		}
		_ = c.Get(ctx, admissionV1+"/"+kind+"s", &list) // the name alone helps, too
		for _, item := range list.Items {
			for _, listed := range item.Webhooks {
				if listed.Name == hook.Name {
					hook.configuration = kind + "/" + item.Metadata.Name
					hook.service = listed.ClientConfig.Service
					return hook
				}
			}
		}
	}
	return hook
}

// Advice tells an operator how to let the request pass.
func (w *Webhook) Advice() string {
	switch {
	case w.configuration == "":
		return "repair or remove it: `kubectl get mutatingwebhookconfigurations,validatingwebhookconfigurations -o yaml` shows where it is configured"
	case w.Denied:
		return "have it allow the request, or narrow its rules: `kubectl edit " + w.configuration + "`"
	}
	return fmt.Sprintf("bring its server back, or skip it while it is down: `kubectl patch %s -p '{\"webhooks\":[{\"name\":%q,\"failurePolicy\":\"Ignore\"}]}'`", w.configuration, w.Name)
}

// patchAdmitted sends a patch, and waits for any webhook.
func (c *Client) patchAdmitted(ctx context.Context, path, contentType string, patch any) error {
	return c.Do(ctx, Request{Method: http.MethodPatch, Path: path, ContentType: contentType, Body: patch, Timeout: admissionTimeout}, nil)
}

// webhookStart is how long MarkOff waits for the replacement of a webhook's pod.
const webhookStart = time.Minute

// MarkOff is [Client.MarkLost] for a host that is surely off. If the mark needs a webhook that ran on this host, MarkOff
// first deletes that webhook's pods there, as Kubernetes would after the mark.
func (c *Client) MarkOff(ctx context.Context, name, host, why string) error {
	return c.pastWebhooks(ctx, name, host, func() error {
		_, err := c.MarkLost(ctx, name, host, why, true)
		return err
	})
}

// pastWebhooks repeats mark while a webhook that it needs is being moved from the Node.
func (c *Client) pastWebhooks(ctx context.Context, name, host string, mark func() error) error {
	giveUp := time.Now().Add(webhookStart)
	replacing := map[webhookService]bool{}
	var blocked error
	for {
		err := mark()
		hook := c.FindWebhook(ctx, err)
		if err != nil && blocked != nil && ctx.Err() != nil {
			return blocked
		}
		if hook == nil {
			return err
		}
		blocked = fmt.Errorf("the webhook %s blocks changes of the Node %s: %s; then type `sudo relevo lost %s` again (%w)", hook.Name, name, hook.Advice(), host, err)
		if hook.Denied {
			return blocked
		}
		// Without a taint the scheduler may choose the same Node again, so each round looks for pods.
		found, err := c.removeBackends(ctx, hook.service, name)
		if found {
			replacing[hook.service] = true
		}
		if err != nil || !replacing[hook.service] || time.Now().After(giveUp) || !wait.For(ctx, time.Second) {
			return errors.Join(blocked, err)
		}
	}
}

// removeBackends deletes the pods of a Service on a Node without their kubelet, and reports whether there were any.
func (c *Client) removeBackends(ctx context.Context, service webhookService, node string) (found bool, err error) {
	if service.Name == "" {
		return false, nil
	}
	var object struct {
		Spec struct{ Selector map[string]string }
	}
	namespace := CoreV1 + "/namespaces/" + service.Namespace
	if err := c.Get(ctx, namespace+"/services/"+service.Name, &object); err != nil || len(object.Spec.Selector) == 0 {
		return false, err
	}
	var labels []string
	for key, value := range object.Spec.Selector {
		labels = append(labels, key+"="+value)
	}
	pods, err := c.Pods(ctx, service.Namespace, strings.Join(labels, ","))
	for _, pod := range pods {
		if pod.Spec.NodeName != node {
			continue
		}
		found = true
		options := map[string]any{"gracePeriodSeconds": 0, "preconditions": map[string]string{"uid": pod.Metadata.UID}}
		err = errors.Join(err, c.deletePod(ctx, namespace+"/pods/"+pod.Metadata.Name, options))
	}
	return found, err
}
