package steps

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
)

// This file is only for transfers in which a host or the master has a release before [Format]. Those copy with rsync,
// into a full generation whose unchanged files are hard links to the one before.

// rsyncdConfig is rsync's configuration. With the chroot no link that an application makes leads out of its data.
const rsyncdConfig = `log file = /dev/null
reverse lookup = no
[data]
path = %s
use chroot = yes
read only = yes
uid = 0
gid = 0
numeric ids = yes
munge symlinks = no
open noatime = true
`

// serveRsync runs an rsync daemon on one connection, which offers dir read-only.
func (t *task) serveRsync(ctx context.Context, conn net.Conn, dir string) error {
	defer conn.Close()
	config := filepath.Join(t.host.Run, t.args.Ticket+".rsyncd")
	defer os.Remove(config)
	if err := os.WriteFile(config, fmt.Appendf(nil, rsyncdConfig, dir), 0o600); err != nil {
		return err
	}
	f, err := conn.(*net.UnixConn).File()
	if err != nil {
		return err
	}
	defer f.Close()
	cmd := exec.CommandContext(ctx, "rsync", "--server", "--daemon", "--config="+config, ".")
	cmd.Stdin = f
	cmd.Stdout = f
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("rsync: %w", err)
	}
	return nil
}

// serveRsyncPaused serves the last rsync pass while the pods are paused, and fails if a file has changed meanwhile.
func (t *task) serveRsyncPaused(ctx context.Context, conn net.Conn, dir string, p *pause) (mirror.Summary, error) {
	if err := p.Pause(ctx); err != nil {
		return mirror.Summary{}, err
	}
	defer p.end()
	before, err := mirror.Measure(ctx, dir)
	if err != nil {
		return before, err
	}
	if err := t.serveRsync(ctx, conn, dir); err != nil {
		return before, err
	}
	after, err := mirror.Measure(ctx, dir)
	if err != nil {
		return before, err
	}
	var filesRead map[uint64]string // rsync does not tell which, so Resume checks only the time limit.
	if err := p.Resume(filesRead); err != nil {
		return before, err
	}
	if before.Version != after.Version { // This checksum of the metadata changes with any file.
		return before, fmt.Errorf("a file %w", mirror.ErrTorn)
	}
	return before, nil
}

// rsyncVanished is rsync's exit code if files were deleted while it ran.
const rsyncVanished = 24

// rsync copies with owners and modes, and compares times to the nanosecond: by seconds it misses the last writes.
func rsync(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, "rsync", append([]string{"--archive", "--no-D", "--numeric-ids", "--sparse", "--hard-links", "--delete", "--modify-window=-1"}, args...)...)
	// rsync starts child processes. In a process group of their own, one signal (to the negative PID) ends them all.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	cmd.WaitDelay = 5 * time.Second
	stderr := &prefixBuffer{}
	cmd.Stderr = stderr
	if err := cmd.Run(); err != nil {
		first, _, _ := strings.Cut(strings.TrimSpace(stderr.String()), "\n")
		return fmt.Errorf("%s (rsync: %w)", strings.TrimPrefix(first, "relevo: "), err)
	}
	return nil
}

// prefixBuffer keeps the beginning of what is written to it.
type prefixBuffer struct{ text []byte }

// String returns what was kept.
func (b *prefixBuffer) String() string { return string(b.text) }

// Write keeps the first 600 bytes of all writes, and discards the rest.
func (b *prefixBuffer) Write(p []byte) (int, error) {
	b.text = append(b.text, p[:min(len(p), 600-len(b.text))]...)
	return len(p), nil
}

// pullRsync fetches the data of the host args.From into the directory to, with one run of rsync. pass is livePass while
// the sender's pods run, when vanishing files are no error, or exactPass, for which the sender pauses them. The sender
// executes no command from this host: it runs an rsync daemon that offers one directory, as the module "data".
func (t *task) pullRsync(ctx context.Context, pass, to string, options ...string) error {
	// rsync runs this command as its remote shell. It connects to the sender, so the host name "board" is a placeholder.
	pipe := strings.Join(t.host.Pipe, " ") + " " + t.args.From + " " + t.args.Ticket + " " + pass
	err := rsync(ctx, append(options, "--timeout=600", "--rsh="+pipe, "board::data/", to)...)
	var exit *exec.ExitError
	if pass == livePass && errors.As(err, &exit) && exit.ExitCode() == rsyncVanished {
		return nil
	}
	return err
}

// fetchWithRsync fetches the data into a new generation with rsync, for older releases: once while the pods run, and again
// while they are paused. In between it resets the times of recently written files, so that the second pass compares
// them.
func (t *task) fetchWithRsync(ctx context.Context, copies history) (generation, error) {
	if err := copies.rollBack(ctx); err != nil {
		return generation{}, err
	}
	var options []string
	if newest := copies.newest(); newest != nil {
		// Unchanged files become hard links to the previous copy, and take no room.
		options = append(options, "--link-dest="+newest.dataDir())
	}
	gen := copies.next()
	if err := os.RemoveAll(gen.dir); err != nil {
		return gen, err
	}
	if err := os.MkdirAll(gen.dataDir(), 0o700); err != nil {
		return gen, err
	}
	if err := t.pullRsync(ctx, livePass, gen.dataDir(), options...); err != nil {
		return gen, err
	}
	// Source.Now is the sender's clock, which dates the files, shortly before the transfer.
	if err := resetTimesSince(ctx, gen.dataDir(), t.args.Source.Now.Add(-time.Minute)); err != nil {
		return gen, err
	}
	if err := t.pullRsync(ctx, exactPass, gen.dataDir(), options...); err != nil {
		return gen, err
	}
	return gen, mirror.SyncFileSystem(gen.dataDir())
}

// resetTimesSince dates the files in dir that were modified at or after since back to 1970, so that rsync's next pass
// compares their content. A write sets the time before the content, so a half-written copy can have the size and time
// of its source, and rsync would skip it.
func resetTimesSince(ctx context.Context, dir string, since time.Time) error {
	zeroTimes := make([]unix.Timespec, 2) // of access and of modification
	return mirror.Walk(ctx, dir, func(e *mirror.Entry) error {
		hardLinked := e.Stat.Nlink > 1 // An older copy may share it, and must keep its time.
		if !e.IsFile() || hardLinked || time.Unix(e.Stat.Mtim.Unix()).Before(since) {
			return nil
		}
		return unix.UtimesNanoAt(unix.AT_FDCWD, filepath.Join(dir, e.Path), zeroTimes, unix.AT_SYMLINK_NOFOLLOW)
	}, nil)
}
