package detect

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/health"
)

// Board runs the checks of this machine that need neither the network nor other programs: swap, and for a candidate
// also its memory, its processor and the memory cgroup. It is cheap enough to be repeated now and then.
func Board(root string, candidate bool) []api.Finding {
	h := hostRoot(root)
	var out []api.Finding
	if candidate {
		f := api.Finding{Check: "board", Result: api.FindingOK, What: "large enough for a control plane"}
		if why := h.whyOnlyVoter(runtime.GOARCH); why != "" {
			f = api.Finding{Check: "board", Result: api.FindingWrong, What: why, Do: "write `candidate: false` in the place of that section in its configuration: it can still vote"}
		} else if _, err := health.MemoryTotal(root); err != nil {
			f = api.Finding{Check: "board", Result: api.FindingUnknown, What: "its memory cannot be seen: " + err.Error(), Do: "`free -m` shows it: a control plane needs 1 GB"}
		}
		out = append(out, f, h.checkMemoryCgroup())
	}
	return append(out, h.checkSwap())
}

// checkMemoryCgroup checks for the memory cgroup, in version 2 or 1, without which no kubelet starts. The firmware of a
// Raspberry Pi disables it.
func (h hostRoot) checkMemoryCgroup() api.Finding {
	f := api.Finding{Check: "memory cgroup", Result: api.FindingOK, What: "the kernel has it, as a kubelet requires"}
	if strings.Contains(" "+strings.TrimSpace(string(h.read("sys/fs/cgroup/cgroup.controllers")))+" ", " memory ") {
		return f
	}
	for line := range bytes.Lines(h.read("proc/cgroups")) {
		// The columns are the name, the hierarchy, the number of cgroups, and whether it is enabled.
		if fields := strings.Fields(string(line)); len(fields) == 4 && fields[0] == "memory" && fields[3] == "1" {
			return f
		}
	}
	if len(h.read("proc/cgroups")) == 0 && len(h.read("sys/fs/cgroup/cgroup.controllers")) == 0 {
		return api.Finding{Check: "memory cgroup", Result: api.FindingUnknown, What: "whether the kernel has the memory cgroup cannot be seen", Do: "as root `cat /proc/cgroups` shows it: the line of memory has to end in 1"}
	}
	where := "the kernel's command line"
	if paths := CmdlineFiles(string(h)); len(paths) > 0 {
		where = "the line in " + strings.Join(paths, " and ")
	}
	return api.Finding{Check: "memory cgroup", Result: api.FindingWrong, What: "the kernel runs without the memory cgroup, so kubelet and k3s do not start", Do: "add cgroup_enable=memory cgroup_memory=1 to " + where + ", and reboot"}
}

// PowerSave returns a warning if a wireless interface has power saving on. on is the setting as the driver reports it,
// and err the error of that query. With power saving the interface sleeps between beacons, so the host answers late and
// misses multicast.
func PowerSave(ifname string, on bool, err error) api.Finding {
	f := api.Finding{Check: "Wi-Fi", Result: api.FindingOK, What: ifname + " does not sleep"}
	switch {
	case err != nil:
		return api.Finding{Check: "Wi-Fi", Result: api.FindingWarning, What: fmt.Sprintf("%s: whether it sleeps cannot be seen: %v", ifname, err), Do: "connect a master by cable if you can"}
	case on:
		return api.Finding{Check: "Wi-Fi", Result: api.FindingWarning, What: ifname + " sleeps between packets (power save): it answers late, and misses multicast", Do: "iw dev " + ifname + " set power_save off, at every boot (NetworkManager: wifi.powersave=2)"}
	}
	return f
}

// Wireless reports whether an interface is a wireless one.
func Wireless(root, ifname string) bool {
	return hostRoot(root).exists(filepath.Join("sys/class/net", ifname, "wireless"))
}

// FindNonRootOwner returns a sentence that names the first of the paths that does not belong to root, and its owner; ""
// = there is none. It is for the files that relevo reads and installs. Missing paths are skipped.
func FindNonRootOwner(root string, paths ...string) string {
	for _, path := range paths {
		info, err := os.Stat(filepath.Join(root, path))
		if err != nil {
			continue
		}
		if sys, ok := info.Sys().(*syscall.Stat_t); ok && sys.Uid != 0 {
			return path + " belongs to uid " + strconv.Itoa(int(sys.Uid))
		}
	}
	return ""
}
