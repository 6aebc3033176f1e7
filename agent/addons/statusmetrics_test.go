package addons_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// scrape returns the labels of a family's samples that are not 0, and reports whether the host exports the family.
func scrape(h *testcluster.Host, family string) (labels []string, exported bool) {
	for _, m := range h.Ask().Metrics() {
		for _, s := range m.Samples {
			if m.Name != family {
				continue
			}
			exported = true
			var values []string
			for _, l := range s.Labels {
				values = append(values, l.Value)
			}
			if s.Value != 0 {
				labels = append(labels, strings.TrimSpace(strings.Join(values, " ")))
			}
		}
	}
	slices.Sort(labels)
	return labels, exported
}

// exportsOnly waits until all voters that run export the same problems, and a state that is that of their status.
func exportsOnly(w *testcluster.World, state api.State, problems ...string) {
	w.Until(3*time.Minute, "the voters export "+strings.Join(problems, ", "), func() bool {
		return !slices.ContainsFunc(w.Hosts, func(h *testcluster.Host) bool {
			if h.Agent == nil || !h.IsVoter(h.Name) {
				return false
			}
			got, _ := scrape(h, "relevo_problem")
			states, _ := scrape(h, "relevo_status")
			return !slices.Equal(got, problems) || !slices.Equal(states, []string{string(state)}) || h.MustStatus().State != state
		})
	})
}

// TestMetricsOfLostVoters: the arbiter alone would promote a standby, but the voters that would remain are no majority.
func TestMetricsOfLostVoters(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		failoverPossible := func() (possible bool) {
			h := w.Host("n2")
			if arbiter := h.Arbiter(); arbiter != "" {
				h = w.Host(arbiter)
			}
			values, exported := scrape(h, "relevo_failover_possible")
			if !exported {
				t.Errorf("%s does not export whether a failover is possible", h.Name)
			}
			return len(values) > 0
		}
		exportsOnly(w, api.StateOK)
		if !failoverPossible() {
			t.Error("no failover is possible in a sound cluster")
		}

		w.Host("v3").Crash()
		exportsOnly(w, api.StateCritical, "board-lost warning v3", "no-failover.voters critical v3")
		if failoverPossible() {
			t.Error("a failover is possible with two of three voters")
		}

		w.Host("n1").Crash()
		w.Until(time.Minute, "n2 exports that there is no quorum", func() bool {
			problems, _ := scrape(w.Host("n2"), "relevo_problem")
			return slices.Contains(problems, "no-quorum critical n1, v3")
		})
		if failoverPossible() {
			t.Error("a failover is possible without a quorum")
		}
	})
}

// TestOnlyVotersExportStatus: a scrape of a member that does not vote asks nobody, unless no voter is left to tell.
func TestOnlyVotersExportStatus(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		m4 := w.Host("m4")
		m4.FailUnits("lamp.service")
		exportsOnly(w, api.StateWarning, "condition warning m4 UnitFailed")
		if _, exported := scrape(m4, "relevo_status"); exported {
			t.Error("m4 exports the status beside the voters")
		}
		for _, voter := range []string{"n1", "n2", "v3"} {
			w.Host(voter).Crash()
		}
		w.Until(3*time.Minute, "m4 exports the status", func() bool {
			states, _ := scrape(m4, "relevo_status")
			return slices.Equal(states, []string{string(api.StateCritical)})
		})
	})
}
