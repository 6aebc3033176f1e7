//go:build e2e

package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// TestReal runs everything that needs a real API server, on one server: its start takes as long
// as the rest.
func TestReal(t *testing.T) {
	server := hosts.StartAPIServer(t)
	(&realAPI{t, server}).awaitReady()
	t.Run("Canary", func(t *testing.T) { realCanary(t, &realAPI{t, server}) })
	t.Run("Grace", func(t *testing.T) { realGrace(t, &realAPI{t, server}) })
	t.Run("Takeover", func(t *testing.T) { realTakeover(t, &realAPI{t, server}) })
	t.Run("Unreachable", func(t *testing.T) { realUnreachable(t, &realAPI{t, server}) })
	t.Run("Webhook", func(t *testing.T) { realWebhook(t, &realAPI{t, server}) })
	t.Run("Cordon", func(t *testing.T) { realCordon(t, &realAPI{t, server}) }) // Last, since its controller stays.
}

// realAPI is the API server, for one test.
type realAPI struct {
	t *testing.T
	*hosts.APIServer
}

func (r *realAPI) awaitReady() {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), 2*time.Minute)
	defer cancel()
	ok(r.t, r.admin("").WaitReady(ctx))
}

// client returns a client with a token, for the host that Kubernetes calls node.
func (r *realAPI) client(token, node string) *Client {
	c, err := New(Config{URL: r.URL, CAFile: r.CAFile, TokenFile: r.File("token-"+token, token), Node: node})
	ok(r.t, err)
	r.t.Cleanup(c.Close)
	return c
}

// admin returns a client that may do everything.
func (r *realAPI) admin(node string) *Client { return r.client(hosts.LoopbackToken, node) }

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// realCanary sends canaries to a real API server.
func realCanary(t *testing.T, r *realAPI) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c := r.admin("")
	for term := uint64(1); term < 3; term++ {
		r, err := c.Canary(ctx, "n1", term)
		ok(t, err)
		if r.Revision == 0 || term == 2 && r.FoundTerm != 1 {
			t.Errorf("canary %d found %+v", term, r)
		}
	}
	if _, err := r.client("wrong", "").Canary(ctx, "n1", 9); !Inconclusive(err) {
		t.Errorf("the canary with a wrong token: %v", err)
	}
}

// realCordon checks that Kubernetes dates a cordon, which its API does not promise.
func realCordon(t *testing.T, r *realAPI) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c := r.admin("")
	r.StartControllers("nodelifecycle")
	ok(t, c.Create(ctx, nodesPath, json.RawMessage(`{"metadata": {"name": "cordoned"}}`), nil))
	ok(t, c.setCordon(ctx, "cordoned", nil, true))
	ok(t, hosts.Until(ctx, "the time of the cordon", func(ctx context.Context) error {
		var node APINode
		if err := c.Read(ctx, nodesPath+"/cordoned", &node); err != nil || node.summary().CordonedSince.IsZero() {
			return fmt.Errorf("the taints are %s (%v)", node.Spec.Taints, err)
		}
		return nil
	}))
}
