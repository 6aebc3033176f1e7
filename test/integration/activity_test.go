package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/agent/status/activity"
	"relevo.dev/relevo/test/testcluster"
)

// TestActivity: each board tells when the master failed and when the next one served, also one without a vote.
func TestActivity(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		w.Ready("n1", 1)
		w.Until(time.Minute, "an arbiter that outlives n1 has heard it", func() bool {
			e, _ := w.Host("n1").Ask().Explain(t.Context(), 0)
			return e.Arbiter != "n1" && len(e.Holder) > 0 && strings.HasPrefix(e.Holder[0], "n1: renewed")
		})
		failed := time.Now() // before crash, which waits for the agent's goroutines, for seconds at times
		w.Host("n1").Crash()
		w.Until(time.Minute, "n2 serves", w.Host("n2").Serving)
		for _, node := range []string{"n2", "v3", "m4"} {
			var c api.Change
			w.Until(time.Minute, node+" knows that n2 serves", func() bool {
				h, err := w.Host(node).Ask().History(t.Context())
				if err == nil {
					c = h.Changes[0]
				}
				return c.Term == 2 && !c.ServedAt.IsZero()
			})
			if c.FailedAt.Sub(failed).Abs() > w.Host(node).Config.LeaseTTL/3 || c.ServedAt.Before(c.At) || c.ServedAt.After(time.Now()) || c.Released {
				t.Errorf("n1 failed at %v, and %s tells %+v", failed, node, c)
			}
		}
	})
}

// TestEvents: all boards tell the same of what went and came, also one that was off or cut off meanwhile.
func TestEvents(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		var want []string
		step := func(do func(), news ...string) {
			t.Helper()
			do()
			time.Sleep(90 * time.Second)
			want = append(want, news...)
		}
		shop := func(health catalog.Health) func() {
			return func() {
				w.Host("v3").Catalog().Set(catalog.File, []catalog.Entry{{ID: "x", Name: "Shop", Type: "_http._tcp", Port: 80, Health: health}}, nil)
			}
		}
		cut := func(off bool) func() {
			return func() { w.CutBetween(w.Hosts[3:], w.Hosts[:3], off) }
		}
		step(func() {})
		step(shop(catalog.OK), "v3 Shop true")
		step(shop(catalog.Checking))
		step(shop(catalog.Failing), "v3 Shop false")
		step(w.Host("n2").Crash, "n2  false")
		step(w.Host("n2").Boot, "n2  true")
		step(cut(true), "m4  false")
		step(cut(false), "m4  true")
		for _, h := range w.Hosts {
			told, err := testcluster.Component[*activity.Recorder](h).Events(t.Context())
			var got []string
			for _, e := range slices.Backward(told.Events) {
				got = append(got, fmt.Sprintf("%s %s %v", e.Node, e.Service, e.Up))
			}
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("%s tells %q, %v; want %q", h.Config.Node, got, err, want)
			}
		}
	})
}

// TestServicesOnly: a cluster without a candidate is well with any number of boards, until one is lost.
func TestServicesOnly(t *testing.T) {
	for _, names := range []string{"v1", "v1 v2", "v1 v2 v3 m4"} {
		t.Run(names, func(t *testing.T) {
			testcluster.Run(t, names, func(t *testing.T, w *testcluster.World) {
				w.Start()
				says := func(h *testcluster.Host, codes ...api.Code) {
					t.Helper()
					w.Until(time.Minute, fmt.Sprint(h.Config.Node, " has the problems ", codes), func() bool {
						s, err := h.Ask().Status(t.Context())
						return err == nil && s.ServicesOnly && slices.EqualFunc(s.Problems, codes, func(p api.Problem, c api.Code) bool { return p.Code == c })
					})
				}
				for _, h := range w.Hosts {
					says(h)
				}
				if last := len(w.Hosts) - 1; last > 0 {
					w.Hosts[last].Crash()
					says(w.Hosts[0], api.CodeBoardLost)
				}
			})
		})
	}
}
