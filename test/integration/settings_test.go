package integration

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/test/testcluster"
)

// TestSettingsDiffer changes a key of the candidates on one after the other. The host that only votes is not compared.
func TestSettingsDiffer(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		announceAll := func(node string) {
			live := &w.Host(node).Agent.Cluster.Live
			next := *live.Load()
			next.Kubernetes.Services = config.ServicesAll
			live.Store(&next)
		}
		v3 := w.Host("v3")
		w.Host("n1").Adopt(100)
		w.Start()
		w.Until(3*time.Minute, "there is no problem", func() bool { return len(v3.MustStatus().Problems) == 0 })

		announceAll("n1")
		if p, _ := v3.ProblemWith(api.CodeSettingsDiffer); p.Values.Name != "kubernetes.services" || p.Values.Node != "n1, n2" {
			t.Errorf("only on the master: %+v", p)
		}
		announceAll("n2")
		if p, found := v3.ProblemWith(api.CodeSettingsDiffer); found {
			t.Errorf("on both candidates: %+v", p)
		}
	})
}
