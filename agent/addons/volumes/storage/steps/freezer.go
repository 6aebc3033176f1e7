package steps

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/health/storage"
)

// freezer is the control file of a pod's cgroup, with the values that it takes.
type freezer struct{ file, frozen, thawed string }

// The freezers of the two versions of cgroups, without their directory.
var (
	freezerV1 = freezer{file: "freezer.state", frozen: "FROZEN", thawed: "THAWED"}
	freezerV2 = freezer{file: "cgroup.freeze", frozen: "1", thawed: "0"}
)

// Pods are found by searching cgroup paths for the UID, so a shorter one could match other pods.
const minUIDLength = 32

// freezersOf returns the cgroup freezers of some pods, by UID, and the processes in them. complete is false if a
// running process has no freezer.
func freezersOf(pods []string) (all []freezer, pids []int, complete bool) {
	complete = true
	mounts, _ := storage.ReadTable(storage.OwnTable) // On failure none has a freezer.
	for _, pid := range processesOf(pods) {
		groups, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid)) // It may have ended.
		f, found := findFreezer(string(groups), mounts, pods)
		if !found {
			complete = complete && !isRunning(pid)
			continue
		}
		pids = append(pids, pid)
		if !slices.Contains(all, f) {
			all = append(all, f)
		}
	}
	return all, pids, complete
}

// findFreezer returns the freezer of the pod that a process belongs to. groups is its /proc/PID/cgroup.
// Cgroup v1 is listed first, and wins, since the container runtime uses it then.
func findFreezer(groups string, mounts storage.Table, pods []string) (freezer, bool) {
	for line := range strings.Lines(groups) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3) // number, controllers, path
		if len(fields) < 3 {
			continue
		}
		isV1Freezer := fields[1] == "freezer"
		isV2 := fields[1] == "" // Its line names no controllers.
		canFreeze := isV1Freezer || isV2
		group := fields[2]
		if !canFreeze || !inPod(group, pods) {
			continue
		}
		// Climb from the container's cgroup to the pod's.
		for inPod(filepath.Dir(group), pods) {
			group = filepath.Dir(group)
		}
		kind := "cgroup2"
		f := freezerV2
		if isV1Freezer {
			kind = "cgroup"
			f = freezerV1
		}
		// Find a mount of that cgroup version through which the pod's control file can be reached.
		for _, mount := range mounts {
			if mount.FSType != kind || !isBelow(group, mount.Root) {
				continue
			}
			if file := filepath.Join(mount.Mountpoint, strings.TrimPrefix(group, mount.Root), f.file); exists(file) {
				f.file = file
				return f, true
			}
		}
	}
	return freezer{}, false
}

// set writes a state to the freezer's control file. It succeeds if the pod, and so the file, is gone.
func (f freezer) set(value string) error {
	const unusedMode = 0 // Only the kernel creates control files.
	if err := os.WriteFile(f.file, []byte(value), unusedMode); err != nil && exists(f.file) {
		return err
	}
	return nil
}

// isFrozen reports whether no thread of the cgroup runs.
func (f freezer) isFrozen() bool {
	file := f.file
	want := f.frozen
	if filepath.Base(file) == "cgroup.freeze" { // In cgroup v2 this file has only the requested state.
		file = filepath.Join(filepath.Dir(file), "cgroup.events")
		want = "frozen 1"
	}
	state, err := os.ReadFile(file)
	podIsGone := err != nil && !exists(file)
	return strings.Contains(string(state), want) || podIsGone
}

// processStatus returns the name, the state and the parent of a process; nothing if it has ended.
func processStatus(pid int) (name, state string, parent int) {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	// The format is "PID (NAME) STATE PARENT ...", and NAME may itself contain spaces and parentheses.
	from := bytes.IndexByte(stat, '(')
	to := bytes.LastIndexByte(stat, ')')
	if from < 0 || to < from {
		return "", "", 0
	}
	_, _ = fmt.Sscan(string(stat[to+1:]), &state, &parent) // The kernel wrote it.
	return string(stat[from+1 : to]), state, parent
}

// isRunning reports whether a process exists, and is neither a zombie nor dead.
func isRunning(pid int) bool {
	_, state, _ := processStatus(pid)
	return state != "" && state != "Z" && state != "X"
}
