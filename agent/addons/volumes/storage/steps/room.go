package steps

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/health/storage"
)

// Space describes a file system, in bytes.
type Space struct {
	Free, Total int64
	Watched     bool // by the kubelet

	eviction int64 // with less free space the kubelet evicts pods
}

// room returns how many bytes may be written, which is negative if the disk is too full. It leaves the larger of two
// reserves free: one for the host, since a standby loses its replica on a full disk, and the kubelet's eviction
// threshold plus a margin for what is written between two checks.
func (s Space) room() int64 {
	hostReserve := min(s.Total/10, 2<<30)
	kubeletReserve := s.eviction + min(s.Total/50, 1<<30)
	return s.Free - max(hostReserve, kubeletReserve)
}

// diskSpace returns the free and total bytes of a directory's file system, and whether the kubelet watches it. It
// refuses FAT.
func diskSpace(dir string) (Space, error) {
	if slices.Contains([]string{"vfat", "msdos", "exfat"}, storage.Under(dir).Kind) {
		return Space{}, fmt.Errorf("%s is on FAT, which keeps neither owners nor hard links: format that disk with ext4", dir)
	}
	free, total, err := storage.Space(dir)
	watched := slices.ContainsFunc(kubeletDirs, func(d string) bool {
		return exists(d) && storage.Under(d).Where == storage.Under(dir).Where
	})
	return Space{Free: int64(free), Total: int64(total), Watched: watched}, err
}

// fits reports whether so many bytes may be written. If that cannot be measured, the write will tell.
func (t *task) fits(size int64) bool {
	space, err := t.host.space(t.dir)
	return err != nil || size <= space.room()
}

// reserveBreached reports whether the disk has less free space than is reserved for the host and the kubelet.
func (t *task) reserveBreached() bool { return !t.fits(0) }

// megabytesAbove returns the next whole number of MB above a size, so that a message never asks for too little room.
func megabytesAbove(bytes int64) int64 { return bytes>>20 + 1 }

// withinRoom runs write, and cancels it when the disk is down to its reserve. The error is then ENOSPC.
func (t *task) withinRoom(ctx context.Context, write func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for wait.For(ctx, time.Second/4) {
			if t.reserveBreached() {
				cancel(unix.ENOSPC)
			}
		}
	})
	err := write(ctx)
	cancel(nil) // Ends the watcher. An earlier cause is kept.
	wg.Wait()
	// Measure once more, since write may have used up the room after the watcher's last look.
	if errors.Is(context.Cause(ctx), unix.ENOSPC) || t.reserveBreached() {
		return unix.ENOSPC
	}
	return err
}

// kubeletDirs are on the disks whose free space the kubelet watches.
var kubeletDirs = []string{"/var/lib/kubelet", "/var/lib/containerd", k3sAgentDir}

const k3sAgentDir = "/var/lib/rancher/k3s/agent"

// evictionPath returns the file that caches the kubelet's eviction thresholds.
func (h Host) evictionPath() string { return filepath.Join(h.Run, "eviction.json") }

// saveEvictionThresholds caches args.Eviction, the free disk space below which the kubelet evicts pods, in a file. The
// master sends these values only with the step Look, but other steps need them to compute how much they may write.
func (t *task) saveEvictionThresholds() {
	if len(t.args.Eviction) > 0 && !slices.Equal(t.args.Eviction, t.host.evictionThresholds()) {
		_ = writeJSON(t.host.evictionPath(), t.args.Eviction) // On failure the defaults hold.
	}
}

// evictionThresholds returns the free disk space below which the kubelet evicts pods: the saved values, or else the
// highest default of k3s or Kubernetes.
func (h Host) evictionThresholds() (all []string) {
	switch {
	case readJSON(h.evictionPath(), &all) == nil:
		return all
	case exists(h.pathPrefix() + k3sAgentDir): // This host runs k3s.
		return []string{"5%"}
	}
	return []string{"15%"}
}

// space describes the file system of a directory, with the kubelet's threshold.
func (h Host) space(dir string) (Space, error) {
	space, err := h.Space(dir)
	if err != nil {
		return space, err
	}
	if !space.Watched { // The kubelet keeps nothing on this disk, so its thresholds do not apply.
		return space, nil
	}
	// A threshold is a size, such as 1Gi, or a share, such as 5%. The highest is reached first.
	for _, threshold := range h.evictionThresholds() {
		bytes := kube.Quantity(threshold)
		if number, isShare := strings.CutSuffix(threshold, "%"); isShare {
			percent, _ := strconv.ParseFloat(number, 64) // The kubelet has checked it.
			bytes = 0
			if percent < 100 { // 100% turns it off.
				bytes = int64(percent / 100 * float64(space.Total))
			}
		}
		space.eviction = max(space.eviction, bytes)
	}
	return space, nil
}

// chooseDisk picks the disk for a workload that has no directory on this host yet: the disk that contains the path
// args.SameDiskAs, provided that it is local, persistent and not the default disk. It stores the mount point in
// args.Disk and returns it, or returns "" if it picks none.
func (t *task) chooseDisk() string {
	// The disk is settled if the master names one, or the directory exists, even as a link to an unmounted disk.
	if t.args.SameDiskAs == "" || t.args.Disk != "" || exists(t.dir) || isSymlink(t.dir) {
		return ""
	}
	mount := storage.Under(t.host.pathPrefix() + t.args.SameDiskAs)
	if mount.Point == storage.Under(t.host.Root).Point ||
		mount.Point == "/" ||
		!slices.Contains(localKinds, mount.Kind) ||
		!ValidDisk(mount.Point) {
		return ""
	}
	if memoryKind, _ := storage.InMemory("/", mount.Point); memoryKind == "" { // It survives a reboot.
		t.args.Disk = mount.Point
	}
	return t.args.Disk
}
