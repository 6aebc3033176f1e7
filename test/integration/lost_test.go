package integration

import (
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/test/testcluster"
)

// TestLostWithoutNodes: --off has nothing to do where no kubelet runs, and that is no failure.
func TestLostWithoutNodes(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.Kubernetes.Mu.Lock()
		w.Kubernetes.MarkErr = host.ErrNoNodes
		w.Kubernetes.Mu.Unlock()
		w.Host("n2").Crash()
		w.Missed("n2")
		if done, err := w.Host("n1").Agent.Mastership.MarkLost(t.Context(), api.Order{To: "n2"}, api.Done{}); err != nil || !done.Unchanged {
			t.Errorf("%+v, %v", done, err)
		}
	})
}
