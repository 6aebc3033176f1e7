//go:build e2e

package kubesvc

import (
	"context"
	"testing"
	"time"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/test/hosts"
)

// TestReal runs everything that needs a real API server, on one server: its start takes as long
// as the rest.
func TestReal(t *testing.T) {
	all := &realAPI{t: t, all: t, APIServer: hosts.StartAPIServer(t)}
	all.awaitReady()
	for _, test := range []struct {
		name string
		do   func(*testing.T, *realAPI)
	}{{"Token", realToken}, {"Routes", realRoutes}, {"Services", realServices}, {"Conditions", realConditions}, {"Imports", realImports}, {"RotatedToken", rotatedToken}, {"Traefik", realTraefik}} {
		t.Run(test.name, func(t *testing.T) {
			r := *all
			r.t = t
			test.do(t, &r)
			all.rotating = r.rotating
		})
	}
}

// realAPI is the API server, for one test.
type realAPI struct {
	t *testing.T
	*hosts.APIServer
	all      *testing.T // ends after all tests with it
	rotating *followed  // has a new token after a wrong one
}

func (r *realAPI) awaitReady() {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), 2*time.Minute)
	defer cancel()
	ok(r.t, r.admin("").WaitReady(ctx))
}

// client returns a client with a token, for the host that Kubernetes calls node.
func (r *realAPI) client(token, node string) *kube.Client {
	c, err := kube.New(kube.Config{URL: r.URL, CAFile: r.CAFile, TokenFile: r.File("token-"+token, token), Node: node})
	ok(r.t, err)
	r.t.Cleanup(c.Close)
	return c
}

// admin returns a client that may do everything.
func (r *realAPI) admin(node string) *kube.Client { return r.client(hosts.LoopbackToken, node) }

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
