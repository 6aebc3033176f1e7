package replica

import (
	"path/filepath"
	"strings"
	"time"

	"github.com/fsnotify/fsnotify"
	"golang.org/x/sys/unix"
)

// minWakeInterval is the shortest time between two wake-ups of the streams.
const minWakeInterval = 10 * time.Millisecond

// recheckAfter lists the delays after which a woken stream reads the datastore again. SQLite first writes the WAL,
// which causes an inotify event. Only then does it update its index in shared memory, which makes the commit visible to
// readers but causes no event.
var recheckAfter = []time.Duration{minWakeInterval, 20 * time.Millisecond, 50 * time.Millisecond}

// switchAfter is the number of wake-ups in quick succession after which a waker switches from inotify to polling, and
// the number of polls without a change after which it switches back.
const switchAfter = 8

// waker finds out when the datastore may have changed. It has no goroutine: its owner receives
// from events, errors and timer.C, and calls onEvent and onTimer.
type waker struct {
	path      string            // of kine's database; "" = the Reader announces changes, and nothing is watched
	inotify   *fsnotify.Watcher // nil = not available
	mode      wakerMode
	watched   bool        // inotify watches the datastore's directory
	timer     *time.Timer // runs while due
	scheduled bool        // a wake-up or a poll is scheduled
	lastWake  time.Time   // time of the last wake-up
	streak    int         // counts wake-ups in quick succession, or polls without a change
	lastWAL   walState    // the state of the WAL at the last poll
}

type wakerMode int

const (
	idle     wakerMode = iota // no standby follows, so nothing is watched
	notified                  // inotify tells of writes
	// polling is for a busy master. The kernel creates an event for each written page, so inotify makes kine's writes a
	// tenth more expensive (BenchmarkTailing). Polling the WAL's size and modification time every minWakeInterval costs
	// kine nothing.
	polling
)

// walState describes the WAL's file. It changes whenever the WAL is written, except that a file's modification time may
// stand still for 10 ms. The streams make up for that with recheckAfter.
type walState struct {
	inode uint64
	size  int64
	mtime unix.Timespec
}

// newWaker returns an idle waker for the database at path. If poll is set, the waker does not use inotify. An error
// means that inotify is not available; the returned waker is still usable, and polls.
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

// setFollowed tells the waker whether any standby follows; it watches the datastore only then. A repeated call retries
// to watch a directory that did not exist before.
func (w *waker) setFollowed(followed bool) {
	switch {
	case w.path == "":
	case !followed:
		w.switchTo(idle)
	case w.mode == idle:
		w.switchTo(notified)
	case w.mode == notified:
		w.watchDir()
	}
}

// switchTo changes the mode, and starts or stops the inotify watch and the polling to match. Without inotify, it polls
// instead of being notified.
func (w *waker) switchTo(mode wakerMode) {
	if mode == notified && w.inotify == nil {
		mode = polling
	}
	w.mode = mode
	w.streak = 0
	w.timer.Stop()
	w.scheduled = false
	switch mode {
	case notified:
		w.watchDir()
		return
	case polling:
		w.lastWAL = w.statWAL()
		w.schedule()
	}
	if w.watched {
		_ = w.inotify.Remove(filepath.Dir(w.path)) // fails if the directory went away
		w.watched = false
	}
}

// watchDir makes inotify watch the datastore's directory, unless it already does. A failure leaves watched false.
func (w *waker) watchDir() {
	if !w.watched {
		w.watched = w.inotify.Add(filepath.Dir(w.path)) == nil
	}
}

// schedule makes the timer fire after minWakeInterval.
func (w *waker) schedule() {
	w.timer.Reset(minWakeInterval)
	w.scheduled = true
}

// events returns the channel of inotify's events. While a wake-up is scheduled it returns nil, so that the events stay
// unread and the kernel merges equal ones.
func (w *waker) events() <-chan fsnotify.Event {
	if w.inotify == nil || w.scheduled {
		return nil
	}
	return w.inotify.Events
}

// errors returns the channel on which inotify reports lost events. The owner may discard the errors if it checks the
// datastore periodically anyway.
func (w *waker) errors() <-chan error {
	if w.inotify == nil {
		return nil
	}
	return w.inotify.Errors
}

// onEvent handles an inotify event. A write to the WAL schedules a wake-up. The result reports whether the datastore's
// file or directory may have been replaced.
func (w *waker) onEvent(ev fsnotify.Event) (maybeReplaced bool) {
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

// onTimer handles the expiry of the timer, and reports whether the streams must look for new rows. With inotify they
// always must, because an event has started the timer. When polling, they must only if the WAL has changed.
//
// onTimer also switches to polling after switchAfter wake-ups in quick succession, because inotify slows a busy kine
// down. It switches back after as many polls without a change.
func (w *waker) onTimer(now time.Time) (wake bool) {
	w.scheduled = false
	if w.mode == notified {
		if now.Sub(w.lastWake) > 3*minWakeInterval {
			w.streak = 0
		}
		w.lastWake = now
		if w.streak++; w.streak >= switchAfter {
			w.switchTo(polling)
		}
		return true
	}
	wal := w.statWAL()
	wake = wal != w.lastWAL
	w.lastWAL = wal
	w.streak++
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

// statWAL returns the inode, size and modification time of the WAL, which change when kine writes.
func (w *waker) statWAL() walState {
	var st unix.Stat_t
	if unix.Stat(w.path+"-wal", &st) != nil {
		return walState{} // no WAL, so nothing was written
	}
	return walState{inode: st.Ino, size: st.Size, mtime: st.Mtim}
}
