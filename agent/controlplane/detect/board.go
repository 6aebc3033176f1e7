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

// Board checks what can be checked on a board without asking anybody; candidate tells that it may run the
// control plane. It is cheap enough to be repeated now and then.
func Board(root string, candidate bool) []api.Finding {
	h := hostRoot(root)
	var out []api.Finding
	if candidate {
		f := api.Finding{Check: "board", Result: api.FindingOK, What: "large enough for a control plane"}
		if why := h.voteOnly(runtime.GOARCH); why != "" {
			f = api.Finding{Check: "board", Result: api.FindingWrong, What: why, Do: "remove `candidate:` from its configuration: it can still vote"}
		} else if _, err := health.MemoryTotal(root); err != nil {
			f = api.Finding{Check: "board", Result: api.FindingUnknown, What: "its memory cannot be seen: " + err.Error(), Do: "`free -m` shows it: a control plane needs 1 GB"}
		}
		out = append(out, f, h.memoryCgroup())
	}
	return append(out, h.swap())
}

// memoryCgroup checks for the memory cgroup, without which no kubelet starts. The firmware of a
// Raspberry Pi disables it.
func (h hostRoot) memoryCgroup() api.Finding {
	f := api.Finding{Check: "memory cgroup", Result: api.FindingOK, What: "there"}
	if strings.Contains(" "+strings.TrimSpace(string(h.read("sys/fs/cgroup/cgroup.controllers")))+" ", " memory ") {
		return f
	}
	for line := range bytes.Lines(h.read("proc/cgroups")) {
		if w := strings.Fields(string(line)); len(w) == 4 && w[0] == "memory" && w[3] == "1" {
			return f
		}
	}
	if len(h.read("proc/cgroups")) == 0 && len(h.read("sys/fs/cgroup/cgroup.controllers")) == 0 {
		return api.Finding{Check: "memory cgroup", Result: api.FindingUnknown, What: "whether it is there cannot be seen", Do: "as root `cat /proc/cgroups` shows it: the line of memory has to end in 1"}
	}
	where := "the kernel's command line"
	if paths := CmdlineFiles(string(h)); len(paths) > 0 {
		where = "the line in " + strings.Join(paths, " and ")
	}
	return api.Finding{Check: "memory cgroup", Result: api.FindingWrong, What: "the kernel has none: kubelet and k3s do not start", Do: "add cgroup_enable=memory cgroup_memory=1 to " + where + ", and reboot"}
}

// PowerSave judges the answer of a wireless interface's driver. on means that the board sleeps
// between beacons: it answers late and misses multicast.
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

// Owners returns the first of the paths that does not belong to root, with its owner, for people;
// "" = there is none. They are files that the agent reads and puts in place.
func Owners(root string, paths ...string) string {
	for _, p := range paths {
		st, err := os.Stat(filepath.Join(root, p))
		if err != nil {
			continue
		}
		if sys, ok := st.Sys().(*syscall.Stat_t); ok && sys.Uid != 0 {
			return p + " belongs to uid " + strconv.Itoa(int(sys.Uid))
		}
	}
	return ""
}
