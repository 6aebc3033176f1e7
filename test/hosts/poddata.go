package hosts

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// PodFreezer begins a script about the pod of a process, which is given as a pattern for pgrep. It sets $pod to the pod's
// cgroup, $freezer to its control file, and $frozen to the value that freezes it.
func PodFreezer(process string) string {
	return `groups=/proc/$(pgrep -of '` + process + `')/cgroup
if grep -q :freezer: $groups; then
	pod=$(findmnt -nf -t cgroup -O freezer -o TARGET)$(dirname $(sed -n 's/^[0-9]*:freezer://p' $groups))
	freezer=$pod/freezer.state frozen=FROZEN
else
	pod=/sys/fs/cgroup$(dirname $(sed -n 's/^0:://p' $groups))
	freezer=$pod/cgroup.freeze frozen=1
fi
`
}

// freezers returns the files that tell whether the host's present containers are frozen.
func (h *Host) freezers() []string {
	if HasCgroupV2() {
		return h.containerFiles("cgroup.events")
	}
	files, _ := filepath.Glob("/sys/fs/cgroup/freezer/rlv-pods-" + h.machineID + "/kubepods*/*/*pod*/*/freezer.state") // the pattern is valid
	return files
}

func anyFrozen(freezers []string) bool {
	return slices.ContainsFunc(freezers, func(file string) bool {
		state, err := os.ReadFile(file)
		return err == nil && string(state) != "THAWED\n" && !strings.Contains(string(state), "frozen 0")
	})
}

// HasFrozenPod reports whether a container of the host is frozen.
func (h *Host) HasFrozenPod() bool { return anyFrozen(h.freezers()) }

// WatchPauses looks every 5 ms whether one of the host's present containers is frozen, and returns the pauses when ctx
// has ended.
func (h *Host) WatchPauses(ctx context.Context) (pauses []time.Duration, err error) {
	freezers := h.freezers()
	if len(freezers) == 0 {
		return nil, fmt.Errorf("%s has no container to watch", h.Name)
	}
	var since time.Time
	for tick := time.Tick(5 * time.Millisecond); ctx.Err() == nil; <-tick {
		switch {
		case !anyFrozen(freezers):
			since = time.Time{}
		case since.IsZero():
			since, pauses = time.Now(), append(pauses, 0)
		default:
			pauses[len(pauses)-1] = time.Since(since)
		}
	}
	return pauses, nil
}

// eachFile opens the regular files below a directory of the running host.
func (h *Host) eachFile(dir string, use func(*os.File) error) error {
	root, err := h.Path(dir)
	if err != nil {
		return err
	}
	return filepath.WalkDir(root, func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			var f *os.File
			if f, err = os.Open(name); err == nil {
				defer f.Close()
				return use(f)
			}
		}
		if name != root && errors.Is(err, fs.ErrNotExist) { // a pod has removed it
			return nil
		}
		return err
	})
}

// DropCache takes the content of the files below a directory out of the page cache. Unwritten pages stay.
func (h *Host) DropCache(dir string) error {
	return h.eachFile(dir, func(f *os.File) error { return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) })
}
