package steps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/health/storage"
)

// MaxPause is how long an application may stand still for a copy, unless its probes allow less.
const MaxPause = time.Minute

// pause freezes the cgroups of some pods. Unlike SIGSTOP, no process can notice that.
type pause struct {
	pods     []string
	limit    time.Duration
	thawFile string // has a value and a file on each line, by which the unit thaws them if this process is killed

	frozen  []freezer
	stopped []int
	partial bool // a pod has no freezer. A copy then succeeds only if that writes nothing meanwhile
	began   time.Time
	took    time.Duration
	timer   *time.Timer
	once    sync.Once
}

// newPause prepares, and does not yet begin, a pause of the pods in the step's arguments.
func (t *task) newPause() *pause {
	return &pause{
		pods:     t.args.Pods,
		limit:    min(cmp.Or(t.args.PauseLimit, MaxPause), MaxPause),
		thawFile: filepath.Join(t.host.Run, t.report.ID+".frozen"),
	}
}

// Pause freezes the pods, and returns when none of their threads runs. A timer thaws them after p.limit, even if the
// copy has not finished.
func (p *pause) Pause(ctx context.Context) error {
	p.began = time.Now()
	if err := p.freeze(ctx); err != nil {
		p.end()
		return err
	}
	p.timer = time.AfterFunc(p.limit-time.Since(p.began), p.end)
	return nil
}

// freeze freezes the pods' cgroups, and waits until all are frozen. It first writes the file by which they are thawed
// if this process dies.
func (p *pause) freeze(ctx context.Context) error {
	all, _, complete := freezersOf(p.pods)
	p.partial = !complete // The copy is tried anyway, and succeeds if the unfrozen pods write nothing.
	if len(all) == 0 {
		return nil
	}
	p.frozen = slices.DeleteFunc(slices.Clone(all), freezer.isFrozen) // Cgroups that others have frozen are not ours to thaw.
	if err := writeThawFile(p.thawFile, p.frozen); err != nil {
		return err
	}
	for {
		for _, f := range p.frozen { // Cgroup v1 may need several attempts.
			if err := f.set(f.frozen); err != nil {
				return fmt.Errorf("pause a pod: %w", err)
			}
		}
		allFrozen := !slices.ContainsFunc(all, func(f freezer) bool { return !f.isFrozen() })
		if allFrozen {
			// List the processes only now that none can fork. Resume checks all others for writes.
			_, p.stopped, _ = freezersOf(p.pods)
			return nil
		}
		if !wait.For(ctx, 2*time.Millisecond) {
			return ctx.Err()
		}
		if time.Since(p.began) > p.limit {
			return p.overrunError()
		}
	}
}

// writeThawFile lists how to thaw some cgroups, for whoever cleans up: on each line a value, and the control file to
// write it to.
func writeThawFile(path string, frozen []freezer) error {
	var note strings.Builder
	for _, f := range frozen {
		fmt.Fprintln(&note, f.thawed, f.file)
	}
	return os.WriteFile(path, []byte(note.String()), 0o600)
}

// overrunError returns the failure of a pause that has reached its limit.
func (p *pause) overrunError() error {
	return fmt.Errorf("the changed files could not be read in a pause of %v, the most that relevo and the pod's probes allow: stop the application for a copy, relax its probes, or move it to a faster disk", p.limit)
}

// Resume thaws the pods. It fails if the copy may be inconsistent: the time limit has thawed them early, or a process
// that was not paused has a writable mapping of a copied file. read has the paths of the files read during the pause,
// by inode number.
func (p *pause) Resume(read map[uint64]string) error {
	defer p.end()
	err := p.checkMappings(read)
	thawedEarly := !p.timer.Stop()
	if thawedEarly && len(p.stopped) > 0 { // If no process was frozen, the limit has changed nothing.
		return p.overrunError()
	}
	return err
}

// end thaws the pods, and notes how long they were paused. Only its first call has an effect.
func (p *pause) end() {
	p.once.Do(func() {
		var err error
		for _, f := range p.frozen {
			err = errors.Join(err, f.set(f.thawed))
		}
		p.took = time.Since(p.began)
		if err == nil { // Otherwise keep the file, by which the systemd unit thaws them when this process ends.
			_ = os.Remove(p.thawFile) // There is none if nothing ran.
		}
	})
}

// checkMappings fails if a process that was not paused has mapped one of the files for writing. Such writes need not
// change the file's times. files maps inode numbers to paths.
func (p *pause) checkMappings(files map[uint64]string) error {
	const writableAndShared = "rw-s" // Writes to a private mapping never reach the file.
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
			if len(fields) < 6 || fields[1] != writableAndShared {
				continue
			}
			inode, _ := strconv.ParseUint(fields[4], 10, 64)
			// Inode numbers repeat across file systems, so compare the name too. The directory differs in a container.
			if path := files[inode]; path != "" && strings.HasSuffix(line, "/"+filepath.Base(path)+"\n") {
				return fmt.Errorf("%s is mapped by process %d, and may have %w", path, pid, mirror.ErrTorn)
			}
		}
	}
	return nil
}

// processes returns the IDs of all processes on this host.
func processes() (pids []int) {
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}

// processesOf returns the IDs of the processes in some pods, given by UID.
func processesOf(pods []string) []int {
	if len(pods) == 0 {
		return nil
	}
	return slices.DeleteFunc(processes(), func(pid int) bool {
		groups, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid)) // It may have ended.
		return !inPod(string(groups), pods)
	})
}

// podsUsing returns the UIDs of the pods on this host that have the data of a workload mounted, and a process.
func (h Host) podsUsing(name string) (pods []string) {
	if isNamespace(name) { // Its volumes are hostPaths, which show only in the pods' own mounts.
		return h.podsMounting(func(m storage.Bind) bool { return strings.Contains(m.Root, "/"+name+"/") })
	}
	// The kubelet mounts an application's volume below a directory that is named after the pod's UID.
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
