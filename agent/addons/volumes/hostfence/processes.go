package hostfence

import (
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
)

// process is what /proc tells of one. Nothing that is read for it waits for a file system.
type process struct {
	pid, parent int
	name        string
	user        uint32 // who owns the sockets that it creates
	cgroups     string
	files       []string // what its descriptors lead to

	handlesTerm bool // it catches SIGTERM, or blocks it in order to read it
	termPending bool
}

func (p process) inPod() bool { return strings.Contains(p.cgroups, "kubepods") }

// listProcesses needs root.
func listProcesses() (all []process) {
	entries, _ := os.ReadDir("/proc") // Without it there is no agent.
	for _, entry := range entries {
		pid, _ := strconv.Atoi(entry.Name()) // Other names give 0, which is no process.
		p, runs := readProcess(pid)
		if !runs {
			continue
		}
		dir := "/proc/" + entry.Name()
		p.cgroups = step.ReadText(dir + "/cgroup")
		descriptors, _ := os.ReadDir(dir + "/fd") // It may have ended.
		for _, fd := range descriptors {
			if file, err := os.Readlink(dir + "/fd/" + fd.Name()); err == nil {
				p.files = append(p.files, file)
			}
		}
		all = append(all, p)
	}
	slices.SortStableFunc(all, func(a, b process) int { return a.pid - b.pid })
	return all
}

// readProcess leaves out cgroups and files. runs is false for one without memory: a thread of the kernel, a zombie, or
// one that has exited and is closing its files, which lasts for ever on a silent host if they are on the network.
func readProcess(pid int) (p process, runs bool) {
	p.pid = pid
	for line := range strings.Lines(step.ReadText("/proc/" + strconv.Itoa(pid) + "/status")) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), ":\t")
		switch key { // The kernel's numbers parse.
		case "Name":
			p.name = value
		case "PPid":
			p.parent, _ = strconv.Atoi(value)
		case "Uid": // The last of four is the one for files.
			user, _ := strconv.ParseUint(value[strings.LastIndex(value, "\t")+1:], 10, 32)
			p.user = uint32(user)
		case "VmSize":
			runs = true
		case "SigCgt", "SigBlk":
			p.handlesTerm = p.handlesTerm || hasTerm(value)
		case "ShdPnd":
			p.termPending = hasTerm(value)
		}
	}
	return p, runs
}

func hasTerm(mask string) bool {
	signals, _ := strconv.ParseUint(mask, 16, 64)
	return signals&(1<<(unix.SIGTERM-1)) != 0
}
