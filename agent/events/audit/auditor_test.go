package audit

import (
	"log/slog"
	"testing"
	"time"
)

// TestDeniedLimits checks that somebody who may do nothing can neither fill the card, nor push the
// records of others out of the files.
func TestDeniedLimits(t *testing.T) {
	newAuditor := func() *Auditor {
		return NewAuditor(t.TempDir(), "n1", func() uint64 { return 1 }, time.Now, nil, slog.New(slog.DiscardHandler))
	}
	a := newAuditor()
	at := time.Date(2026, 11, 25, 12, 0, 0, 0, time.UTC)
	try := func(n int) (recorded int) {
		for range n {
			if journal, _ := a.allow(at); journal {
				recorded++
			}
		}
		return recorded
	}
	if got := try(100); got != maxDeniedPerMinute {
		t.Errorf("%d of 100 in a minute", got)
	}
	at = at.Add(time.Minute)
	if got := try(3); got != 3 {
		t.Errorf("%d of 3 a minute later", got)
	}
	a = newAuditor()
	kept := 0
	for range 24 * 60 * 60 { // one a second
		at = at.Add(time.Second)
		if _, files := a.allow(at); files {
			kept++
		}
	}
	if kept != maxDeniedPerDay {
		t.Errorf("%d of a day are in the files", kept)
	}
	at = at.Add(-time.Hour)
	if got := try(3); got != 3 {
		t.Errorf("%d of 3 after the clock was set back", got)
	}
}
