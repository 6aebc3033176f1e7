package health

import (
	"testing"
	"time"
)

// A starved process must not take its own delay for a step of the clock, nor miss a real step in that round.
func TestStallIsNoClockStep(t *testing.T) {
	h := boot(t, nil)
	h.next()
	stall := time.Minute
	h.cfg.Now = func() time.Time {
		read := h.wall
		h.wall, h.mono = h.wall.Add(stall), h.mono+stall
		return read
	}
	h.wall = h.wall.Add(7 * time.Second)
	if r := h.next(); r.Clock.Step.known {
		t.Errorf("step during the stall: %v", r.Clock.Step)
	}
	stall = 0
	if r := h.next(); r.Clock.Step != Of(7) {
		t.Errorf("step after the stall: %v, want 7", r.Clock.Step)
	}
}
