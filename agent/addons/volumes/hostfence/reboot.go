package hostfence

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/volumelease"
	"relevo.dev/relevo/agent/util/program"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/health/storage"
	"relevo.dev/relevo/systemd"
)

// How long a reboot waits. Together they stay within the limit of the step, which the problem host-fenced names.
const (
	workPatience = 15 * time.Minute // for dpkg, and for programs that block a shutdown
	stepPatience = 2 * time.Minute  // for a step of relevo, which may wait for the network, and bears being cut off
	podGrace     = 30 * time.Second // Kubernetes' default
	serviceGrace = 90 * time.Second // systemd's default
	signalGrace  = 5 * time.Second  // for a process to take SIGTERM; a frozen one, or one that waits for a mount, never does
	syncLimit    = time.Minute      // for each of two passes
	pollPause    = time.Second / 4
)

// dpkgLocks are in the order in which apt and dpkg take them.
var dpkgLocks = []string{"/var/lib/dpkg/lock-frontend", "/var/lib/dpkg/lock"}

// rebootIfRevoked does for local data what a shutdown does. But it stops no unit, whose commands might open the fence,
// and unmounts nothing, which would wait for the storage that the fence keeps away.
func rebootIfRevoked(ctx context.Context, _ json.RawMessage, r *step.Report) (any, error) {
	if !volumelease.HasMoved(statePath, step.ReadText(bootPath)) {
		return nil, errors.New("the lease of this host is not revoked")
	}
	locks := fileLocks{paths: dpkgLocks}
	defer locks.release()
	for begin := time.Now(); ; {
		blockers := listBlockers(ctx)
		work := whyRebootWaits(time.Since(begin), blockers, step.Running(step.Dir), locks.take)
		if work == "" {
			break
		}
		r.Note("the reboot waits for " + work)
		if !wait.For(ctx, time.Second) {
			return nil, ctx.Err()
		}
	}
	r.Note("ending all programs for the reboot")
	ctx = context.WithoutCancel(ctx) // From here on the host is of no use without the reboot.
	endPrograms(ctx, signalAll(unix.SIGTERM))
	// systemd would restart what is killed. The second round gets what has begun during the first.
	signalAll(unix.SIGSTOP)
	signalAll(unix.SIGSTOP)
	syncAll(ctx, localSyncs(ctx), syncLimit)
	err := unix.Reboot(unix.LINUX_REBOOT_CMD_RESTART)
	signalAll(unix.SIGCONT)
	return nil, fmt.Errorf("reboot: %w", err)
}

func listBlockers(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	blockers, _ := systemd.Blockers(ctx) // Without logind there are none.
	return blockers
}

// whyRebootWaits returns "" when the reboot may begin. It takes the locks of dpkg last, since the others may need them.
func whyRebootWaits(elapsed time.Duration, blockers []string, stepRuns bool, lockDpkg func() bool) string {
	switch {
	case elapsed >= workPatience:
		return ""
	case len(blockers) > 0:
		return fmt.Sprintf("a shutdown inhibitor (%.300s)", strings.Join(blockers, "; "))
	case stepRuns && elapsed < stepPatience:
		return "a step of relevo"
	case !lockDpkg():
		return "apt or dpkg"
	}
	return ""
}

// fileLocks are write locks of fcntl. They are kept, so that dpkg does not begin again.
type fileLocks struct {
	paths []string
	held  []*os.File
}

// take gets all of the locks, or none if another program has one.
func (l *fileLocks) take() bool {
	for _, path := range l.paths {
		file, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil { // There is no dpkg, or its disk is read-only.
			continue
		}
		l.held = append(l.held, file)
		if errors.Is(unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}), unix.EAGAIN) {
			l.release()
			return false
		}
	}
	return true
}

func (l *fileLocks) release() {
	for _, file := range l.held {
		file.Close()
	}
	l.held = nil
}

// signalAll returns the processes that got the signal.
func signalAll(signal unix.Signal) []process {
	all := slices.DeleteFunc(listProcesses(), func(p process) bool { return p.pid == os.Getpid() || isSpared(p) })
	for _, p := range all {
		_ = unix.Kill(p.pid, signal) // It may have ended.
	}
	return all
}

// isSpared reports whether a process is needed until the end.
func isSpared(p process) bool {
	return p.parent == 0 || // init
		strings.Contains(p.cgroups, "/relevo.service\n") || // It restores the rules of the fence.
		strings.HasPrefix(p.name, "containerd-shim") || // A container's output goes through it.
		slices.Contains(p.files, "/dev/fuse") // Others may save their data through it.
}

// endPrograms waits until the processes that got SIGTERM have ended, or are not worth waiting for.
func endPrograms(ctx context.Context, left []process) {
	for begin := time.Now(); len(left) > 0 && wait.For(ctx, pollPause); {
		left = slices.DeleteFunc(left, func(p process) bool {
			now, runs := readProcess(p.pid)
			p.termPending = now.termPending
			return !runs || !mayBeSaving(p, time.Since(begin))
		})
	}
}

// mayBeSaving reports whether a process that got SIGTERM some time ago may still be acting on it.
func mayBeSaving(p process, elapsed time.Duration) bool {
	switch {
	case !p.handlesTerm:
		return false
	case p.termPending:
		return elapsed < signalGrace
	case p.inPod():
		return elapsed < podGrace
	}
	return elapsed < serviceGrace
}

// localMounts returns one mount of each file system whose data is on this host.
func localMounts(table storage.Table, isRemote func(device string) bool) (mounts storage.Table) {
	seen := map[string]bool{}
	for _, m := range table {
		device := storage.DeviceOf(m)
		isOnDisk := strings.HasPrefix(m.Source, "/dev/") || m.FSType == "zfs" || m.FSType == "ubifs"
		if !seen[device] && isOnDisk && !isRemote(device) {
			seen[device] = true
			mounts = append(mounts, m)
		}
	}
	return mounts
}

// localSyncs returns the calls that write local data to its disks. What they fail to write is lost as in a power cut.
func localSyncs(ctx context.Context) (syncs []func()) {
	with := func(path string, call func(fd int) error) {
		if file, err := os.Open(path); err == nil {
			_ = call(int(file.Fd()))
			file.Close()
		}
	}
	table, _ := storage.ReadTable(storage.OwnTable) // The host has to reboot even without it.
	for _, m := range localMounts(table, isNetworkDisk) {
		syncs = append(syncs, func() {
			with(m.Mountpoint, unix.Syncfs)
			if m.FSType == "fuseblk" { // Its daemon has only written to the cache of the device.
				with(m.Source, unix.Fsync)
			}
		})
	}
	if step.Exists("/sys/module/zfs") { // This also covers volumes, and datasets with sync=disabled.
		syncs = append(syncs, func() { _, _ = program.Run(ctx, "zpool", "sync") })
	}
	return syncs
}

// syncAll makes two passes, since a file system may lie in a file of another. It abandons a call that does not return
// within limit: a disk may be on the network below LUKS or LVM.
func syncAll(ctx context.Context, syncs []func(), limit time.Duration) {
	for range 2 {
		var wg sync.WaitGroup
		returned := make(chan func(), len(syncs))
		for _, call := range syncs {
			wg.Go(func() {
				call()
				returned <- call
			})
		}
		done := make(chan struct{})
		go func() {
			wg.Wait()
			close(done)
		}()
		wait.ForOr(ctx, limit, done)
		syncs = nil
		for len(returned) > 0 {
			syncs = append(syncs, <-returned)
		}
	}
}
