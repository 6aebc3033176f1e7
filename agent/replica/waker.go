package replica

import (
	"path/filepath"
	"strings"
	"time"

	"github.com/fsnotify/fsnotify"
	"golang.org/x/sys/unix"
)

// minWakeInterval is the least time between two wake-ups.
const minWakeInterval = 10 * time.Millisecond

// recheckAfter are the delays of further looks after a wake-up. SQLite writes the WAL first, which
// makes an event of inotify, and only then its index in shared memory, which makes none and lets
// readers see the commit.
var recheckAfter = []time.Duration{minWakeInterval, 20 * time.Millisecond, 50 * time.Millisecond}

// switchAfter is the number of wake-ups in quick succession after which a waker changes from
// inotify to polling, and of polls in vain after which it changes back.
const switchAfter = 8

// waker finds out when the datastore may have changed. It has no goroutine: its owner receives
// from events, errors and timer.C, and calls onEvent and onTimer.
type waker struct {
	path    string            // of the datastore; "" = its Reader tells of changes, and nothing is watched
	inotify *fsnotify.Watcher // nil = not available
	mode    wakerMode
	watched bool        // inotify watches the datastore's directory
	timer   *time.Timer // runs while due
	due     bool        // a wake-up or a poll is scheduled
	last    time.Time   // of the last wake-up
	streak  int         // wake-ups in quick succession, or polls in vain
	lastLog logState    // as last polled
}

type wakerMode int

const (
	idle     wakerMode = iota // no standby follows, so nothing is watched
	notified                  // inotify tells of writes
	// polling is for a busy master. The kernel makes an event of each page that is written, so with
	// inotify kine spends a tenth more on a write (BenchmarkTailing). Polling the log's size and
	// time every minWakeInterval costs kine nothing.
	polling
)

// logState describes the WAL. It changes when the WAL is written, except that a file's time may
// stand still for 10 ms. The streams make up for that with recheckAfter.
type logState struct {
	inode uint64
	size  int64
	mtime unix.Timespec
}

// newWaker returns an idle waker. An error means that inotify is not available; the waker then
// works by polling alone, as it does with poll.
func newWaker(path string, poll bool) (*waker, error) {
	w := &waker{path: path, timer: time.NewTimer(time.Hour)}
	w.timer.Stop()
	if poll {
		return w, nil
	}
	inotify, err := fsnotify.NewWatcher()
	if err == nil {
		w.inotify = inotify
	}
	return w, err
}

func (w *waker) close() {
	w.timer.Stop()
	if w.inotify != nil {
		w.inotify.Close()
	}
}

// setFollowed tells the waker whether any standby follows. Repeated calls also find a directory
// that did not exist before.
func (w *waker) setFollowed(followed bool) {
	switch {
	case w.path == "":
	case !followed:
		w.switchTo(idle)
	case w.mode == idle:
		w.switchTo(notified)
	case w.mode == notified:
		w.watchFolder()
	}
}

func (w *waker) switchTo(m wakerMode) {
	if m == notified && w.inotify == nil {
		m = polling
	}
	w.mode, w.streak = m, 0
	w.timer.Stop()
	w.due = false
	switch m {
	case notified:
		w.watchFolder()
		return
	case polling:
		w.lastLog = w.readLog()
		w.schedule()
	}
	if w.watched {
		_ = w.inotify.Remove(filepath.Dir(w.path)) // fails if the directory went away
		w.watched = false
	}
}

func (w *waker) watchFolder() {
	if !w.watched {
		w.watched = w.inotify.Add(filepath.Dir(w.path)) == nil
	}
}

func (w *waker) schedule() {
	w.timer.Reset(minWakeInterval)
	w.due = true
}

// events returns inotify's events. While a wake-up is due it returns nil: the kernel merges
// equal events meanwhile.
func (w *waker) events() <-chan fsnotify.Event {
	if w.inotify == nil || w.due {
		return nil
	}
	return w.inotify.Events
}

// errors reports that events were lost. The owner may ignore it if it checks the datastore now
// and then anyway.
func (w *waker) errors() <-chan error {
	if w.inotify == nil {
		return nil
	}
	return w.inotify.Errors
}

// onEvent handles an event. check means that the datastore may be another file now.
func (w *waker) onEvent(ev fsnotify.Event) (check bool) {
	switch {
	case ev.Has(fsnotify.Write) && strings.HasSuffix(ev.Name, "-wal"):
		if w.mode == notified {
			w.schedule()
		}
	case ev.Name == w.path && !ev.Has(fsnotify.Write): // created, renamed, removed
		return true
	case ev.Name == filepath.Dir(w.path): // the directory itself went away
		w.watched = false
		return true
	}
	return false
}

// onTimer handles the timer. wake means that the streams must look for new rows.
func (w *waker) onTimer(now time.Time) (wake bool) {
	w.due = false
	if w.mode == notified {
		if now.Sub(w.last) > 3*minWakeInterval {
			w.streak = 0
		}
		w.last = now
		if w.streak++; w.streak >= switchAfter {
			w.switchTo(polling)
		}
		return true
	}
	is := w.readLog()
	wake, w.lastLog, w.streak = is != w.lastLog, is, w.streak+1
	switch {
	case wake:
		w.streak = 0
	case w.streak >= switchAfter && w.inotify != nil:
		w.switchTo(notified)
		return true // there may have been a write before inotify began to watch
	}
	w.schedule()
	return wake
}

func (w *waker) readLog() logState {
	var st unix.Stat_t
	if unix.Stat(w.path+"-wal", &st) != nil {
		return logState{} // no WAL, so nothing was written
	}
	return logState{inode: st.Ino, size: st.Size, mtime: st.Mtim}
}
