package agent

import (
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

func (h *testHost) awaitCritical(code api.Code) {
	h.w.t.Helper()
	h.w.until(3*time.Minute, h.name+" reports "+string(code), func() bool {
		return slices.ContainsFunc(h.mustStatus().Problems, func(p api.Problem) bool { return p.Code == code && p.Severity == api.Critical })
	})
}

func (h *testHost) exportsManualFailover() bool {
	return slices.ContainsFunc(h.ask().Metrics(), func(m api.Metric) bool {
		return m.Name == "relevo_manual_failover_accepted" && m.Samples[0].Value == 1
	})
}

// TestWholeManualFailover: two hosts are healthy once the owner accepts it on one, and each real fault stays critical.
func TestWholeManualFailover(t *testing.T) {
	whole(t, "n1 n2", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		healthy := func() {
			t.Helper()
			for _, h := range []*testHost{n1, n2} {
				w.until(3*time.Minute, h.name+" reports no problem", func() bool {
					s := h.mustStatus()
					return !s.Degraded() && s.Failover.Manual && !s.Failover.Possible && s.Failover.To == "n2"
				})
			}
		}
		n1.adopt(100)
		w.start()
		w.until(2*time.Minute, "n2 replicates", func() bool { return n2.copyRevision() > 0 })
		n2.awaitCritical(api.CodeFewVoters)

		next := *n1.cfg
		next.AcceptManualFailover = true
		reloaded, _ := n1.cfg.Reload(&next)
		n1.agent.cluster.Live.Store(reloaded)
		healthy()
		if !n1.exportsManualFailover() {
			t.Error("the metrics lack the acceptance")
		}

		n2.crash()
		n1.awaitCritical(api.CodeNoFailoverSwitchOn)
		n2.boot()
		healthy()

		w.fallBehind("n2")
		n1.awaitCritical(api.CodeNoFailoverUnready)
		n1.crash()
		n2.awaitCritical(api.CodeNoQuorum)
	})
}

// TestWholeManualFailoverOfThree: the setting hides nothing once there are three voters.
func TestWholeManualFailoverOfThree(t *testing.T) {
	whole(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		n1.cfg.AcceptManualFailover = true
		n1.adopt(100)
		w.start()
		w.steady("n1", 1)
		w.host("v3").crash()
		n1.awaitCritical(api.CodeNoFailoverVoters)
		if n1.mustStatus().Failover.Manual || n1.exportsManualFailover() {
			t.Error("failover counts as manual")
		}
	})
}
