package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/health/storage"
)

// diskRetry is the time between two tries to write the state. If the mount alone is read-only from the
// beginning, maybe on purpose, the agent looks that often before it ends to see it anew.
const diskRetry, oldMountTries = 10 * time.Second, 6

// awaitDisk returns when the agent can write its state. A card that went read-only, or is full, may be
// repaired. An agent that ended because of it would be started again twice a second.
//
// It ends when the disk is writable and it cannot see that: relevo.service has mounts of its own, copied when
// it started, and the copy of a read-only mount stays read-only.
func (a *agent) awaitDisk(ctx context.Context) error {
	dir := a.cluster.Config.DataDir
	refused := false // the file system itself was read-only
	for tries := 0; ; tries++ {
		err := os.MkdirAll(dir, 0o700)
		if err == nil {
			err = storage.TryWrite(dir)
		}
		if err == nil {
			return nil
		}
		err = unwritable(dir, err)
		if !slices.ContainsFunc([]error{unix.EROFS, unix.EIO, unix.ENOSPC, unix.EDQUOT}, func(bad error) bool { return errors.Is(err, bad) }) {
			return err
		}
		if errors.Is(err, unix.EROFS) {
			if on := storage.Under(dir); !on.ReadOnlyHere() {
				refused = true
			} else if refused || tries >= oldMountTries {
				return fmt.Errorf("the file system at %s is writable now, but this process still has it mounted read-only: the agent ends, and systemd starts it again with a fresh view; if this message comes again, type `%s`", on.Point, detect.Remount(dir))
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

// unwritable tells why the agent cannot write its state to dir, and where the remedy is.
func unwritable(dir string, why error) error {
	remount := ""
	if errors.Is(why, unix.EROFS) {
		remount = "; `" + detect.Remount(dir) + "` makes it writable if the disk is well"
	}
	return fmt.Errorf("write to %s, where the agent keeps its votes: %w%s; docs/install.md, Read-only and overlay file systems, has what must be writable", dir, why, remount)
}

// ErrInMemory refuses to found a cluster on a host that would forget it at the next boot.
var ErrInMemory = errors.New("this host cannot found a cluster")

// remembered removes from a configuration what a host cannot be that forgets at a boot what it wrote, as
// with the overlay file system of raspi-config.
func (a *agent) remembered(cfg *config.Config) (out *config.Config, forgets bool, f api.Finding) {
	d := host.DutyOf(cfg)
	can, forgets, f := d.Remembered(cmp.Or(a.opts.HealthRoot, "/"))
	if can == d {
		return cfg, forgets, f
	}
	next := *cfg
	next.Voter = can.Voter
	if !can.Candidate {
		next.Candidate = nil
	}
	return &next, forgets, f
}

// noteMemory applies that to the configuration of this agent, and refuses to found a cluster in memory.
func (a *agent) noteMemory() error {
	cfg, forgets, f := a.remembered(a.cluster.Config)
	a.cluster.Config, a.cluster.Forgets = cfg, forgets
	if f.Result != api.FindingWrong {
		return nil
	}
	if _, err := os.Stat(filepath.Join(cfg.DataDir, "bootstrap")); err == nil && forgets {
		return fmt.Errorf("%w: %s; %s", ErrInMemory, f.What, f.Do)
	}
	a.cluster.InMemory = &f
	a.cluster.Log.Warn(f.What, "do", f.Do)
	return nil
}
