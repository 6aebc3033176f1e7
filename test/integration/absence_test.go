package integration

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/test/testcluster"
)

// TestAbsence: a stop reaches the candidates at once. It ends with its deadline,
// and with the next agent.
func TestAbsence(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 m4", func(t *testing.T, w *testcluster.World) {
		excused := func(on, node string) cluster.Absence {
			m, _ := w.Host(on).Member(node)
			return w.Host(on).Agent.Cluster.ExcusedAbsence(m)
		}
		n3 := w.Host("n3")
		n3.Shutdown()
		for _, on := range []string{"n1", "n2"} {
			if a := excused(on, "n3"); a.Reason != cluster.AgentStops || !a.Begun {
				t.Errorf("%s knows of the stop: %+v", on, a)
			}
		}
		n3.Boot()
		w.Until(time.Minute, "the absence has lapsed", func() bool { return excused("n1", "n3").Reason == "" && excused("n2", "n3").Reason == "" })

		m4 := w.Host("m4")
		m4.Agent.Cluster.PlanReboot(2 * time.Minute)
		m4.Shutdown()
		if a := excused("n2", "m4"); a.Reason != cluster.HostReboots || !a.Begun {
			t.Errorf("n2 knows of the reboot: %+v", a)
		}
		time.Sleep(2 * time.Minute)
		if a := excused("n2", "m4"); a.Reason != "" {
			t.Errorf("m4 is overdue, and has the excuse %+v", a)
		}
	})
}
