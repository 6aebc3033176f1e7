package steps

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// freezer is the control file of a pod's cgroup, with the values that it takes.
type freezer struct{ file, frozen, thawed string }

// freezersOf returns those of the pods that have a process, and the processes in them. complete = each process has one.
func freezersOf(pods []string) (all []freezer, pids []int, complete bool) {
	complete = true
	mounts, _ := os.ReadFile("/proc/self/mountinfo") // Then none has a freezer.
	for _, pid := range processesOf(pods) {
		groups, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid)) // It may have ended.
		f, found := findFreezer(string(groups), string(mounts), pods)
		if !found {
			complete = complete && !runs(pid)
			continue
		}
		if pids = append(pids, pid); !slices.Contains(all, f) {
			all = append(all, f)
		}
	}
	return all, pids, complete
}

// findFreezer reads the cgroups of a process. Version 1 comes first there, and is the one that its runtime uses.
func findFreezer(groups, mounts string, pods []string) (freezer, bool) {
	for line := range strings.Lines(groups) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3) // number, controllers, path
		if len(fields) < 3 || fields[1] != "" && fields[1] != "freezer" || !inPod(fields[2], pods) {
			continue
		}
		group := fields[2]
		for inPod(filepath.Dir(group), pods) {
			group = filepath.Dir(group)
		}
		kind, f := "cgroup2", freezer{"cgroup.freeze", "1", "0"}
		if fields[1] == "freezer" {
			kind, f = "cgroup", freezer{"freezer.state", "FROZEN", "THAWED"}
		}
		for mount := range strings.Lines(mounts) {
			m := strings.Fields(mount) // The fourth is the group at its top, and the fifth its directory.
			if !strings.Contains(mount, " - "+kind+" ") || !isBelow(group, m[3]) {
				continue
			}
			if file := filepath.Join(m[4], strings.TrimPrefix(group, m[3]), f.file); exists(file) {
				f.file = file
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
