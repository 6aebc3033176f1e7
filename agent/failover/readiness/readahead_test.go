package readiness

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// TestSilent: the time left of the lease is used, and a master that is only idle costs nothing.
func TestSilent(t *testing.T) {
	for _, tt := range []struct {
		what string
		r    lease.CandidateReport
		in   time.Duration
		want bool
	}{
		{"the next heartbeat is due", lease.CandidateReport{Ready: true, FreshAge: time.Second}, time.Second / 2, true},
		{"it is overdue", lease.CandidateReport{Ready: true, FreshAge: 2 * time.Second}, 0, true},
		{"this host could not take over", lease.CandidateReport{FreshAge: time.Minute}, 0, false},
		{"this host goes on with its own data", lease.CandidateReport{Ready: true}, 0, false},
		{"there was no copy since the start", lease.CandidateReport{Ready: true, FreshAge: -1}, 0, false},
	} {
		if in, got := timeUntilSilent(tt.r); got != tt.want || got && in != tt.in {
			t.Errorf("%s: %v in %v", tt.what, got, in)
		}
	}
}
