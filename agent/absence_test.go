package agent

import (
	"net/http"
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/failover/switchover"
	"relevo.dev/relevo/agent/membership/absence"
)

// TestWholeAbsence: a stop reaches the candidates at once, also by the calls of older releases. It ends with its deadline,
// and with the next agent.
func TestWholeAbsence(t *testing.T) {
	founded(t, "n1 n2 n3 m4", func(t *testing.T, w *world) {
		excused := func(on, node string) cluster.Absence {
			m, _ := w.host(on).member(node)
			return w.host(on).agent.cluster.Excused(m)
		}
		// The pattern with a host is more specific than the agent's own.
		mux, goodbyes := &w.host("n1").agent.door.mux, make(chan struct{}, 1)
		mux.Handle("POST n1"+absence.Path, http.NotFoundHandler())
		mux.HandleFunc("POST n1"+switchover.PathPresence, func(http.ResponseWriter, *http.Request) { goodbyes <- struct{}{} })
		n3 := w.host("n3")
		n3.shutdown()
		for _, on := range []string{"n1", "n2"} {
			if a := excused(on, "n3"); a.Reason != cluster.AgentStops || !a.Begun {
				t.Errorf("%s knows of the stop: %+v", on, a)
			}
		}
		if len(goodbyes) == 0 {
			t.Error("the older candidate got no goodbye")
		}
		n3.boot()
		w.until(time.Minute, "the absence has lapsed", func() bool { return excused("n1", "n3").Reason == "" && excused("n2", "n3").Reason == "" })

		m4 := w.host("m4")
		m4.agent.cluster.PlanReboot(2 * time.Minute)
		if m4.agent.cluster.Tags()[cluster.TagRestarts] == "" {
			t.Error("older members do not learn of the reboot")
		}
		m4.shutdown()
		if a := excused("n2", "m4"); a.Reason != cluster.HostReboots || !a.Begun {
			t.Errorf("n2 knows of the reboot: %+v", a)
		}
		time.Sleep(2 * time.Minute)
		if a := excused("n2", "m4"); a.Reason != "" {
			t.Errorf("m4 is overdue, and has the excuse %+v", a)
		}
	})
}
