// Package blocktrace finds the changed blocks of files on ext4 without reading them.
//
// A tracefs instance of relevo's own records the completed writes to a disk. The kernel buffers them, so no process
// runs between two copies. A block of a file has changed if its sectors were written, or if it lies elsewhere than at
// the last copy. Any doubt makes the [Tracker] forget all files, which are then compared in full.
//
// All state is in memory, below [Host.Dir]:
//
//	disks/DEVICE/count        how many events were read so far
//	disks/DEVICE/NAME.writes  the writes that a volume has yet to take; without it, some were lost
//	NAME.files                where the files of a volume lay at its last copies
package blocktrace

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
)

// Tracefs is where systemd mounts the kernel's tracing.
const Tracefs = "/sys/kernel/tracing"

const (
	writesSuffix = ".writes"
	// maxSpans bounds a set of writes. Beyond it, neighbours are joined with what lies between them.
	maxSpans = 32 << 10
	// maxWritesFile is the size from which a volume's writes are reduced to maxSpans.
	maxWritesFile = 16 * maxSpans
)

var errLost = errors.New("the kernel's list of writes has overflowed or was disturbed")

// Host has the traces of a host, one for each file system. Several processes may use them at once.
type Host struct {
	Tracefs string
	Dir     string // on a file system that a boot empties
	ID      string // tells hosts apart that share a kernel
}

// diskDir returns the directory with the state of a device's trace.
func (h *Host) diskDir(device string) string { return filepath.Join(h.Dir, "disks", device) }

// instance returns the tracefs instance of a device. The package's postrm knows this name.
func (h *Host) instance(device string) instance {
	return instance(filepath.Join(h.Tracefs, "instances", "relevo-"+h.ID+"-"+device))
}

// filesPath returns the file with the baselines of a volume.
func (h *Host) filesPath(volume string) string { return filepath.Join(h.Dir, volume+".files") }

// subscribers returns the files with the writes of each volume on a device.
func (h *Host) subscribers(device string) []string {
	paths, _ := filepath.Glob(filepath.Join(h.diskDir(device), "*"+writesSuffix)) // The pattern is valid.
	return paths
}

// lock takes a file lock, which ends when the file is closed. flags are added to LOCK_EX.
func (h *Host) lock(name string, flags int) (*os.File, error) {
	if err := os.MkdirAll(h.Dir, 0o700); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(filepath.Join(h.Dir, name+".lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|flags); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// lockDisks waits for the lock of all traces. Its holder touches no disk.
func (h *Host) lockDisks() (*os.File, error) { return h.lock("", 0) }

// eachDevice calls do for each trace, under the lock, and then removes the trace if no volume uses it.
func (h *Host) eachDevice(do func(device string) error) error {
	entries, _ := os.ReadDir(h.diskDir("")) // Most hosts have none.
	if len(entries) == 0 {
		return nil
	}
	lock, err := h.lockDisks()
	if err != nil {
		return err
	}
	defer lock.Close()
	for _, e := range entries {
		err = errors.Join(err, do(e.Name()))
		if len(h.subscribers(e.Name())) == 0 {
			err = errors.Join(err, h.remove(e.Name()))
		}
	}
	return err
}

// Collect empties the kernel's buffers, so that they do not overflow before the next copy.
func (h *Host) Collect() error { return h.eachDevice(h.collect) }

// Forget ends the tracking of a volume. The last one on a disk takes the trace with it.
func (h *Host) Forget(volume string) error {
	return errors.Join(os.RemoveAll(h.filesPath(volume)), h.eachDevice(func(device string) error {
		return os.RemoveAll(filepath.Join(h.diskDir(device), volume+writesSuffix))
	}))
}

// remove deletes the trace of a device, if there is one.
func (h *Host) remove(device string) error {
	if err := os.Remove(string(h.instance(device))); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.RemoveAll(h.diskDir(device))
}

// collect hands the buffered writes of a device to its volumes. If any may be missing, it ends their subscriptions.
func (h *Host) collect(device string) error {
	if h.distribute(device) == nil {
		return nil
	}
	return h.unsubscribeAll(device)
}

// abandon ends a trace that has turned out not to work.
func (h *Host) abandon(device string) error {
	lock, err := h.lockDisks()
	if err != nil {
		return err
	}
	defer lock.Close()
	return h.unsubscribeAll(device)
}

// unsubscribeAll tells the volumes on a device that writes were lost.
func (h *Host) unsubscribeAll(device string) (err error) {
	for _, path := range h.subscribers(device) {
		err = errors.Join(err, os.Remove(path))
	}
	return err
}

// distribute appends the buffered writes of a device to the file of each volume.
func (h *Host) distribute(device string) error {
	countPath := filepath.Join(h.diskDir(device), "count")
	text, err := os.ReadFile(countPath)
	if err != nil {
		return err
	}
	var count uint32
	if _, err := fmt.Sscan(string(text), &count); err != nil {
		return err
	}
	writes, count, err := h.instance(device).drain(count)
	if err != nil {
		return err
	}
	for _, path := range h.subscribers(device) {
		if err := appendWrites(path, writes); err != nil {
			return err
		}
	}
	// This comes last: if the process dies before, the next one finds that events were read which nobody has counted.
	return os.WriteFile(countPath, fmt.Append(nil, count), 0o600)
}

// take returns the bytes of the whole disk that were written since a volume last asked. complete is false the first
// time, and after a loss. Either way the trace runs from now on.
func (h *Host) take(d disk, volume string) (writes mirror.Spans, complete bool, err error) {
	lock, err := h.lockDisks()
	if err != nil {
		return nil, false, err
	}
	defer lock.Close()
	if err := h.collect(d.name); err != nil {
		return nil, false, err
	}
	if len(h.subscribers(d.name)) == 0 {
		if err := h.start(d); err != nil {
			return nil, false, fmt.Errorf("the kernel does not trace writes: %w", err)
		}
	}
	path := filepath.Join(h.diskDir(d.name), volume+writesSuffix)
	writes, err = readWrites(path)
	complete = err == nil
	if !complete { // The volume may have been on another disk, whose writes say nothing about the next baselines.
		former, _ := filepath.Glob(filepath.Join(h.diskDir("*"), volume+writesSuffix)) // The pattern is valid.
		for _, other := range former {
			if err := os.Remove(other); err != nil {
				return nil, false, err
			}
		}
	}
	return writes, complete, os.WriteFile(path, nil, 0o600)
}

// start begins the trace of a disk anew.
func (h *Host) start(d disk) error {
	if _, err := os.Stat(filepath.Join(h.Tracefs, "instances")); err != nil {
		return fmt.Errorf("no tracefs is mounted at %s", h.Tracefs)
	}
	if err := h.remove(d.name); err != nil {
		return err
	}
	if err := os.MkdirAll(h.diskDir(d.name), 0o700); err != nil {
		return err
	}
	if err := h.instance(d.name).create(d); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(h.diskDir(d.name), "count"), []byte("0"), 0o600)
}

// appendWrites adds to the file with a volume's writes, and keeps that small.
func appendWrites(path string, writes mirror.Spans) error {
	if len(writes) == 0 {
		return nil
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.Write(appendSpans(nil, writes)); err != nil {
		return err
	}
	if info, err := f.Stat(); err != nil || info.Size() < maxWritesFile {
		return err
	}
	if writes, err = readWrites(path); err != nil {
		return err
	}
	return os.WriteFile(path, appendSpans(nil, writes), 0o600)
}

// readWrites returns all that appendWrites has added to a file.
func readWrites(path string) (mirror.Spans, error) {
	content, err := os.ReadFile(path)
	in := decoder{rest: content, err: err}
	var all []mirror.Span
	for in.more() {
		all = append(all, in.spans()...)
	}
	return union(nil, all), in.err
}

// union returns a set of at most maxSpans that includes both arguments.
func union(set mirror.Spans, more []mirror.Span) mirror.Spans {
	set = set.With(more...)
	for gap := int64(4 << 10); len(set) > maxSpans; gap *= 2 {
		set = set.Bridge(gap)
	}
	return set
}
