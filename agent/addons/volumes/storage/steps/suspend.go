package steps

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/health/storage"
)

// Suspender freezes, thaws and kills the pods of a volume whose lease has ended. It is no step: it runs in the agent,
// since no program starts from a failed disk, and touches only /proc, /run and cgroups. It finds a pod by its cgroup,
// which stays frozen when the processes in it have ended. It is not safe for concurrent use.
type Suspender struct {
	run, mountinfo string
	known          map[string]freezer // by UID
}

// NewSuspender returns the Suspender of this host.
func NewSuspender() *Suspender { return &Suspender{run: step.Dir, mountinfo: storage.OwnTable} }

// Using returns the pods that have a process, and the data of a volume mounted.
func (s *Suspender) Using(volume string) []string { return Host{Run: s.run}.podsUsing(volume) }

// notePath returns the file by which the package's postrm thaws the pods of a volume.
func (s *Suspender) notePath(volume string) string {
	return filepath.Join(s.run, "app-"+volume+".suspended")
}

// Freeze freezes some pods. A thread that waits for a disk stops before it returns from the kernel.
func (s *Suspender) Freeze(volume string, pods []string) (err error) {
	found, missing := s.find(pods)
	if len(found) > 0 && os.MkdirAll(s.run, 0o700) == nil {
		_ = writeThawFile(s.notePath(volume), slices.Collect(maps.Values(found))) // A full /run must not keep them running.
	}
	for _, f := range found {
		err = errors.Join(err, f.set(f.frozen))
	}
	if slices.ContainsFunc(processesOf(missing), isRunning) {
		err = errors.Join(err, errors.New("this host has no cgroup freezer for them"))
	}
	if err != nil {
		return fmt.Errorf("freeze its pods: %w", err)
	}
	return nil
}

// Thaw thaws those of some pods that the kernel has frozen, unless a copy has paused them.
func (s *Suspender) Thaw(volume string, pods []string) (err error) {
	found, _ := s.find(pods)
	for _, f := range found {
		state, _ := os.ReadFile(f.file) // The pod may have ended.
		if len(state) > 0 && strings.TrimSpace(string(state)) != f.thawed && !s.isPaused(f) {
			err = errors.Join(err, f.set(f.thawed))
		}
	}
	if err != nil {
		return fmt.Errorf("thaw its pods: %w", err)
	}
	_ = os.Remove(s.notePath(volume)) // Usually there is none.
	return nil
}

// isPaused reports whether a step has frozen a pod, and will thaw it. A step that is killed leaves its file behind.
func (s *Suspender) isPaused(f freezer) bool {
	notes, _ := filepath.Glob(filepath.Join(s.run, "*.frozen")) // The pattern is valid.
	return slices.ContainsFunc(notes, func(note string) bool {
		text, _ := os.ReadFile(note) // The pause may have ended.
		info, err := os.Stat(note)
		return err == nil && time.Since(info.ModTime()).Abs() < 2*MaxPause && strings.Contains(string(text), filepath.Base(filepath.Dir(f.file)))
	})
}

// Kill ends the processes of some pods without letting them run. Their cgroups stay frozen, so that a kubelet which
// has not heard of the move starts no container there. It returns the pods that the kubelet has yet to remove.
func (s *Suspender) Kill(pods []string) (left []string, err error) {
	found, missing := s.find(pods)
	for uid, f := range found {
		left = append(left, uid)
		err = errors.Join(err, f.set(f.frozen), f.killAll())
	}
	for _, uid := range missing {
		pids := slices.DeleteFunc(processesOf([]string{uid}), func(pid int) bool { return !isRunning(pid) })
		for _, pid := range pids {
			err = errors.Join(err, kill(pid))
		}
		if len(pids) > 0 {
			left = append(left, uid)
		}
	}
	if err != nil {
		return left, fmt.Errorf("kill its former pods: %w", err)
	}
	return left, nil
}

// killAll kills the processes in the freezer's cgroup, and in those below it.
func (f freezer) killAll() error {
	const procs = "cgroup.procs"
	pod := filepath.Dir(f.file)
	return filepath.WalkDir(pod, func(path string, _ fs.DirEntry, _ error) error { // A cgroup may vanish at any time.
		if filepath.Base(path) != procs {
			return nil
		}
		list, _ := os.ReadFile(path)
		for field := range strings.FieldsSeq(string(list)) {
			pid, _ := strconv.Atoi(field)
			if pid <= 1 { // 0 stands for a process in another PID namespace.
				continue
			}
			// Without CAP_KILL, the processes of other users can be reached only through their cgroup.
			if err := kill(pid); err != nil && killGroup(filepath.Dir(path)) != nil {
				return err
			}
			// In cgroup v1 a frozen process does not even die. It thaws when it is moved to the parent.
			if filepath.Base(f.file) == freezerV1.file {
				_ = os.WriteFile(filepath.Join(filepath.Dir(pod), procs), []byte(field), 0) // The next call tries again.
			}
		}
		return nil
	})
}

// killGroup fails in cgroup v1, and before Linux 5.14.
func killGroup(dir string) error {
	return os.WriteFile(filepath.Join(dir, "cgroup.kill"), []byte("1"), 0)
}

func kill(pid int) error {
	if err := unix.Kill(pid, unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("process %d: %w; relevo.service needs CAP_KILL", pid, err)
	}
	return nil
}

// find returns the freezers of some pods, and the pods that have none.
func (s *Suspender) find(pods []string) (found map[string]freezer, missing []string) {
	if slices.ContainsFunc(pods, func(uid string) bool { return !exists(s.known[uid].file) }) {
		s.search()
	}
	found = map[string]freezer{}
	for _, uid := range pods {
		if f, ok := s.known[uid]; ok {
			found[uid] = f
		} else if len(uid) >= minUIDLength {
			missing = append(missing, uid)
		}
	}
	return found, missing
}

// search lists the freezers of all pods. Their cgroups are [ROOT/]kubepods/[CLASS/]podUID, or slices of systemd with
// such names. Cgroup v1 comes last, and wins, as in findFreezer.
func (s *Suspender) search() {
	s.known = map[string]freezer{}
	mounts, _ := storage.ReadTable(s.mountinfo) // On failure none has a freezer.
	for _, kind := range []freezer{freezerV2, freezerV1} {
		for _, mount := range mounts {
			isV1 := mount.FSType == "cgroup" && strings.Contains(mount.VFSOptions, "freezer")
			if (kind == freezerV1 && isV1) || (kind == freezerV2 && mount.FSType == "cgroup2") {
				s.searchBelow(mount.Mountpoint, kind)
			}
		}
	}
}

func (s *Suspender) searchBelow(mountPoint string, kind freezer) {
	for _, parent := range []string{"*kubepods*", "*kubepods*/*", "*/*kubepods*", "*/*kubepods*/*"} {
		dirs, _ := filepath.Glob(filepath.Join(mountPoint, parent, "*pod*")) // The pattern is valid.
		for _, dir := range dirs {
			uid := strings.TrimSuffix(dir[strings.LastIndex(dir, "pod")+len("pod"):], ".slice")
			f := kind
			f.file = filepath.Join(dir, kind.file)
			if len(uid) >= minUIDLength && exists(f.file) {
				s.known[strings.ReplaceAll(uid, "_", "-")] = f
			}
		}
	}
}
