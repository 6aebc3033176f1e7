package steps

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/storage/mirror"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/health/storage"
)

// MaxPause is how long an application may stand still for a copy, unless its probes allow less.
const MaxPause = time.Minute

// pause stops the processes of some pods. A signal works with each runtime and version of cgroups.
type pause struct {
	pods  []string
	limit time.Duration
	note  string // lists the processes, which the unit resumes if this one is killed

	stopped []int
	began   time.Time
	took    time.Duration
	timer   *time.Timer
	once    sync.Once
}

func (t *task) newPause() *pause {
	return &pause{pods: t.Pods, limit: min(cmp.Or(t.PauseLimit, MaxPause), MaxPause), note: filepath.Join(t.Run, t.ID+".paused")}
}

// Pause returns when no thread of the pods runs. They continue at the limit, however far the copy is.
func (p *pause) Pause(ctx context.Context) error {
	p.began = time.Now()
	if err := p.stop(ctx); err != nil {
		p.end()
		return err
	}
	p.timer = time.AfterFunc(p.limit-time.Since(p.began), p.end)
	return nil
}

func (p *pause) stop(ctx context.Context) error {
	for {
		running := slices.DeleteFunc(processesOf(p.pods), func(pid int) bool { return !runs(strconv.Itoa(pid)) })
		if len(running) == 0 {
			return nil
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
			_ = syscall.Kill(pid, syscall.SIGSTOP) // It may have ended.
		}
		if !wait.For(ctx, 5*time.Millisecond) {
			return ctx.Err()
		}
		if time.Since(p.began) > p.limit {
			return p.overrun()
		}
	}
}

func (p *pause) overrun() error {
	return fmt.Errorf("the changed files could not be read in a pause of %v, the most that relevo and the pod's probes allow: stop the application for a copy, relax its probes, or move it to a faster disk", p.limit)
}

// Resume ends the pause, and fails if a process may have written meanwhile without a trace in the files' times.
func (p *pause) Resume(read map[uint64]string) error {
	defer p.end()
	err := p.checkMappings(read)
	if !p.timer.Stop() && len(p.stopped) > 0 {
		return p.overrun()
	}
	return err
}

func (p *pause) end() {
	p.once.Do(func() {
		for _, pid := range p.stopped {
			_ = syscall.Kill(pid, syscall.SIGCONT)
		}
		p.took = time.Since(p.began)
		_ = os.Remove(p.note) // There is none if nothing ran.
	})
}

// checkMappings fails if a process that was not paused has mapped one of the files for writing.
func (p *pause) checkMappings(files map[uint64]string) error {
	if len(files) == 0 {
		return nil
	}
	for _, pid := range processes() {
		if slices.Contains(p.stopped, pid) {
			continue
		}
		mappings, _ := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid)) // It may have ended.
		for line := range strings.Lines(string(mappings)) {
			fields := strings.Fields(line) // address, permissions, offset, device, inode, path
			if len(fields) < 6 || fields[1] != "rw-s" {
				continue
			}
			inode, _ := strconv.ParseUint(fields[4], 10, 64)
			if path := files[inode]; path != "" && strings.HasSuffix(line, "/"+filepath.Base(path)+"\n") {
				return fmt.Errorf("%s is mapped by process %d, and may have %w", path, pid, mirror.ErrTorn)
			}
		}
	}
	return nil
}

func processes() (pids []int) {
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}

func processesOf(pods []string) []int {
	if len(pods) == 0 {
		return nil
	}
	return slices.DeleteFunc(processes(), func(pid int) bool {
		groups, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid)) // It may have ended.
		return !inPod(string(groups), pods)
	})
}

// podsUsing returns the UIDs of the pods on this host that have the volume of an application, and a process.
func podsUsing(name string) (pods []string) {
	if api.AppNamespace(name) != "" {
		return podsMounting(name)
	}
	for _, m := range storage.Binds(os.Getpid()) {
		podDir, found := strings.CutSuffix(m.Point, "/volumes/kubernetes.io~local-volume/"+VolumeName(name))
		if uid := filepath.Base(podDir); found && len(processesOf([]string{uid})) > 0 {
			pods = append(pods, uid)
		}
	}
	return pods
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
