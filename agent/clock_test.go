package agent

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
)

const months = 242 * 24 * time.Hour

// TestWholeWrongClock: the arbiter's clock is months off, from the beginning or after a jump. The limit of failovers
// holds, also after a restart of the arbiter, and ends after an hour. All hosts tell the same, right times.
func TestWholeWrongClock(t *testing.T) {
	for name, c := range map[string]struct {
		before, after time.Duration // the first failover
		restart       bool
	}{
		"behind": {-months, -months, false}, "ahead": {months, months, false}, "set": {-months, 0, false}, "jumps ahead": {0, months, false},
		"behind and restarts": {-months, -months, true}, "ahead and restarts": {months, months, true},
	} {
		t.Run(name, func(t *testing.T) {
			whole(t, "n1 n2 v3", func(t *testing.T, w *world) {
				n1, n2, v3 := w.host("n1"), w.host("n2"), w.host("v3")
				for _, h := range w.hosts {
					h.cfg.MaxFailovers = 1
				}
				v3.ahead.Store(int64(c.before))
				n1.adopt(100)
				w.start()
				w.steady("n1", 1)
				w.until(time.Minute, "v3 is the arbiter", v3.isArbiter)
				n1.crash()
				w.follows("n1", 2)
				changed := time.Now()
				n1.boot()
				w.until(time.Minute, "n1 is back", func() bool { return n1.arbiter() != "" && n1.copyRevision() > 0 })
				v3.ahead.Store(int64(c.after))
				if c.restart {
					v3.crash()
					v3.boot()
					v3.becomeArbiter()
				}
				time.Sleep(2 * time.Minute)
				for _, h := range w.hosts {
					s, err := h.ask().Status(t.Context())
					if err != nil || s.Master == nil || s.Master.Since.Sub(changed).Abs() > time.Minute {
						t.Fatalf("%s: %+v, %v", h.name, s.Master, err)
					}
					if warns := strings.Contains(h.says(), "the clock of v3 is 242 days"); warns != (c.after != 0) || strings.Contains(h.says(), "clock of n") {
						t.Errorf("%s says %s", h.name, h.says())
					}
				}
				w.until(time.Minute, "v3 is the arbiter", v3.isArbiter)
				if text := n1.says(); !strings.Contains(text, "sudo relevo acknowledge") {
					t.Errorf("n1 says %s", text)
				}
				n2.crash()
				time.Sleep(time.Minute)
				if m := w.master(); m != "" {
					t.Fatalf("%s is the master %v after the last failover", m, time.Since(changed))
				}
				if name == "behind and restarts" { // an hour takes seconds
					w.until(time.Hour, "the limit is over", func() bool { time.Sleep(time.Minute); return w.master() == "n1" })
				}
			})
		})
	}
}

// TestWholeClockAndExpiry: tokens and accesses end when most members say so, whatever the arbiter's clock shows.
func TestWholeClockAndExpiry(t *testing.T) {
	for _, ahead := range []time.Duration{-months, months} {
		t.Run(ahead.String(), func(t *testing.T) {
			founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
				v3 := w.host("v3")
				w.keyed(3)
				w.until(time.Minute, "v3 is the arbiter", v3.isArbiter)
				v3.ahead.Store(int64(ahead))
				token := w.token("n1", api.TokenSpec{TTL: 120, Uses: 2})
				viewer := accessClient(t, w, "v3", api.AccessRequest{Name: "screen", Role: api.Viewer, Seconds: 120}, "v3")
				v3.ahead.Store(int64(-ahead))
				if _, err := viewer.Status(t.Context()); err != nil || viewer.Ahead() != 0 {
					t.Errorf("a new access: %v; the time is off by %v", err, viewer.Ahead())
				}
				if _, err := w.newBoard("m4", "10.0.0.4").join(token, "m4", "v3"); err != nil {
					t.Errorf("a new token: %v", err)
				}
				v3.ahead.Store(int64(ahead))
				time.Sleep(3 * time.Minute)
				w.newBoard("m5", "10.0.0.5").joinRefused(string(quorum.TokenExpired), token, "m5", "v3")
				if _, err := viewer.Status(t.Context()); err == nil {
					t.Error("an access that has ended works")
				}
			})
		})
	}
}
