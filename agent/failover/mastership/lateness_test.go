package mastership

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// TestLateness renews a lease of 6 s for two days. Most answers come after 10 ms.
func TestLateness(t *testing.T) {
	const pause = time.Second
	var l lateness
	now := 40 * time.Hour
	renew := func(term, raft uint64, took time.Duration) {
		sent := now
		now += took
		l.record(now, lease.Acked{Term: term, SentAt: sent}, raft, pause)
		now = sent + max(pause, took)
	}
	renewFor := func(d time.Duration) {
		for end := now + d; now < end; {
			renew(3, 8, 10*time.Millisecond)
		}
	}
	want := func(what string, worst, over time.Duration) {
		t.Helper()
		if w, o := l.worstOfLastDay(now); w != worst || o.Round(time.Minute) != over {
			t.Errorf("%s: %v late in %v, want %v in %v", what, w, o, worst, over)
		}
	}
	want("before the first renewal", 0, 0)
	renewFor(2 * time.Hour)
	want("a good network", 10*time.Millisecond, 2*time.Hour)
	renew(3, 8, 700*time.Millisecond)
	renewFor(time.Hour)
	want("one slow answer", 700*time.Millisecond, 3*time.Hour)
	now += 2 * time.Second // nobody answers before the next arbiter is elected
	renew(3, 9, 10*time.Millisecond)
	want("another arbiter", 700*time.Millisecond, 3*time.Hour)
	renewFor(25 * time.Hour)
	want("a day later", 10*time.Millisecond, 24*time.Hour)
	now += 30 * time.Hour
	if worst, _ := l.worstOfLastDay(now); worst != 0 {
		t.Errorf("%v late after a day without a renewal", worst)
	}
	renew(4, 9, 5*time.Millisecond)
	want("a new term", 0, 0)
}
