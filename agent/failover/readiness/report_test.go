package readiness

import (
	"testing"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/health"
)

// TestNotReady breaks one thing after the other on a host that is ready. The newest reason is told.
func TestNotReady(t *testing.T) {
	s := situation{replica: replica.Position{Complete: true, Term: 3}, served: 3}
	for _, tt := range []struct {
		what   string
		change func()
		want   string
	}{
		{"all is well", func() {}, ""},
		{"the stream stands still", func() { s.replica.Stalled = "the stream stands still" }, "the stream stands still"},
		{"the disk is full", func() { s.replica.Unwritten = "the disk is full" }, "the disk is full"},
		{"another host served since", func() { s.served = 4 }, "its copy is of term 3, the newest is of term 4"},
		{"the copy was begun anew", func() { s.replica.Complete = false }, "its copy is not complete"},
		{"the master is away", func() { s.replica.Err = "no answer" }, "its copy is not complete: no answer"},
		{"it served last", func() { s.ownData = true }, ""},
		{"a promotion failed", func() { s.promotionBlocker = "it rests" }, "it rests"},
		{"a unit is missing", func() { s.blocker = "install it" }, "install it"},
		{"the units run", func() { s.running = true }, "its control plane still runs"},
		{"it is the master", func() { s.phase = lease.Master }, "it is master"},
		{"a condition that weighs nothing", func() { s.conditions = []health.Condition{{Type: "Unknown", Status: health.Yes, Message: "x"}} }, "it is master"},
		{"the file system is read-only", func() {
			s.conditions = append(s.conditions, health.Condition{Type: health.ReadOnlyRoot, Status: health.Yes, For: 1e6, Message: "read-only"})
		}, "read-only"},
	} {
		tt.change()
		if _, got := s.notReady(); got != tt.want {
			t.Errorf("%s: %q, want %q", tt.what, got, tt.want)
		}
	}
}
