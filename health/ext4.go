package health

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// ext4Files locates the counters of a mounted ext4 file system.
type ext4Files struct{ device, errorsPath, lastErrorPath, writtenPath string }

var errNoExt4 = errors.New("no ext4 file system is mounted")

// findExt4 adds the mounted ext4 file systems to the inventory.
func (m *Monitor) findExt4() {
	const class = "/sys/fs/ext4/"
	isMounted := m.mountedHere()
	for _, name := range m.files.list(class) {
		if !isMounted(name) {
			continue // it belongs to another container on this machine
		}
		// The entry for the features of this kernel has no errors_count.
		if dir := class + name + "/"; len(m.inventory.ext4) < maxDrives && m.files.exists(dir+"errors_count") {
			m.inventory.ext4 = append(m.inventory.ext4, ext4Files{
				device:        printable(name, 32),
				errorsPath:    dir + "errors_count",
				lastErrorPath: dir + "last_error_time",
				writtenPath:   dir + "lifetime_write_kbytes",
			})
		}
	}
}

// mountedHere returns a function that reports whether a device is mounted for this process.
// /sys shows the devices of the whole machine, also to a container. If a source does not name
// its device (/dev/root, a device mapper), all devices count.
func (m *Monitor) mountedHere() func(device string) bool {
	mountinfo, err := m.files.read("/proc/self/mountinfo")
	hasAlias := bytes.Contains(mountinfo, []byte(" /dev/root ")) ||
		bytes.Contains(mountinfo, []byte(" /dev/mapper/")) ||
		bytes.Contains(mountinfo, []byte(" /dev/disk/"))
	if err != nil || hasAlias {
		return func(string) bool { return true }
	}
	mountinfo = bytes.Clone(mountinfo) // the next read reuses the buffer
	return func(device string) bool { return bytes.Contains(mountinfo, []byte(" /dev/"+device+" ")) }
}

// maxUnixTime is later than every real date, in seconds since 1970.
const maxUnixTime = 1e11

// collectExt4 reports the errors and the lifetime writes that each ext4 file system has counted.
func (m *Monitor) collectExt4(ctx context.Context, r *Report) error {
	if len(m.inventory.ext4) == 0 {
		return errNoExt4
	}
	r.Ext4 = make([]Ext4, 0, len(m.inventory.ext4))
	for _, files := range m.inventory.ext4 {
		fs := Ext4{Device: files.device}
		errorCount, err := m.files.readNumber(files.errorsPath)
		if err != nil {
			m.markStale()
		} else if errorCount >= 0 {
			fs.Errors = Of(errorCount)
		}
		if errorCount > 0 && err == nil {
			// Seconds since 1970; 0 = never.
			if at, ok := m.files.readValue(files.lastErrorPath).Get(); ok && at > 0 && at < maxUnixTime {
				fs.LastError = time.Unix(int64(at), 0).UTC()
			}
		}
		if kib, ok := m.files.readValue(files.writtenPath).Get(); ok && kib >= 0 {
			fs.Written = Of(kib * 1024)
		}
		r.Ext4 = append(r.Ext4, fs)
	}
	m.detectRefusedWrites(ctx, r)
	return nil
}

// writeRetryInterval is the time after which a refused test write is repeated: a person may have repaired the card.
const writeRetryInterval = time.Minute

// writeTryTimeout limits a round's wait for a test write. If the disk hangs, later rounds pick up the result.
const writeTryTimeout = 2 * time.Second

// writeTry is the newest test write to one file system.
type writeTry struct {
	errors  float64 // the file system's error count when the write began
	at      time.Duration
	result  chan error // nil = the write has ended
	refused bool       // while the write is in flight: whether the previous one was
}

// isOutdated reports whether another test write is due: this one has ended, and either the error count has changed or
// it was refused long enough ago.
func (t *writeTry) isOutdated(errorCount float64, now time.Duration) bool {
	retryDue := t.refused && now-t.at >= writeRetryInterval
	return t.result == nil && (t.errors != errorCount || retryDue)
}

// wait records the result of a write that is in flight, if it arrives within writeTryTimeout.
func (t *writeTry) wait(ctx context.Context) {
	if t.result == nil {
		return
	}
	select {
	case err := <-t.result:
		t.result = nil
		t.refused = errors.Is(err, unix.EROFS) || errors.Is(err, unix.EIO)
	case <-time.After(writeTryTimeout):
	case <-ctx.Done():
	}
}

// detectRefusedWrites marks the disks in r as read-only that refuse a test write after an ext4 error.
//
// An ext4 file system that has stopped writing after an error looks writable to the rest of the kernel, and before
// Linux 6.15 also in its list of options. But it has counted the error. So after each new error one block is written
// into a directory that this host depends on. A file system without errors is never written to.
func (m *Monitor) detectRefusedWrites(ctx context.Context, r *Report) {
	for _, fs := range r.Ext4 {
		errorCount, _ := fs.Errors.Get()
		// r.Disks has the order of the inventory's mounts.
		i := slices.IndexFunc(m.inventory.mounts, func(mnt mount) bool { return mnt.device == fs.Device && mnt.stateDir != "" })
		if errorCount == 0 || i < 0 || i >= len(r.Disks) || r.Disks[i].ReadOnly != No {
			continue
		}
		now := m.cfg.Clock()
		try := m.writeTries[fs.Device]
		if try == nil || try.isOutdated(errorCount, now) {
			result := make(chan error, 1)
			try = &writeTry{errors: errorCount, at: now, result: result, refused: try != nil && try.refused}
			m.writeTries[fs.Device] = try
			dir := m.inventory.mounts[i].stateDir
			go func() { result <- m.system.tryWrite(dir) }()
		}
		try.wait(ctx)
		if try.refused {
			r.Disks[i].ReadOnly = Yes
		}
	}
}
