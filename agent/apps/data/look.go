package data

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/shirou/gopsutil/v3/mem"
	"golang.org/x/sys/unix"

	"relevo.dev/relevo/health/storage"
)

func (t *task) look(ctx context.Context) (_ any, err error) {
	f := Facts{Now: time.Now(), HasData: exists(t.data())}
	if f.NodeName, err = t.Node(); err != nil {
		return nil, err
	}
	if m, err := mem.VirtualMemoryWithContext(ctx); err == nil {
		f.Memory = int64(m.Available)
	}
	disk, err := t.disk()
	if err == nil {
		f.Room, err = room(disk)
	}
	if kind, _ := storage.InMemory("/", disk); err == nil && t.Disk != "" && kind != "" {
		err = fmt.Errorf("%s lies in memory (%s), and would be gone after a boot", t.Disk, kind)
	}
	if _, absent := exec.LookPath("rsync"); err == nil && absent != nil {
		err = errors.New("it lacks rsync: type `sudo apt install rsync` there")
	}
	if err != nil {
		f.Unfit = err.Error()
		return f, nil
	}
	f.Copies = map[int]Copy{}
	for _, g := range t.generations() {
		f.Newest, f.Copies[g.number] = &g.Copy, g.Copy
	}
	if t.Deep && f.HasData {
		s, err := measure(ctx, t.data())
		if err != nil {
			return nil, err
		}
		f.Sum, f.Size = s.sum, s.size
	}
	return f, nil
}

// room returns how much may be written to the disk of a folder. A tenth stays free, or 2 GB of a large one: on a full
// card the kubelet evicts pods, and a standby loses its copy of the cluster.
func room(dir string) (int64, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return 0, &fs.PathError{Op: "measure", Path: dir, Err: err}
	}
	if kind := uint32(s.Type); kind == unix.MSDOS_SUPER_MAGIC || kind == unix.EXFAT_SUPER_MAGIC {
		return 0, fmt.Errorf("%s is on FAT, which keeps neither owners nor hard links: format that disk with ext4", dir)
	}
	block := int64(s.Bsize)
	return int64(s.Bavail)*block - min(int64(s.Blocks)*block/10, 2<<30), nil
}

// survey is what a walk through a folder finds.
type survey struct {
	sum         string
	size, files int64
}

// measure reads no file. The time of the last change of its inode, which no program can set, tells whether one has changed.
func measure(ctx context.Context, dir string) (s survey, err error) {
	sum := sha256.New()
	err = walk(ctx, dir, func(path string, st *unix.Stat_t) error {
		switch st.Mode & unix.S_IFMT {
		case unix.S_IFREG, unix.S_IFLNK:
			s.files++
			s.size += st.Blocks * 512
			fmt.Fprintln(sum, path, st.Ino, st.Size, st.Mtim, st.Ctim)
		case unix.S_IFDIR: // its times change with each file that comes and goes
			s.size += st.Blocks * 512
			fmt.Fprintln(sum, path, st.Mode, st.Uid, st.Gid)
		}
		return nil
	})
	s.sum = hex.EncodeToString(sum.Sum(nil)[:12])
	return s, err
}

// walk calls f for all below a folder. It follows no link, and passes over what vanishes meanwhile.
func walk(ctx context.Context, dir string, f func(path string, st *unix.Stat_t) error) error {
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err == nil {
			err = unix.Lstat(path, &st)
		}
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case (errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR)) && path != dir:
			return nil
		case err != nil:
			return fmt.Errorf("read %s: %w", path, err)
		}
		return f(path, &st)
	})
}
