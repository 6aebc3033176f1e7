package data

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

const (
	// PauseLimit is how long an application may stand still for a copy.
	PauseLimit = time.Minute
	// nextPassLimit is how long the other board may take to come for a pass. It deletes and walks through folders before.
	nextPassLimit = 10 * time.Minute
)

// Socket returns where a board offers data under a ticket.
func Socket(run, ticket string) string { return filepath.Join(run, ticket+".sock") }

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

// give serves live passes, and ends with the exact one.
func (t *task) give(ctx context.Context) (any, error) {
	dir, config := t.data(), filepath.Join(t.Run, t.Ticket+".rsyncd")
	if all := t.generations(); t.Copied && len(all) == 0 {
		return nil, fmt.Errorf("it has no copy in %s", t.copies())
	} else if t.Copied {
		dir = all[len(all)-1].data()
	}
	defer os.Remove(config)
	if err := os.WriteFile(config, fmt.Appendf(nil, daemon, dir), 0o600); err != nil {
		return nil, err
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: Socket(t.Run, t.Ticket)})
	if err != nil {
		return nil, err
	}
	defer l.Close()
	defer context.AfterFunc(ctx, func() { l.Close() })()
	for {
		_ = l.SetDeadline(time.Now().Add(nextPassLimit)) // fails only when it is closed
		conn, err := l.AcceptUnix()
		if err != nil {
			return nil, fmt.Errorf("the other board has not come for the data: %w", err)
		}
		defer conn.Close()
		pass := make([]byte, 1)
		_ = conn.SetDeadline(time.Now().Add(PauseLimit))
		switch _, err := io.ReadFull(conn, pass); {
		case err != nil:
			return nil, err
		case string(pass) == livePass:
			_ = serve(ctx, conn, config) // the other board judges it
		case t.Copied:
			return Copy{}, serve(ctx, conn, config)
		default:
			return t.servePaused(ctx, conn, config)
		}
	}
}

func serve(ctx context.Context, conn *net.UnixConn, config string) error {
	defer conn.Close()
	f, err := conn.File()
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

// servePaused serves the exact pass. What proves it is not the pause, but that no file has changed meanwhile: a
// container may have been started again, or a person may write there.
func (t *task) servePaused(ctx context.Context, conn *net.UnixConn, config string) (c Copy, err error) {
	limited, cancel := context.WithTimeout(ctx, PauseLimit)
	defer cancel()
	begin := time.Now()
	p := pause{pods: t.Pods, note: filepath.Join(t.Run, t.ID+".paused")}
	var before, after survey
	if err = p.begin(limited); err == nil {
		before, err = measure(limited, t.data())
	}
	if err == nil {
		err = serve(limited, conn, config)
	}
	if err == nil {
		after, err = measure(limited, t.data())
	}
	p.end()
	switch {
	case err != nil && limited.Err() != nil && ctx.Err() == nil:
		err = fmt.Errorf("what changes while it runs could not be copied in a pause of %.0f s: stop it for a copy, or give the copy a faster disk", PauseLimit.Seconds())
	case err == nil && before != after:
		err = errors.New("its files changed while it was paused, so the copy may be torn, and was not kept: does something else write to " + t.data() + "?")
	}
	return Copy{Sum: before.sum, Size: before.size, Pause: time.Since(begin)}, err
}

// pause stops the processes of some pods. A signal works with each runtime and version of cgroups.
type pause struct {
	pods    []string
	note    string // lists the processes, which the unit lets go on if this one is killed
	stopped []int
}

// begin returns when no thread of these pods runs any more.
func (p *pause) begin(ctx context.Context) error {
	for {
		running, err := p.running()
		if err != nil || len(running) == 0 {
			return err
		}
		for _, pid := range running {
			if !slices.Contains(p.stopped, pid) {
				p.stopped = append(p.stopped, pid)
			}
		}
		if err := os.WriteFile(p.note, []byte(strings.Trim(fmt.Sprint(p.stopped), "[]")), 0o600); err != nil {
			return err
		}
		for _, pid := range running {
			_ = syscall.Kill(pid, syscall.SIGSTOP) // it may have ended
		}
		if !wait.For(ctx, 5*time.Millisecond) {
			return ctx.Err()
		}
	}
}

func (p *pause) end() {
	for _, pid := range p.stopped {
		_ = syscall.Kill(pid, syscall.SIGCONT)
	}
	_ = os.Remove(p.note) // there is none if nothing ran
}

// running returns the processes of the pods that have a thread which is not stopped.
func (p *pause) running() (pids []int, err error) {
	entries, err := os.ReadDir("/proc")
	for _, e := range entries {
		pid, notOne := strconv.Atoi(e.Name())
		if notOne != nil {
			continue
		}
		groups, _ := os.ReadFile(filepath.Join("/proc", e.Name(), "cgroup"))
		if inPod(string(groups), p.pods) && runs(e.Name()) {
			pids = append(pids, pid)
		}
	}
	return pids, err
}

// inPod reports whether the cgroups of a process are those of one of some pods. The kubelet's driver for systemd
// writes a UID with underscores.
func inPod(groups string, pods []string) bool {
	groups = strings.ReplaceAll(groups, "_", "-")
	return slices.ContainsFunc(pods, func(uid string) bool { return strings.Contains(groups, "pod"+uid) })
}

func runs(pid string) bool {
	threads, _ := filepath.Glob(filepath.Join("/proc", pid, "task/*/stat"))
	return slices.ContainsFunc(threads, func(path string) bool {
		stat, _ := os.ReadFile(path)
		state := bytes.TrimSpace(stat[bytes.LastIndexByte(stat, ')')+1:])
		if len(state) == 0 || bytes.ContainsAny(state[:1], "TtZX") {
			return false
		}
		// One that has called vfork waits for its child, which is stopped, and cannot stop before that goes on.
		waits, _ := os.ReadFile(filepath.Join(filepath.Dir(path), "wchan"))
		return !slices.Contains([]string{"kernel_clone", "wait_for_vfork_done", "_do_fork"}, string(waits))
	})
}
