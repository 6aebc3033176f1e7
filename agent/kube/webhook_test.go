//go:build e2e

package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/test/hosts"
)

// realWebhook has a webhook whose pod is on a lost host. Its Service lacks the port, so the API server calls nobody.
func realWebhook(t *testing.T, r *realAPI) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c := r.admin("")
	const (
		core  = CoreV1 + "/namespaces/hooks"
		hooks = admissionV1 + "/validatingwebhookconfigurations"
		name  = "nodes.example.org"
	)
	create := func(path, format string, args ...any) {
		t.Helper()
		ok(t, c.Create(ctx, path, json.RawMessage(fmt.Sprintf(format, args...)), nil))
	}
	create(CoreV1+"/namespaces", `{"metadata": {"name": "hooks"}}`)
	create(core+"/serviceaccounts", `{"metadata": {"name": "default"}}`)
	create(core+"/services", `{"metadata": {"name": "hook"}, "spec": {"selector": {"app": "hook"}, "ports": [{"port": 80}]}}`)
	for _, node := range []string{"off", "bare"} {
		create(nodesPath, `{"metadata": {"name": %q}}`, node)
	}
	for _, pod := range []string{"hook-off", "hook-alive", "other-off"} {
		app, node, _ := strings.Cut(pod, "-")
		create(core+"/pods", `{"metadata": {"name": %q, "labels": {"app": %q}}, "spec": {"nodeName": %q, "containers": [{"name": "a", "image": "a"}]}}`, pod, app, node)
	}
	summary := func() Node {
		var node APINode
		ok(t, c.Read(ctx, nodesPath+"/off", &node))
		return node.summary()
	}
	ok(t, c.MarkUnreachable(ctx, "off", nil))

	create(hooks, `{"metadata": {"name": "storage"}, "webhooks": [{"name": %q, "failurePolicy": "Fail", "sideEffects": "None", "admissionReviewVersions": ["v1"],
		"clientConfig": {"service": {"namespace": "hooks", "name": "hook"}},
		"rules": [{"operations": ["CREATE", "UPDATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["nodes", "pods/status", "configmaps"]}]}]}`, name)
	ok(t, hosts.Until(ctx, "the webhook to apply", func(ctx context.Context) error {
		if err := c.Write(ctx, http.MethodPatch, nodesPath+"/off?dryRun=All", struct{}{}); WebhookOf(err) == nil {
			return fmt.Errorf("the trial returns %v", err)
		}
		return nil
	}))
	pods, err := c.NodePods(ctx, "off")
	ok(t, err)
	pods[0].Ready = true
	_, canaryErr := c.Canary(ctx, "n1", 9)
	_, taintErr := c.Taint(ctx, "off")
	var advice string
	for what, err := range map[string]error{
		"canary":                 canaryErr,
		"taint":                  taintErr,
		"pods":                   c.MarkUnreachable(ctx, "off", pods),
		"a Node without its pod": c.MarkOff(ctx, "bare", "bare", "off"),
	} {
		hook := c.FindWebhook(ctx, err)
		if hook == nil || hook.Name != name || !Inconclusive(err) || !strings.Contains(hook.Advice(), "kubectl patch validatingwebhookconfiguration/storage ") {
			t.Fatalf("%s: %v names %+v", what, err, hook)
		}
		advice = hook.Advice()
	}

	// No controller runs here. When the pod is gone, the advised patch stands in for its replacement.
	group, groupCtx := errgroup.WithContext(ctx)
	group.Go(func() error { return c.MarkOff(groupCtx, "off", "off", "off") })
	group.Go(func() error {
		return hosts.Until(groupCtx, "the webhook's pod to be deleted", func(ctx context.Context) error {
			if err := c.Read(ctx, core+"/pods/hook-off", nil); !IsNotFound(err) {
				return fmt.Errorf("it reads with %v", err)
			}
			return c.send(ctx, http.MethodPatch, hooks+"/storage", strategicPatch, json.RawMessage(strings.Split(advice, "'")[1]), nil)
		})
	})
	ok(t, group.Wait())
	if left, err := c.Pods(ctx, "hooks", ""); err != nil || len(left) != 2 || !summary().Off {
		t.Errorf("the Node is %+v, and %d pods are left (%v)", summary(), len(left), err)
	}
}
