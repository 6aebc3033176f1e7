package steps

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/coreos/go-systemd/v22/unit"

	backupdir "relevo.dev/relevo/agent/addons/backup/folder"
	"relevo.dev/relevo/health/storage"
)

// systemd orders nothing around a mount with nofail: it may come late in a boot, and goes first in a shutdown. A drop-in
// would make the agent wait at boot for a disk that is missing. So the units that give the order are started when needed.

// keptDisksDir has a file for each unit that keepDisk has started.
func (h Host) keptDisksDir() string { return filepath.Join(h.Run, "kept-disks") }

// keepDisk has the disk with the workload's data stay mounted until the agent has stopped, and so has made the last copy.
func (t *task) keepDisk(ctx context.Context) error {
	if !hasData(t.dir) {
		return nil
	}
	point := storage.Under(t.dataDir()).Point
	name := "relevo-disk@" + unit.UnitNamePathEscape(point) + ".target"
	started := filepath.Join(t.host.keptDisksDir(), name)
	if point == "" || point == "/" || exists(started) {
		return nil
	}
	if err := t.host.StartUnit(ctx, name); err != nil {
		return fmt.Errorf("a shutdown may unmount %s before the last copy: %w", point, err)
	}
	if err := os.MkdirAll(t.host.keptDisksDir(), 0o700); err != nil {
		return err
	}
	return os.WriteFile(started, nil, 0o600)
}

// awaitDisk has [Host.RestoreMounts] repeated once the disk of a directory is mounted, if it is not yet.
func (h Host) awaitDisk(ctx context.Context, dir string) error {
	point := backupdir.Unmounted(dir)
	if point == "" {
		return nil
	}
	return h.StartUnit(ctx, "relevo-volumes@"+unit.UnitNamePathEscape(point)+".service")
}
