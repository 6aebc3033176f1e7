package hosts

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// Labs always keep their processes in cgroup v2. Limits and pods need controllers, which a kernel has in either version.

// HasCgroupV2 reports whether this machine has its controllers in cgroup v2.
func HasCgroupV2() bool {
	_, err := os.Stat("/sys/fs/cgroup/cgroup.controllers")
	return err == nil
}

// hasCgroupV2 reports the same of the kernel that a host runs on.
func (h *Host) hasCgroupV2() bool { return h.emulator != nil || HasCgroupV2() }

// throttle is where cgroup v1 takes limits of block devices for all processes of the machine.
const throttle = "/sys/fs/cgroup/blkio/blkio.throttle."

// checkControllers returns a [*SkipError] if this machine cannot slow hosts down.
func checkControllers() error {
	if listed, err := os.ReadFile("/sys/fs/cgroup/cgroup.controllers"); err == nil {
		if !strings.Contains(string(listed), "cpu io memory") { // the kernel's order is fixed
			return &SkipError{fmt.Sprintf("slow hosts need the controllers cpu, io and memory, and cgroup v2 has %q", listed)}
		}
		return nil
	}
	for _, file := range []string{throttle + "read_bps_device", "/sys/fs/cgroup/cpu/cpu.cfs_quota_us", "/sys/fs/cgroup/memory/memory.limit_in_bytes"} {
		if _, err := os.Stat(file); err != nil {
			return &SkipError{"slow hosts need the controllers blkio, cpu and memory: " + err.Error()}
		}
	}
	return nil
}

// renewCgroup gives a host without processes the cgroups of a boot: init for its container, and run for commands.
const renewCgroup = `[ ! -d "$1" ] || find "$1" -depth -type d -exec rmdir {} \;
mkdir "$1" "$1/init" "$1/run" || exit
for group in "$1/.." "$1"; do
	for c in $(grep -owE 'cpuset|cpu|io|memory|pids' "$group/cgroup.controllers"); do echo "+$c" >"$group/cgroup.subtree_control"; done
done`

// needsFairShares reports whether hosts without limits need groups too. In cgroup v1 the pods of all labs would
// otherwise outweigh each agent and API server, whose requests then time out.
func needsFairShares() bool { return !measures && !HasCgroupV2() && checkControllers() == nil }

// addGroups creates the cgroups that limit a host, which outlive its boots. The anchor removes them.
func (h *Host) addGroups() error {
	weight := 2 // times that of a thread
	switch {
	case h.emulator != nil:
		weight = 64 // it needs all of its one processor
	case h.isSlow():
		weight = 8 // so that the quota sets its pace, and not the other programs of a busy machine
	}
	if HasCgroupV2() {
		group := h.lab.path(h.cgroup)
		h.cpuGroup, h.memoryGroup = group, group
		h.cgroup += "/boot"
		return errors.Join(os.Mkdir(group, 0o755), os.WriteFile(group+"/cpu.weight", fmt.Append(nil, 100*weight), 0))
	}
	own, err := os.ReadFile("/proc/self/cgroup") // the limits of this process are to apply too
	if err != nil {
		return err
	}
	for controller, group := range map[string]*string{"cpu": &h.cpuGroup, "memory": &h.memoryGroup} {
		m := regexp.MustCompile(`[:,]` + controller + `(?:,\w+)*:(.*)`).FindSubmatch(own)
		if m == nil {
			return fmt.Errorf("/proc/self/cgroup lacks the controller %s", controller)
		}
		*group = filepath.Join("/sys/fs/cgroup", controller, string(m[1]), h.lab.name+"-hosts", h.Name)
		if err := os.MkdirAll(*group, 0o755); err != nil {
			return err
		}
	}
	labWeight := 2 // All labs get the same, and leave the test enough for its clients and its browser.
	if measures || h.lab.opts.Machine != "" {
		labWeight = 64
	}
	return errors.Join(os.WriteFile(h.cpuGroup+"/cpu.shares", fmt.Append(nil, 1024*weight), 0),
		os.WriteFile(filepath.Dir(h.cpuGroup)+"/cpu.shares", fmt.Append(nil, 1024*labWeight), 0))
}

// confine makes a command run within the host's limits. In cgroup v2 it starts below them.
func (h *Host) confine(c *exec.Cmd) {
	if h.cpuGroup != "" && !HasCgroupV2() {
		const enter = `echo 0 >"$1/tasks"; echo 0 >"$2/tasks"; shift 2; exec "$@"`
		c.Path, c.Args = "/bin/sh", append([]string{"sh", "-ec", enter, "sh", h.cpuGroup, h.memoryGroup}, c.Args...)
	}
}

const cpuPeriod = 20_000 // µs; a longer one would stop the host noticeably

// limit sets the µs that a slow host runs in each cpuPeriod, and the bytes of its memory. -1 = no limit.
func (h *Host) limit(quota, memory int) (err error) {
	set := func(file string, values ...any) {
		err = errors.Join(err, os.WriteFile(file, fmt.Appendln(nil, values...), 0))
	}
	if HasCgroupV2() {
		set(h.cpuGroup+"/cpu.max", limitV2(quota), cpuPeriod)
		set(h.memoryGroup+"/memory.max", limitV2(memory))
	} else {
		set(h.cpuGroup+"/cpu.cfs_period_us", cpuPeriod)
		set(h.cpuGroup+"/cpu.cfs_quota_us", quota)
		set(h.memoryGroup+"/memory.limit_in_bytes", memory)
	}
	if err != nil {
		return fmt.Errorf("limit processor and memory of %s: %w", h.Name, err)
	}
	return nil
}

// limitV2 formats a limit for cgroup v2, whose io.max refuses 1.
func limitV2(n int) string {
	if n <= 0 {
		return "max"
	}
	return strconv.Itoa(max(n, 2))
}

// limitCard sets the limits of the card's loop device. The kernel keeps them when that is detached, for whoever gets
// it next.
func (h *Host) limitCard(s Speed) error {
	card, device, err := h.openCard()
	if err != nil {
		return err
	}
	defer card.Close()
	if HasCgroupV2() {
		line := fmt.Appendf(nil, "%s riops=%s wiops=%s rbps=%s wbps=%s", device, limitV2(s.Reads), limitV2(s.Writes), limitV2(s.ReadBytes), limitV2(s.WrittenBytes))
		err = os.WriteFile("/sys/fs/cgroup/"+h.lab.name+"/io.max", line, 0)
	} else {
		for file, limit := range map[string]int{"read_iops": s.Reads, "write_iops": s.Writes, "read_bps": s.ReadBytes, "write_bps": s.WrittenBytes} {
			err = errors.Join(err, os.WriteFile(throttle+file+"_device", fmt.Appendf(nil, "%s %d", device, limit), 0))
		}
	}
	if err != nil {
		return fmt.Errorf("set the speed of the card of %s: %w", h.Name, err)
	}
	return nil
}

// usedMemory returns the bytes of a slow host's memory that no file backs.
func (h *Host) usedMemory() (int, error) {
	stat, err := os.ReadFile(h.memoryGroup + "/memory.stat")
	if err != nil {
		return 0, fmt.Errorf("read the memory usage of %s: %w", h.Name, err)
	}
	m := regexp.MustCompile(`(?m)^(?:total_rss|anon) (\d+)`).FindSubmatch(stat)
	if m == nil {
		return 0, fmt.Errorf("memory.stat of %s has neither total_rss nor anon", h.Name)
	}
	return strconv.Atoi(string(m[1]))
}

// containerFiles returns a control file of each container that the host has in cgroup v2.
func (h *Host) containerFiles(name string) []string {
	files, _ := filepath.Glob(h.lab.path(h.cgroup) + "/init/payload/kubepods.slice/*/*-pod*/*/" + name) // the pattern is valid
	return files
}
