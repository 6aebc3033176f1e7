package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/health/storage"
)

const (
	// diskRetry is the time between two attempts to write to the data directory.
	diskRetry = 10 * time.Second
	// staleMountTries is how often the agent retries before it exits to get fresh mounts, if only its own mount was
	// read-only from the start. That may be on purpose.
	staleMountTries = 6
)

// awaitDisk blocks until the agent can write to its data directory. An SD card that is full or went read-only may be
// repaired, and an agent that exited because of it would be restarted twice a second.
//
// awaitDisk fails if the file system is writable but this process's mount of it is not: relevo.service has its own
// mounts, copied when it started, and the copy of a read-only mount stays read-only.
func (a *agent) awaitDisk(ctx context.Context) error {
	dir := a.cluster.Config.DataDir
	fileSystemWasReadOnly := false
	for tries := 0; ; tries++ {
		err := os.MkdirAll(dir, 0o700)
		if err == nil {
			err = storage.TryWrite(dir)
		}
		if err == nil {
			return nil
		}
		err = explainUnwritable(dir, err)
		if !isRepairableDiskError(err) {
			return err
		}
		if errors.Is(err, unix.EROFS) {
			if mount := storage.Under(dir); !mount.ReadOnlyHere() {
				fileSystemWasReadOnly = true
			} else if fileSystemWasReadOnly || tries >= staleMountTries {
				return fmt.Errorf("the file system at %s is writable now, but this process still has it mounted read-only: "+
					"the agent ends, and systemd starts it again with a fresh view; if this message comes again, type `%s`",
					mount.Point, detect.Remount(dir))
			}
		}
		if tries == 0 {
			a.cluster.Log.Error("the agent waits for its disk, and takes no part in the cluster until then", "err", err)
			a.notify.Status("waits for its disk: " + err.Error())
		}
		if !wait.For(ctx, diskRetry) {
			return ctx.Err()
		}
	}
}

// isRepairableDiskError reports whether err comes from a disk that is read-only, failing or full.
func isRepairableDiskError(err error) bool {
	return errors.Is(err, unix.EROFS) || errors.Is(err, unix.EIO) || errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT)
}

// explainUnwritable wraps the error of a write to the data directory dir with advice for the operator.
func explainUnwritable(dir string, why error) error {
	remount := ""
	if errors.Is(why, unix.EROFS) {
		remount = "; `" + detect.Remount(dir) + "` makes it writable if the disk is well"
	}
	return fmt.Errorf("write to %s, where the agent keeps its votes: %w%s; "+
		"docs/install.md, Read-only and overlay file systems, has what must be writable", dir, why, remount)
}

// ErrInMemory refuses to found a cluster on a host that would forget it at the next boot.
var ErrInMemory = errors.New("this host cannot found a cluster")

// restrictToStorage returns cfg without the roles (voter, candidate) whose state this host would lose at a boot, as
// it does with the overlay file system of raspi-config. forgets reports whether the agent's own state is lost then,
// and finding describes the storage for the operator.
func (a *agent) restrictToStorage(cfg *config.Config) (restricted *config.Config, forgets bool, finding api.Finding) {
	configured := host.DutyOf(cfg)
	possible, forgets, finding := configured.LimitToPersistent(cmp.Or(a.opts.HealthRoot, "/"))
	if possible == configured {
		return cfg, forgets, finding
	}
	next := *cfg
	next.Voter = possible.Voter
	if !possible.Candidate {
		next.Candidate = nil
	}
	return &next, forgets, finding
}

// applyStorageLimits drops the roles whose state this host would lose at a boot from the agent's configuration, and
// warns about it. It returns [ErrInMemory] if the host is to found a cluster that it would forget.
func (a *agent) applyStorageLimits() error {
	cfg, forgets, finding := a.restrictToStorage(a.cluster.Config)
	a.cluster.Config = cfg
	a.cluster.VolatileState = forgets
	if finding.Result != api.FindingWrong {
		return nil
	}
	if isFounder(cfg) && forgets {
		return fmt.Errorf("%w: %s; %s", ErrInMemory, finding.What, finding.Do)
	}
	a.cluster.InMemory = &finding
	a.cluster.Log.Warn(finding.What, "do", finding.Do)
	return nil
}
