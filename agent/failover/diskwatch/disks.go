package diskwatch

import (
	"context"
	"slices"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/health/storage"
)

// directory is a directory on a disk of this host.
type directory struct {
	path    string
	mount   storage.Mount
	monitor *health.Monitor
}

// Check returns an error if the directory's file system is read-only or shut down. It also consults the health monitor,
// which sees the errors that ext4 counts.
func (d directory) Check() error {
	readOnly := func(disk health.Disk) bool {
		return disk.ReadOnly == health.Yes && (disk.Path == d.path || disk.Path == d.mount.Point)
	}
	if slices.ContainsFunc(d.monitor.Latest().Disks, readOnly) {
		return unix.EROFS
	}
	return storage.CheckMount(d.path)
}

func (d directory) CompletedWrites() string { return storage.CompletedWrites(d.mount.Device()) }

// stateDisk is the disk with data_dir.
type stateDisk struct{ directory }

// Check checks the file system, and then reads a block from the device itself.
func (d stateDisk) Check() error {
	if err := d.directory.Check(); err != nil {
		return err
	}
	return storage.ReadBack(d.path)
}

func (d stateDisk) Write(context.Context) error { return storage.TryWrite(d.path) }

// datastoreDisk is the disk with the datastore. Its Check reads no block back, unlike that of stateDisk: the directory
// belongs to another program, so relevo leaves no test file in it.
type datastoreDisk struct {
	directory
	host *host.Host
}

// Write tries a write beside the datastore, and lets the health monitor time it.
func (d datastoreDisk) Write(ctx context.Context) error {
	done := d.monitor.Writing()
	err := d.host.Data.TryWrite(ctx)
	done(err)
	return err
}
