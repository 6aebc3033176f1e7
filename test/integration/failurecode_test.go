package integration

import (
	"context"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/test/testcluster"
)

// TestFailureCodeTravels checks that the caller learns the kind of another agent's refusal, whatever its words are.
func TestFailureCodeTravels(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		rpc.Handle(w.Host("n1").Agent.Mux, "/v1/refuse", rpc.Anybody, func(context.Context, string, cluster.Empty) (cluster.Empty, error) {
			return cluster.Empty{}, api.Unsupported("no")
		})
		err := w.Host("v3").Port().PostJSON(t.Context(), "n1", "/v1/refuse", cluster.Empty{}, nil)
		if code := api.FailureOf(err); code != api.FailureUnsupported {
			t.Errorf("%v has the code %q", err, code)
		}
	})
}
