package agent

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// TestWholeStory: each board tells when the master failed and when the next one served, also one without a vote.
func TestWholeStory(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *world) {
		w.ready("n1", 1)
		w.host("v3").becomeArbiter()
		w.ready("n1", 1)
		w.host("n1").crash()
		failed := time.Now()
		w.until(time.Minute, "n2 serves", w.host("n2").serving)
		for _, node := range []string{"n2", "v3", "m4"} {
			var c api.Change
			w.until(time.Minute, node+" knows that n2 serves", func() bool {
				h, err := w.host(node).ask().History(t.Context())
				if err == nil {
					c = h.Changes[0]
				}
				return c.Term == 2 && !c.ServedAt.IsZero()
			})
			if c.FailedAt.Sub(failed).Abs() > w.host(node).cfg.LeaseTTL/3 || c.ServedAt.Before(c.At) || c.ServedAt.After(time.Now()) || c.Released {
				t.Errorf("n1 failed at %v, and %s tells %+v", failed, node, c)
			}
		}
	})
}
