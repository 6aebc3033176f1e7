package blocktrace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	// minFileSize is the size from which a file is tracked. A volume without such a file gets no trace.
	minFileSize = 1 << 20
	maxFiles    = 4096
	// maxIdleFiles leaves room for a database beside a library of photos.
	maxIdleFiles = maxFiles / 4
	idleAfter    = 24 * time.Hour
)

var (
	errNoBaseline = errors.New("they were not tracked yet, as after a boot, a mount, a move or a repair")
	errBusy       = errors.New("an earlier copy was still running")
	errSilent     = errors.New("the kernel has not reported a test write")
)

// Tracker is the [mirror.Tracker] of one transfer of a volume. It never fails: it knows less.
type Tracker struct {
	host        *Host
	volume, dir string

	lock *os.File // nil = the saved baselines are not this tracker's
	// before stays valid beside the result, for a receiver that rolls the transfer back, or that it did not go to.
	before  baseline
	files   map[string]file // as the mirror has them now
	named   map[string]bool // in this pass
	extents int             // in files

	disk       disk
	stop       context.CancelFunc // of the collector; nil = the trace was not needed yet
	collecting sync.WaitGroup

	unusable error // why the trace cannot be used
	forgot   error // why files that the mirror has are unknown
	doubt    error // why a large file was compared in full
}

// Track returns the tracker of a volume whose data is in dir. The caller has to call End.
func (h *Host) Track(volume, dir string) *Tracker {
	return &Tracker{
		host:   h,
		volume: volume,
		dir:    dir,
		files:  map[string]file{},
		named:  map[string]bool{},
	}
}

// Begin loads the baseline with a token.
func (t *Tracker) Begin(token uint64) {
	var err error
	if t.lock, err = t.host.lock(t.volume, unix.LOCK_NB); err != nil {
		t.unusable = errBusy
		return
	}
	saved, _ := os.ReadFile(t.host.filesPath(t.volume)) // There may be none.
	// If this process dies, the writes that it has taken are lost. So no baseline may outlive it.
	if t.unusable = os.RemoveAll(t.host.filesPath(t.volume)); t.unusable != nil {
		return
	}
	t.forgot = errNoBaseline
	for _, t.before = range decodeBaselines(saved) {
		if t.before.token == token {
			t.files = maps.Clone(t.before.files)
			t.forgot = nil
			break
		}
	}
	t.countExtents()
}

// End saves the baselines. token is that of the transfer, or 0 if it has not reached its end. End reports whether the
// volume's writes are traced from now on, and why large files were compared in full, if any were.
func (t *Tracker) End(token uint64) (traced bool, doubt error) {
	if t.stop != nil {
		t.stop()
		t.collecting.Wait()
	}
	if t.lock == nil {
		return false, t.doubt
	}
	defer t.lock.Close()
	all := slices.DeleteFunc([]baseline{t.before, {token: token, files: t.files}}, func(b baseline) bool {
		return b.token == 0 || len(b.files) == 0
	})
	if len(all) == 0 {
		return false, cmp.Or(t.doubt, t.host.Forget(t.volume))
	}
	return true, cmp.Or(t.doubt, os.WriteFile(t.host.filesPath(t.volume), encodeBaselines(all), 0o600))
}

// open starts or joins the trace, and proves by a write that it works and that its addresses are understood.
func (t *Tracker) open() (err error) {
	if t.disk, err = diskOf(t.dir); err != nil {
		return err
	}
	if _, err := t.takeWrites(); err != nil {
		return err
	}
	probe, err := writeProbe(t.dir)
	if err != nil {
		return fmt.Errorf("a test write has failed: %w", err)
	}
	writes, err := t.takeWrites()
	if err != nil {
		return err
	}
	if at := t.disk.start + probe; len(writes.Within(at, at+sectorSize)) == 0 {
		// The other volumes have missed writes, too.
		return cmp.Or(t.host.abandon(t.disk.name), errSilent)
	}
	ctx, stop := context.WithCancel(context.Background())
	t.stop = stop
	t.collecting.Go(func() { // A long comparison must not cause the overflow that makes the next one necessary.
		for wait.For(ctx, 2*time.Second) {
			_ = t.host.Collect() // takeWrites meets the same failure.
		}
	})
	return nil
}

// takeWrites marks what was written since its last call as dirty.
func (t *Tracker) takeWrites() (mirror.Spans, error) {
	writes, complete, err := t.host.take(t.disk, t.volume)
	if err != nil || !complete {
		t.forget(errLost)
		return nil, err
	}
	if len(writes) == 0 {
		return nil, nil
	}
	for _, files := range []map[string]file{t.before.files, t.files} {
		for path, f := range files {
			f.dirty = union(f.dirty, f.extents.hitBy(writes, t.disk.start))
			files[path] = f
		}
	}
	return writes, nil
}

// forget drops all that is known of the mirror.
func (t *Tracker) forget(why error) {
	t.forgot = cmp.Or(t.forgot, why)
	t.before = baseline{}
	t.extents = 0
	clear(t.files)
}

// Changed returns the parts of a file that were written, or lie elsewhere than before.
func (t *Tracker) Changed(e *mirror.Entry, f *os.File) (mirror.Spans, bool) {
	_, tracked := t.files[e.Path]
	crowdedOut := !tracked && len(t.files) >= maxIdleFiles && time.Since(e.ModTime()) > idleAfter
	if e.Stat.Size < minFileSize || crowdedOut {
		return nil, false
	}
	extents, err := t.locate(e, f)
	was, known := t.files[e.Path]
	if err == nil && (t.extents+len(extents)-len(was.extents) > maxExtents || (!known && len(t.files) >= maxFiles)) {
		err = errFragmented
	}
	if err != nil {
		t.doubt = err
		return nil, false
	}
	t.files[e.Path] = file{size: e.Stat.Size, extents: extents}
	t.named[e.Path] = true
	t.extents += len(extents) - len(was.extents)
	if !known {
		t.doubt = cmp.Or(t.doubt, t.forgot)
		return nil, false
	}
	changed := slices.Concat(extents.notIn(was.extents), was.extents.notIn(extents))
	if end := min(was.size, e.Stat.Size); was.size != e.Stat.Size { // The last page has another length, even in a hole.
		changed = append(changed, mirror.Span{Start: end - 1, End: end})
	}
	return was.dirty.With(changed...), true
}

// Written reports whether the trace has shown a write to a file, at the latest before this transfer.
func (t *Tracker) Written(path string) bool {
	_, tracked := t.files[path]
	return tracked && t.usable() && len(t.files[path].dirty) > 0
}

// usable opens the trace when it is first needed, and forgets all files if it does not work.
func (t *Tracker) usable() bool {
	if t.unusable == nil && t.stop == nil {
		t.unusable = t.open()
	}
	if t.unusable != nil {
		t.forget(t.unusable)
	}
	return t.unusable == nil
}

// locate flushes a file, takes the writes up to then, and returns the file's extents.
func (t *Tracker) locate(e *mirror.Entry, f *os.File) (layout, error) {
	if !t.usable() {
		return nil, t.unusable
	}
	if e.Stat.Dev != t.disk.device {
		return nil, errNoPlace
	}
	extents, err := readExtents(f, e.Stat.Size)
	if err != nil {
		return nil, err
	}
	_, t.unusable = t.takeWrites()
	return extents, t.unusable
}

// Sent keeps data dirty that has no place on the disk yet. It could be cut off again without any write.
func (t *Tracker) Sent(path string, offset int64, data []byte) {
	f, tracked := t.files[path]
	if !tracked {
		return
	}
	read := mirror.Span{Start: offset, End: offset + int64(len(data))}
	for _, hole := range f.extents.uncovered(read, func(extent) bool { return true }) {
		if slices.Max(data[hole.Start-offset:hole.End-offset]) != 0 {
			f.dirty = f.dirty.With(hole)
		}
	}
	t.files[path] = f
}

// Skipped keeps what is known of a file.
func (t *Tracker) Skipped(path string) {
	if _, tracked := t.files[path]; tracked {
		t.named[path] = true
	}
}

// Moved follows a rename in the mirror.
func (t *Tracker) Moved(move mirror.Move) {
	moved := make(map[string]file, len(t.files))
	for path, f := range t.files {
		moved[move.Apply(path)] = f
	}
	t.files = moved
}

// EndPass forgets the files that the pass has neither skipped nor located.
func (t *Tracker) EndPass() {
	maps.DeleteFunc(t.files, func(path string, _ file) bool { return !t.named[path] })
	clear(t.named)
	t.countExtents()
}

// countExtents brings t.extents up to date.
func (t *Tracker) countExtents() {
	t.extents = 0
	for _, f := range t.files {
		t.extents += len(f.extents)
	}
}
