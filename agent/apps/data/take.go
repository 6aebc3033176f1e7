package data

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/util/wait"
)

// The passes of a transfer. The pipe sends one of them as its first byte.
const (
	livePass  = "l"
	exactPass = "x"
)

const (
	// After a live pass that took longer than quickPass, so much has changed that another one shortens the pause.
	quickPass  = 2 * time.Second
	livePasses = 3
	// clockGrain is more than the step in which any file system keeps times.
	clockGrain  = 2 * time.Second
	fetchedFile = "fetched.json"
)

// fetched tells how far copies/new is.
type fetched struct {
	Since time.Time `json:"since"`           // when the last pass began, by the clock of the board that gives
	Whole string    `json:"whole,omitempty"` // the ticket of an exact pass that has ended
}

// vanished is rsync's exit code if files were deleted while it ran.
const vanished = 24

// rsync copies with owners and modes, and compares times to the nanosecond: by seconds it misses the last writes.
func rsync(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, "rsync", append([]string{"--archive", "--no-D", "--numeric-ids", "--sparse", "--delete", "--modify-window=-1"}, args...)...)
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

// pull makes one pass. No command line travels: the other board runs rsync as a daemon that offers one folder to read.
func (t *task) pull(ctx context.Context, pass, to string, options ...string) error {
	pipe := strings.Join(t.Pipe, " ") + " " + t.From + " " + t.Ticket + " " + pass
	err := rsync(ctx, append(options, "--timeout=600", "--rsh="+pipe, "board::data/", to)...)
	var exit *exec.ExitError
	if pass == livePass && errors.As(err, &exit) && exit.ExitCode() == vanished {
		return nil
	}
	return err
}

// take fetches the data while the application runs, and then what has changed while it is paused.
func (t *task) take(ctx context.Context) error {
	begin := time.Now()
	if err := t.open(); err != nil {
		return err
	}
	to, note, need := filepath.Join(t.incoming(), "data"), filepath.Join(t.incoming(), fetchedFile), t.Source.Size
	options := []string{"--partial"}
	if all := t.generations(); len(all) > 0 {
		options = append(options, "--link-dest="+all[len(all)-1].data())
		need -= all[len(all)-1].Size
	}
	if s, err := measure(ctx, t.incoming()); err == nil {
		need -= s.size
	}
	for keep := Generations - 1; ; keep-- {
		free, err := room(t.dir)
		if err != nil || free > max(0, need) {
			break
		}
		if err := t.thin(max(1, keep)); err != nil || keep == 0 {
			return errors.Join(err, t.noRoom())
		}
	}
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	ctx, full := t.watchRoom(ctx)
	var in fetched
	_ = readJSON(note, &in) // of a try that broke off; without it all files are doubted
	err := error(nil)
	for n, pass := 1, livePass; err == nil && in.Whole != t.Ticket; n++ {
		if err = doubt(ctx, to, in.Since); err != nil {
			break
		}
		began := time.Now()
		in = fetched{Since: t.Source.Now.Add(began.Sub(begin))}
		if err = writeJSON(note, in); err == nil {
			err = t.pull(ctx, pass, to, options...)
		}
		if pass == exactPass {
			in.Whole = t.Ticket
		} else if n == livePasses || time.Since(began) < quickPass {
			pass = exactPass
		}
	}
	if err == nil {
		err = flush(to)
	}
	if full() || err != nil && strings.Contains(err.Error(), "No space left") {
		return errors.Join(t.noRoom(), os.RemoveAll(t.incoming()), t.thin(1))
	}
	if err != nil {
		return err
	}
	return writeJSON(note, in)
}

func (t *task) noRoom() error {
	return fmt.Errorf("its disk has no room for the %d MB of %s: free some, or choose another place with `sudo relevo app copy %s --copy-on BOARD:FOLDER`", t.Source.Size>>20+1, t.Name, t.Name)
}

// watchRoom ends a context when the disk is down to its reserve. full ends the watch, and reports whether it is.
func (t *task) watchRoom(ctx context.Context) (_ context.Context, full func() bool) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	low := func() bool { free, err := room(t.dir); return err == nil && free < 0 }
	was := false
	wg.Go(func() {
		for !was && wait.For(ctx, time.Second/4) {
			was = low()
		}
		cancel()
	})
	return ctx, func() bool { cancel(); wg.Wait(); return was || low() }
}

// doubt has rsync compare those files again that were written while a pass read them. A write sets the time of a file
// before its content, so a torn copy can have the same size and time as the file.
func doubt(ctx context.Context, dir string, since time.Time) error {
	return walk(ctx, dir, func(path string, st *unix.Stat_t) error {
		if st.Mode&unix.S_IFMT != unix.S_IFREG || st.Nlink > 1 || time.Unix(st.Mtim.Unix()).Before(since.Add(-clockGrain)) { // a link is part of a generation
			return nil
		}
		return unix.UtimesNanoAt(unix.AT_FDCWD, path, make([]unix.Timespec, 2), unix.AT_SYMLINK_NOFOLLOW)
	})
}

// back makes the data equal to a generation again. Only what has changed travels.
func (t *task) back(ctx context.Context) error {
	if _, err := t.disk(); err != nil {
		return err
	}
	if err := t.pull(ctx, exactPass, t.data(), "--delete-before"); err != nil {
		return err
	}
	return flush(t.data())
}
