package status

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// TestNotMeasured checks that the doctor says from when its figures are if it could not get new ones.
func TestNotMeasured(t *testing.T) {
	for want, last := range map[string]time.Time{"not measured yet": {}, "is from 14:05:06": time.Date(2026, 1, 2, 14, 5, 6, 0, time.UTC)} {
		if f := notMeasured(last); f.Result != api.FindingUnknown || !strings.Contains(f.What, want) || f.Do == "" {
			t.Errorf("%+v does not say %q", f, want)
		}
	}
}

func TestSlowCallIsNoClockSkew(t *testing.T) {
	asked := time.Now()
	for ahead, want := range map[time.Duration]bool{0: false, time.Minute: false, -time.Minute: true, 2 * time.Minute: true} {
		x := reached{asked: asked, took: time.Minute, reply: reachReply{Now: asked.Add(ahead)}}
		if _, far := x.clockSkew(); far != want {
			t.Errorf("clock read %v after the start of a call of a minute: far = %v", ahead, far)
		}
	}
}
