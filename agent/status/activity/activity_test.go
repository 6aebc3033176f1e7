package activity

import (
	"testing"
	"time"
)

func TestShortAbsenceCountsAfterARestart(t *testing.T) {
	for process, want := range map[string]int{"first": 0, "second": 2} {
		var r Recorder
		host, now := subject{node: "n1"}, time.Now()
		r.add(event{subject: host, at: now, process: "first"})
		r.add(event{subject: host, at: now.Add(time.Second), up: true, process: process})
		if len(r.events) != want {
			t.Errorf("the host returns with its %s agent: got %d events, want %d", process, len(r.events), want)
		}
	}
}
