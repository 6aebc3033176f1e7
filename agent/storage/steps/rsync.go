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

	"relevo.dev/relevo/agent/storage/mirror"
)

// This file is only for transfers in which a host or the master has a release before [Format]. Those copy with rsync,
// into a full generation whose unchanged files are hard links to the one before.

// daemon is rsync's configuration. With the chroot no link that an application makes leads out of its data.
const daemon = `log file = /dev/null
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

// serveRsync serves one pass.
func (t *task) serveRsync(ctx context.Context, conn net.Conn, dir string) error {
	defer conn.Close()
	config := filepath.Join(t.host.Run, t.args.Ticket+".rsyncd")
	defer os.Remove(config)
	if err := os.WriteFile(config, fmt.Appendf(nil, daemon, dir), 0o600); err != nil {
		return err
	}
	f, err := conn.(*net.UnixConn).File()
	if err != nil {
		return err
	}
	defer f.Close()
	cmd := exec.CommandContext(ctx, "rsync", "--server", "--daemon", "--config="+config, ".")
	cmd.Stdin, cmd.Stdout = f, f
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("rsync: %w", err)
	}
	return nil
}

// serveRsyncPaused serves the exact pass, and proves that no file has changed meanwhile.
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
	if err := p.Resume(nil); err != nil {
		return before, err
	}
	if before.Version != after.Version {
		return before, fmt.Errorf("a file %w", mirror.ErrTorn)
	}
	return before, nil
}

// vanished is rsync's exit code if files were deleted while it ran.
const vanished = 24

// rsync copies with owners and modes, and compares times to the nanosecond: by seconds it misses the last writes.
func rsync(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, "rsync", append([]string{"--archive", "--no-D", "--numeric-ids", "--sparse", "--hard-links", "--delete", "--modify-window=-1"}, args...)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	cmd.WaitDelay = 5 * time.Second
	said := &head{}
	cmd.Stderr = said
	if err := cmd.Run(); err != nil {
		first, _, _ := strings.Cut(strings.TrimSpace(said.String()), "\n")
		return fmt.Errorf("%s (rsync: %w)", strings.TrimPrefix(first, "relevo: "), err)
	}
	return nil
}

// head keeps the beginning of what is written to it.
type head struct{ text []byte }

func (h *head) String() string { return string(h.text) }

func (h *head) Write(p []byte) (int, error) {
	h.text = append(h.text, p[:min(len(p), 600-len(h.text))]...)
	return len(p), nil
}

// pullRsync makes one pass. No command line travels: the other board runs rsync as a daemon that offers one folder to read.
func (t *task) pullRsync(ctx context.Context, pass, to string, options ...string) error {
	pipe := strings.Join(t.host.Pipe, " ") + " " + t.args.From + " " + t.args.Ticket + " " + pass
	err := rsync(ctx, append(options, "--timeout=600", "--rsh="+pipe, "board::data/", to)...)
	var exit *exec.ExitError
	if pass == livePass && errors.As(err, &exit) && exit.ExitCode() == vanished {
		return nil
	}
	return err
}

// takeRsync fetches the data into a new generation, and returns that.
func (t *task) takeRsync(ctx context.Context, h history) (generation, error) {
	if err := h.rollBack(ctx); err != nil {
		return generation{}, err
	}
	var options []string
	if newest := h.newest(); newest != nil {
		options = append(options, "--link-dest="+newest.data())
	}
	g := h.next()
	if err := os.RemoveAll(g.dir); err != nil {
		return g, err
	}
	if err := os.MkdirAll(g.data(), 0o700); err != nil {
		return g, err
	}
	if err := t.pullRsync(ctx, livePass, g.data(), options...); err != nil {
		return g, err
	}
	// A write dates a file before it changes it, so a torn copy can have the size and time of its source.
	doubted := t.args.Source.Now.Add(-time.Minute)
	err := mirror.Walk(ctx, g.data(), func(e *mirror.Entry) error {
		if !e.IsFile() || e.Stat.Nlink > 1 || time.Unix(e.Stat.Mtim.Unix()).Before(doubted) {
			return nil
		}
		return unix.UtimesNanoAt(unix.AT_FDCWD, filepath.Join(g.data(), e.Path), make([]unix.Timespec, 2), unix.AT_SYMLINK_NOFOLLOW)
	}, nil)
	if err != nil {
		return g, err
	}
	if err := t.pullRsync(ctx, exactPass, g.data(), options...); err != nil {
		return g, err
	}
	return g, mirror.Flush(g.data())
}
