package steps

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/plaintext"
)

// memoryCgroupState asks the controllers: newer kernels leave memory out of /proc/cgroups, and keep cgroup_disable= in their
// command line when it is on.
func memoryCgroupState(root string) string {
	controllers, err := os.ReadFile(filepath.Join(root, "sys/fs/cgroup/cgroup.controllers"))
	switch {
	case err != nil:
		return plan.CgroupV1
	case slices.Contains(strings.Fields(string(controllers)), "memory"):
		return plan.CgroupOK
	case len(detect.CmdlineFiles(root)) > 0:
		return plan.CgroupOff
	}
	return plan.CgroupMissing
}

// withMemoryCgroup returns cmdline.txt with the parameters that turn the controller on. The firmware reads the first
// line only, so they are taken from other lines, where people put them in vain.
func withMemoryCgroup(text []byte) ([]byte, error) {
	wanted := []string{"cgroup_memory=1", "cgroup_enable=memory"}
	first, rest, _ := strings.Cut(strings.ReplaceAll(string(plaintext.Decode(text)), "\r", "\n"), "\n")
	if !strings.Contains(first, "root=") {
		return nil, errors.New("the first line has no root=, and the firmware reads no other: put all on one line")
	}
	// Split and not Fields, so that a value in quotes keeps its blanks.
	words := slices.DeleteFunc(strings.Split(strings.TrimSpace(first), " "), func(w string) bool { return w == "cgroup_disable=memory" || w == "cgroup_memory=0" })
	end := slices.Index(words, "--") // what follows is for init
	if end < 0 {
		end = len(words)
	}
	missing := slices.DeleteFunc(slices.Clone(wanted), func(w string) bool { return slices.Contains(words[:end], w) })
	out := strings.Join(slices.Insert(words, end, missing...), " ") + "\n"
	for line := range strings.Lines(rest) {
		if slices.ContainsFunc(strings.Fields(line), func(w string) bool { return !slices.Contains(wanted, w) }) {
			out += line
		}
	}
	return []byte(out), nil
}

// enableMemoryCgroup edits cmdline.txt and boots. The step is given again after the boot, and ends then.
func (t *task) enableMemoryCgroup(ctx context.Context) error {
	switch state := memoryCgroupState(t.Root + "/"); {
	case state == plan.CgroupOK:
		_, err := t.AwaitQuorum(ctx)
		return err
	case state != plan.CgroupOff:
		return errors.New("the host has no memory cgroup, and no cmdline.txt that could turn it on: boot it with cgroup_enable=memory")
	}
	paths := detect.CmdlineFiles(t.Root + "/")
	changed, err := editCmdlines(paths)
	if err != nil {
		return err
	}
	if !changed && t.Boot != t.BootID() {
		return fmt.Errorf("the host has booted with cgroup_enable=memory in %s, and still has no memory cgroup: compare that with /proc/cmdline, since the boot loader may read another file", strings.Join(paths, " and "))
	}
	if err := t.Until(ctx, func() error { return t.CheckSpareVote(ctx) }); err != nil {
		return err
	}
	return t.Reboot(ctx)
}

// editCmdlines turns the memory cgroup on in each file, and keeps the old one beside it.
func editCmdlines(paths []string) (changed bool, err error) {
	for _, path := range paths {
		old := step.ReadText(path)
		text, err := withMemoryCgroup([]byte(old))
		if err != nil {
			return changed, fmt.Errorf("add cgroup_enable=memory to %s: %w", path, err)
		}
		if string(text) == old {
			continue
		}
		if err := writeNew(path+".before-relevo", old, 0o644); err != nil {
			return changed, fmt.Errorf("keep a copy of %s: %w", path, err)
		}
		if err := durable.Edit(path, func([]byte) ([]byte, error) { return text, nil }); err != nil {
			return changed, fmt.Errorf("add cgroup_enable=memory to %s: %w", path, err)
		}
		changed = true
	}
	return changed, nil
}
