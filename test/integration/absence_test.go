package integration

import (
	"net/http"
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/failover/switchover"
	"relevo.dev/relevo/agent/membership/absence"
	"relevo.dev/relevo/test/testcluster"
)

// TestAbsence: a stop reaches the candidates at once, also by the calls of older releases. It ends with its deadline,
// and with the next agent.
func TestAbsence(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 m4", func(t *testing.T, w *testcluster.World) {
		excused := func(on, node string) cluster.Absence {
			m, _ := w.Host(on).Member(node)
			return w.Host(on).Agent.Cluster.ExcusedAbsence(m)
		}
		// The pattern with a host is more specific than the agent's own.
		mux, goodbyes := w.Host("n1").Agent.Mux, make(chan struct{}, 1)
		mux.Handle("POST n1"+absence.Path, http.NotFoundHandler())
		mux.HandleFunc("POST n1"+switchover.PathPresence, func(http.ResponseWriter, *http.Request) { goodbyes <- struct{}{} })
		n3 := w.Host("n3")
		n3.Shutdown()
		for _, on := range []string{"n1", "n2"} {
			if a := excused(on, "n3"); a.Reason != cluster.AgentStops || !a.Begun {
				t.Errorf("%s knows of the stop: %+v", on, a)
			}
		}
		if len(goodbyes) == 0 {
			t.Error("the older candidate got no goodbye")
		}
		n3.Boot()
		w.Until(time.Minute, "the absence has lapsed", func() bool { return excused("n1", "n3").Reason == "" && excused("n2", "n3").Reason == "" })

		m4 := w.Host("m4")
		m4.Agent.Cluster.PlanReboot(2 * time.Minute)
		if m4.Agent.Cluster.Tags()[cluster.TagRestarts] == "" {
			t.Error("older members do not learn of the reboot")
		}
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
