//go:build e2e || bench

package e2e

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/health"
)

// All hosts have the clock of this machine, which its time service may set at any moment. Go measures durations on the
// monotonic clock, but the times that hosts report have no such reading.

// overlookClockJump removes a warning that no test can cause or prevent.
func overlookClockJump(s *api.Status) {
	s.Problems = slices.DeleteFunc(s.Problems, func(p api.Problem) bool { return p.Values.Name == string(health.ClockJumped) })
}

// jumpSince returns by how much the clock was set since a result of time.Now, in whole seconds.
func jumpSince(moment time.Time) time.Duration {
	now := time.Now()
	return (now.Round(0).Sub(moment.Round(0)) - now.Sub(moment)).Round(time.Second)
}

// stampedSince reports whether a host has taken a timestamp after a result of time.Now.
func stampedSince(stamp, moment time.Time) bool {
	return isRecent(stamp.Sub(moment), time.Since(moment), jumpSince(moment))
}

// isRecent reports whether an offset from some moment lies in the time that has elapsed since, by the clock before or
// after a jump.
func isRecent(offset, elapsed, jump time.Duration) bool {
	if jump == 0 {
		return offset > 0
	}
	fits := func(d time.Duration) bool { return d > 0 && d <= elapsed+time.Second }
	return fits(offset) || fits(offset-jump)
}

func TestIsRecent(t *testing.T) {
	for _, jump := range []time.Duration{0, time.Hour, -time.Hour} {
		for offset, want := range map[time.Duration]bool{-time.Second: false, time.Second: true, jump + 2*time.Second: true} {
			if got := isRecent(offset, time.Minute, jump); got != want {
				t.Errorf("an offset of %v with a jump of %v: %v", offset, jump, got)
			}
		}
	}
}

var testsBegan = time.Now()

// overlookSlowAPI gives a status without problems the verdict OK, also if a new master has not listed the services in time.
func overlookSlowAPI(said string) string { return strings.ReplaceAll(said, "UNKNOWN — ", "OK — ") }

// verdictOK returns the first line of a status without problems, up to the master. After a jump of the clock there is a
// warning, so it leaves the verdict out.
func verdictOK(master string) string {
	if jumpSince(testsBegan) != 0 {
		return master + " is master"
	}
	return "OK — " + master + " is master"
}
