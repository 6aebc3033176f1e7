package addons_test

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// TestCallAfterJoin: a member without a vote takes calls from a host that has just joined, as `relevo deploy` makes them.
func TestCallAfterJoin(t *testing.T) {
	run(t, "n1 m2 m3", func(t *testing.T, w *testcluster.World) {
		n1, m2, m3 := w.Host("n1"), w.Host("m2"), w.Host("m3")
		m2.Wipe()
		m3.Wipe()
		n1.Adopt(7)
		n1.Boot()
		w.Until(time.Minute, "n1 is the master", func() bool { return w.Master() == "n1" && n1.IsArbiter() })
		token := w.Token("n1", api.TokenSpec{Uses: 2, Server: true})
		m2.JoinAndBoot(token, "n1")
		w.Until(time.Minute, "m2 has the roster", func() bool { return m2.Roster().Version == n1.Roster().Version })
		m3.JoinAndBoot(token, "n1")
		w.Until(time.Minute, "m3 reaches m2", func() bool { return m3.Port().PostJSON(t.Context(), "m2", jobs.PathOwn, nil, nil) == nil })
		// Without pods this call only checks the caller.
		if err := m3.Port().PostJSON(t.Context(), "m2", storage.PathLeaseSurrender, storage.Surrender{}, nil); err != nil {
			t.Error(err)
		}
	})
}
