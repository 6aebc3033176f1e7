package steps

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	backupdir "relevo.dev/relevo/agent/addons/backup/folder"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/health/storage"
)

// checkDiskWorks fails with [CodeDisk] if the disk with the workload's directory is gone, or takes no writes. The agent
// watches only the system's disk.
func (t *task) checkDiskWorks() error {
	_, err := os.Stat(t.dir)
	if target, _ := os.Readlink(t.dir); target != "" && errors.Is(err, fs.ErrNotExist) {
		return &step.Error{Code: CodeDisk, Text: unmountedError(target).Error()}
	}
	if err == nil {
		err = storage.CheckFileSystem(t.dir)
	}
	if storage.IsDiskError(err) {
		return &step.Error{Code: CodeDisk, Text: "the disk with its data has failed: " + err.Error()}
	}
	return nil
}

// unmountedError explains a link to a workload's directory that leads nowhere. Only the operator can tell a new disk
// from the wrong one, so the directory is never created again without them.
func unmountedError(dir string) error {
	disk := filepath.Dir(filepath.Dir(dir))
	if storage.Under(disk).Point == "/" || backupdir.Unmounted(disk) != "" {
		return fmt.Errorf("the directory %s is not there: is the disk mounted?", dir)
	}
	quoted := "'" + strings.ReplaceAll(dir, "'", `'\''`) + "'"
	return fmt.Errorf("the disk at %s lacks its directory: mount the right disk; or, if this one replaces it, type `sudo mkdir -p -m 700 %s` on that host", disk, quoted)
}

// onSoundDisk makes a step fail if the disk fails before or while it runs, so that what it has read never becomes the
// newest copy. Not all damage fails a read: ext4 skips a broken block of a directory, and only counts an error.
func onSoundDisk(do func(*task, context.Context) (any, error)) func(*task, context.Context) (any, error) {
	return func(t *task, ctx context.Context) (any, error) {
		if err := t.checkDiskWorks(); err != nil {
			return nil, err
		}
		errorsBefore := storage.CountedErrors(t.dir)
		result, err := do(t, ctx)
		if err := t.checkDiskWorks(); err != nil {
			return nil, err
		}
		if err == nil && storage.CountedErrors(t.dir) != errorsBefore {
			return nil, fmt.Errorf("the file system of %s has found damage while the data was read: `dmesg` names it; check that disk with fsck", t.dir)
		}
		return result, err
	}
}
