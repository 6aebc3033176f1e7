package mastership

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/lease"
)

func TestReminder(t *testing.T) {
	var r announceSchedule
	for i, c := range []struct {
		at    time.Duration
		alive int
		due   bool
	}{
		{time.Hour, 3, true}, // the first time
		{time.Hour + 5*time.Second, 3, false},
		{time.Hour + 10*time.Second, 2, true}, // a member is gone
		{time.Hour + 15*time.Second, 3, true}, // it is back
		{time.Hour + 20*time.Second, 3, false},
		{time.Hour + 45*time.Second, 3, true}, // for neighbours that are no members
	} {
		if got := r.takeDue(lease.Time(c.at), c.alive); got != c.due {
			t.Errorf("%d: due %v", i, got)
		}
	}
}
