package agent

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/update/turns"
)

// TestWholeWindow: all boards have the window, and one update begins in it, not before.
func TestWholeWindow(t *testing.T) {
	whole(t, "v1 v2 v3", func(t *testing.T, w *world) {
		opens := time.Now().Add(12 * time.Minute).Truncate(time.Minute)
		for _, h := range w.hosts {
			h.cfg.Updates.Window = config.Window{Days: [7]bool{true, true, true, true, true, true, true}, Length: 20 * time.Minute,
				Begin: time.Duration(opens.Hour()*60+opens.Minute()) * time.Minute}
		}
		w.start()
		w.enrolled(3)
		v1 := w.host("v1")
		w.until(15*time.Minute, "the update begins", func() bool { time.Sleep(5 * time.Second); return v1.steps.count(turns.Fetch) > 0 })
		if time.Now().Before(opens) {
			t.Error("it has begun before its window")
		}
		time.Sleep(17 * time.Minute) // those that were second try again after 15
		led := 0
		for _, h := range w.hosts {
			if h.job().State == api.JobDone {
				led++
			}
			if n := h.steps.count(turns.Check); n != 1 {
				t.Errorf("%s has had %d turns", h.name, n)
			}
		}
		if led != 1 {
			t.Errorf("%d boards have led one", led)
		}
	})
}
