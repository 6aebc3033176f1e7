package integration

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/test/testcluster"
)

// TestWrongClock: the arbiter's clock is months off, from the beginning or after a jump. The limit of failovers
// holds, also after a restart of the arbiter, and ends after an hour. All hosts tell the same, right times.
func TestWrongClock(t *testing.T) {
	for name, c := range map[string]struct {
		before, after time.Duration // the first failover
		restart       bool
	}{
		"behind": {-testcluster.Months, -testcluster.Months, false}, "ahead": {testcluster.Months, testcluster.Months, false}, "set": {-testcluster.Months, 0, false}, "jumps ahead": {0, testcluster.Months, false},
		"behind and restarts": {-testcluster.Months, -testcluster.Months, true}, "ahead and restarts": {testcluster.Months, testcluster.Months, true},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				n1, n2, v3 := w.Host("n1"), w.Host("n2"), w.Host("v3")
				for _, h := range w.Hosts {
					h.Config.MaxFailovers = 1
				}
				v3.Ahead.Store(int64(c.before))
				n1.Adopt(100)
				w.Start()
				w.Steady("n1", 1)
				w.Until(time.Minute, "v3 is the arbiter", v3.IsArbiter)
				n1.Crash()
				w.Follows("n1", 2)
				changed := time.Now()
				n1.Boot()
				w.Until(time.Minute, "n1 is back", func() bool { return n1.Arbiter() != "" && n1.CopyRevision() > 0 })
				v3.Ahead.Store(int64(c.after))
				if c.restart {
					v3.Crash()
					v3.Boot()
					v3.BecomeArbiter()
				}
				time.Sleep(2 * time.Minute)
				for _, h := range w.Hosts {
					s, err := h.Ask().Status(t.Context())
					if err != nil || s.Master == nil || s.Master.Since.Sub(changed).Abs() > time.Minute {
						t.Fatalf("%s: %+v, %v", h.Name, s.Master, err)
					}
					if warns := strings.Contains(h.Says(), "the clock of v3 is 242 days"); warns != (c.after != 0) || strings.Contains(h.Says(), "clock of n") {
						t.Errorf("%s says %s", h.Name, h.Says())
					}
				}
				w.Until(time.Minute, "v3 is the arbiter", v3.IsArbiter)
				if text := n1.Says(); !strings.Contains(text, "sudo relevo acknowledge") {
					t.Errorf("n1 says %s", text)
				}
				n2.Crash()
				time.Sleep(time.Minute)
				if m := w.Master(); m != "" {
					t.Fatalf("%s is the master %v after the last failover", m, time.Since(changed))
				}
				if name == "behind and restarts" {
					w.Skip(55 * time.Minute)
					time.Sleep(10 * time.Second)
					if m := w.Master(); m != "" {
						t.Fatalf("%s is the master before the hour is over", m)
					}
					w.Until(5*time.Minute, "the limit is over", func() bool { return w.Master() == "n1" })
				}
			})
		})
	}
}

// TestClockAndExpiry: tokens and accesses end when most members say so, whatever the arbiter's clock shows.
func TestClockAndExpiry(t *testing.T) {
	for _, ahead := range []time.Duration{-testcluster.Months, testcluster.Months} {
		t.Run(ahead.String(), func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
				v3 := w.Host("v3")
				w.Keyed()
				w.Until(time.Minute, "v3 is the arbiter", v3.IsArbiter)
				v3.Ahead.Store(int64(ahead))
				token := w.Token("n1", api.TokenSpec{TTL: 120, Uses: 2})
				viewer := testcluster.AccessClient(t, w, "v3", api.AccessRequest{Name: "screen", Role: api.Viewer, Seconds: 120}, "v3")
				v3.Ahead.Store(int64(-ahead))
				if _, err := viewer.Status(t.Context()); err != nil || viewer.Ahead() != 0 {
					t.Errorf("a new access: %v; the time is off by %v", err, viewer.Ahead())
				}
				if _, err := w.NewBoard("m4", "10.0.0.4").Join(token, "m4", "v3"); err != nil {
					t.Errorf("a new token: %v", err)
				}
				v3.Ahead.Store(int64(ahead))
				time.Sleep(3 * time.Minute)
				w.NewBoard("m5", "10.0.0.5").JoinRefused(string(quorum.TokenExpired), token, "m5", "v3")
				if _, err := viewer.Status(t.Context()); err == nil {
					t.Error("an access that has ended works")
				}
			})
		})
	}
}
