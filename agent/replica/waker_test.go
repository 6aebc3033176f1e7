package replica

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// TestWakerChangesOver checks that a busy datastore is polled, a quiet one watched by inotify,
// and that no write is missed between the two.
func TestWakerChangesOver(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "state.db")
	written := 0
	write := func() {
		t.Helper()
		written++
		if err := os.WriteFile(path+"-wal", make([]byte, written), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	w, err := newWaker(path, false)
	if err != nil {
		t.Fatal(err)
	}
	defer w.close()
	// hear waits until an event of inotify has scheduled a wake-up.
	hear := func() {
		t.Helper()
		for !w.scheduled {
			select {
			case ev := <-w.events():
				w.onEvent(ev)
			case <-t.Context().Done():
				t.Fatal("inotify said nothing")
			}
		}
	}
	is := func(m wakerMode, watched bool) {
		t.Helper()
		if w.mode != m || w.watched != watched || (len(w.inotify.WatchList()) > 0) != watched {
			t.Fatalf("mode %d, watched %v (%v), want mode %d, watched %v", w.mode, w.watched, w.inotify.WatchList(), m, watched)
		}
	}

	is(idle, false)
	w.setFollowed(true)
	is(notified, true)
	now := time.Unix(1000, 0)
	next := func(d time.Duration) bool { now = now.Add(d); return w.onTimer(now) }

	for range 3 * switchAfter { // writes far apart do not switch to polling
		write()
		hear()
		if !next(time.Second) {
			t.Fatal("a write woke nobody")
		}
	}
	is(notified, true)
	for range switchAfter - 1 {
		write()
		hear()
		next(minWakeInterval)
	}
	is(polling, false)
	for range 3 * switchAfter {
		write()
		if !next(minWakeInterval) {
			t.Fatal("a write woke nobody")
		}
		if next(minWakeInterval) {
			t.Fatal("woken for nothing")
		}
	}
	is(polling, false)
	for range switchAfter - 2 { // the loop above ended with one poll in vain
		if next(minWakeInterval) {
			t.Fatal("woken for nothing")
		}
	}
	if !next(minWakeInterval) {
		t.Fatal("a write before inotify begins to watch would be missed")
	}
	is(notified, true)
	write()
	hear()
	w.setFollowed(false)
	is(idle, false)
	if w.scheduled {
		t.Error("a wake-up is due that nobody wants")
	}
	w.setFollowed(true)
	is(notified, true)
}

// TestWakerMakesDo checks a waker whose directory is created later, and one without inotify.
func TestWakerMakesDo(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "db")
	w, err := newWaker(filepath.Join(dir, "state.db"), false)
	if err != nil {
		t.Fatal(err)
	}
	w.setFollowed(true)
	if w.mode != notified || w.watched {
		t.Fatal("what is watched?")
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if w.setFollowed(true); !w.watched {
		t.Error("a folder that came later is not watched")
	}
	w.setFollowed(false)
	w.close()

	w.inotify = nil
	w.setFollowed(true)
	for range 3 * switchAfter {
		if w.mode != polling || !w.scheduled || w.onTimer(time.Now()) {
			t.Fatal("without inotify the log is looked at all the time, and wakes nobody while it stands still")
		}
	}
}
