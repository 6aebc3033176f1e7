package addons_test

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/spread"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/test/testcluster"
)

// TestIngressTag: a standby gossips what the master tells it of its pod, and believes no other member.
func TestIngressTag(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		for _, step := range []struct {
			from         string
			serves, want bool
		}{{"n2", true, false}, {"n1", true, true}, {"n2", false, true}, {"n1", false, false}} {
			err := w.Host(step.from).Agent.Cluster.Ask(t.Context(), "n3", spread.PathIngress, step.serves, nil)
			time.Sleep(3 * time.Second)
			n3, _ := w.Host("n2").Member("n3")
			if got := cluster.ServesIngress(n3); got != step.want || (err == nil) != (step.from == "n1") {
				t.Errorf("after %+v the tag is %v: %v", step, got, err)
			}
		}
	})
}
