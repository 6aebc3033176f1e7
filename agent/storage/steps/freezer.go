package steps

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const cgroupRoot = "/sys/fs/cgroup"

// freezer is the control file of a pod's cgroup, with the values that it takes.
type freezer struct{ file, frozen, thawed string }

// freezersOf returns those of the pods that have a process.
func freezersOf(pods []string) (all []freezer, err error) {
	for _, pid := range processesOf(pods) {
		groups, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
		if err != nil { // It has ended.
			continue
		}
		f, found := findFreezer(string(groups), pods)
		if !found && runs(pid) {
			return nil, fmt.Errorf("the pod of process %d cannot be paused, since %s has no freezer for it: enable that cgroup controller, or stop the pod for a copy", pid, cgroupRoot)
		}
		if found && !slices.Contains(all, f) {
			all = append(all, f)
		}
	}
	return all, nil
}

// findFreezer reads the cgroups of a process. Version 1 comes first there, and is the one that its runtime uses.
func findFreezer(groups string, pods []string) (freezer, bool) {
	for line := range strings.Lines(groups) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3) // number, controllers, path
		if len(fields) < 3 || !inPod(fields[2], pods) {
			continue
		}
		dir := fields[2]
		for inPod(filepath.Dir(dir), pods) {
			dir = filepath.Dir(dir)
		}
		var candidates []freezer
		switch fields[1] {
		case "freezer":
			candidates = []freezer{{cgroupRoot + "/freezer" + dir + "/freezer.state", "FROZEN", "THAWED"}}
		case "":
			candidates = []freezer{{cgroupRoot + dir + "/cgroup.freeze", "1", "0"}, {cgroupRoot + "/unified" + dir + "/cgroup.freeze", "1", "0"}}
		}
		for _, f := range candidates {
			if exists(f.file) {
				return f, true
			}
		}
	}
	return freezer{}, false
}

// set succeeds for a pod that has ended.
func (f freezer) set(value string) error {
	if err := os.WriteFile(f.file, []byte(value), 0); err != nil && exists(f.file) {
		return err
	}
	return nil
}

// isFrozen reports whether no thread of the cgroup runs.
func (f freezer) isFrozen() bool {
	file, want := f.file, f.frozen
	if filepath.Base(file) == "cgroup.freeze" { // That has only the request.
		file, want = filepath.Join(filepath.Dir(file), "cgroup.events"), "frozen 1"
	}
	state, err := os.ReadFile(file)
	return strings.Contains(string(state), want) || err != nil && !exists(file)
}

// status returns the name, the state and the parent of a process; nothing if it has ended.
func status(pid int) (name, state string, parent int) {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	from, to := bytes.IndexByte(stat, '('), bytes.LastIndexByte(stat, ')')
	if from < 0 || to < from {
		return "", "", 0
	}
	_, _ = fmt.Sscan(string(stat[to+1:]), &state, &parent) // The kernel wrote it.
	return string(stat[from+1 : to]), state, parent
}

func runs(pid int) bool {
	_, state, _ := status(pid)
	return state != "" && state != "Z" && state != "X"
}
