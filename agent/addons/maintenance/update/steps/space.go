package steps

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
)

var errDiskFull = errors.New("not enough disk space")

const (
	megabyte = 1_000_000
	// unpackMargin is for dpkg's database, and for the old files that dpkg keeps until the new ones are in place.
	unpackMargin = 32 * megabyte

	spaceAdvice = "`sudo apt autoremove --purge` there removes old kernels, and `sudo apt clean` old downloads"
)

// checkSpace fails if the upgrade clearly does not fit. A disk that fills up under dpkg can leave a host unable to boot.
func (t *task) checkSpace(ctx context.Context) error {
	pending, err := t.simulate(ctx)
	if err != nil || len(pending.unpack) == 0 {
		return err
	}
	summary, err := t.queryUpgrade(ctx, "--print-uris")
	if err != nil {
		return err
	}
	if err := t.requireSpace("/usr", additionalSpace(summary)+unpackMargin); err != nil {
		return err
	}
	if err := t.requireSpace("/var/lib/dpkg", unpackMargin); err != nil {
		return err
	}
	if !containsAny(strings.Join(pending.unpack, " "), bootPackages) {
		return nil
	}
	// A new kernel is about as large as the last. On the firmware partition it replaces the old one.
	kernelSize := largestFile(t.Root+"/boot/vmlinuz-*") + largestFile(t.Root+"/boot/initrd.img-*")
	if err := t.requireSpace("/boot", int64(pending.newKernels)*kernelSize+megabyte); err != nil {
		return err
	}
	return t.requireSpace("/boot/firmware", megabyte)
}

func (t *task) requireSpace(dir string, need int64) error {
	if !step.Exists(t.Root + dir) {
		return nil
	}
	mount, free := t.Disk(dir)
	if free >= need {
		return nil
	}
	return fmt.Errorf("%w: %s has %d MB free, and the upgrade needs about %d MB; %s", errDiskFull, mount, free/megabyte, need/megabyte, spaceAdvice)
}

func largestFile(pattern string) (size int64) {
	paths, _ := filepath.Glob(pattern) // the pattern is well-formed
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil {
			size = max(size, info.Size())
		}
	}
	return size
}

// describeFreeSpace describes each file system that an upgrade writes to. The one that ran full may not be so any more, since
// the failed program has deleted its partial file.
func (t *task) describeFreeSpace() string {
	var parts []string
	seen := map[string]bool{}
	for _, dir := range []string{"/boot", "/boot/firmware", "/", "/usr", "/var", "/var/lib/apt/lists", "/var/cache/apt/archives", "/var/log", "/var/tmp", "/tmp"} {
		mount, free := t.Disk(dir)
		if seen[mount] {
			continue
		}
		seen[mount] = true
		if free < megabyte {
			parts = append(parts, mount+" is full")
		} else {
			parts = append(parts, fmt.Sprintf("%s has %d MB free", mount, free/megabyte))
		}
	}
	return strings.Join(parts, ", ")
}
