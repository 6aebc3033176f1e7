package detect

import (
	"bytes"
	"path/filepath"
	"regexp"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// checkSwap warns of swap that writes to a disk, which wears out an SD card. It also warns of any swap on a host with a
// kubelet, which by default refuses to start with swap. The kubelet in k3s does start with it.
func (h hostRoot) checkSwap() api.Finding {
	swaps := h.read("proc/swaps")
	if len(swaps) == 0 { // it has a heading even without any swap
		return api.Finding{Check: "swap", Result: api.FindingUnknown, What: "/proc/swaps cannot be read", Do: "`free -m` shows whether there is any"}
	}
	var active, onDisk []string
	for line := range bytes.Lines(swaps) {
		fields := strings.Fields(string(line))
		if len(fields) < 5 || fields[0] == "Filename" {
			continue
		}
		active = append(active, fields[0])
		if file := h.zramBackingFile(fields[0]); file != "" {
			onDisk = append(onDisk, fields[0]+", which is written back to "+file+",")
		} else if !strings.Contains(fields[0], "zram") {
			onDisk = append(onDisk, fields[0])
		}
	}
	f := api.Finding{Check: "swap", Result: api.FindingOK, What: "none on a disk"}
	if len(onDisk) > 0 {
		f = api.Finding{Check: f.Check, Result: api.FindingWarning, What: strings.Join(onDisk, " and ") + " wears the card out, and stalls everything when memory gets short", Do: h.adviseSwap("zram")}
	}
	if len(active) > 0 && h.refusesSwap() {
		f = api.Finding{Check: f.Check, Result: api.FindingWarning, What: strings.Join(active, ", ") + " is on, and kubelet does not start with swap by default",
			Do: h.adviseSwap("none") + "; or write `failSwapOn: false` into /var/lib/kubelet/config.yaml"}
	}
	return f
}

// adviseSwap returns the advice to change the swap to mechanism, "zram" or "none". That choice exists only with
// rpi-swap, as in Raspberry Pi OS 13; elsewhere the advice is to switch swap off.
func (h hostRoot) adviseSwap(mechanism string) string {
	if h.exists("etc/rpi/swap.conf") || h.exists("usr/lib/rpi-swap") {
		return `printf '[Main]\nMechanism=` + mechanism + `\n' | sudo install -D -m 644 /dev/stdin /etc/rpi/swap.conf.d/90-relevo.conf, then reboot`
	}
	return "swapoff -a; then disable what makes it (dphys-swapfile, /etc/fstab)"
}

// zramBackingFile returns the file or disk to which a zram device writes pages that are seldom used. It returns "" if
// the device keeps everything in memory, or is no zram device.
func (h hostRoot) zramBackingFile(device string) string {
	name := filepath.Base(device)
	if !strings.HasPrefix(name, "zram") {
		return ""
	}
	backingDevice := strings.TrimSpace(string(h.read("sys/block/" + name + "/backing_dev")))
	if backingDevice == "none" {
		return ""
	}
	if file := strings.TrimSpace(string(h.read("sys/block/" + filepath.Base(backingDevice) + "/loop/backing_file"))); backingDevice != "" && file != "" {
		return file
	}
	return backingDevice
}

var swapAllowed = regexp.MustCompile(`(?m)^failSwapOn:\s*false\b`)

// refusesSwap reports whether a kubelet is installed here that does not start with swap.
func (h hostRoot) refusesSwap() bool {
	return (h.exists("usr/bin/kubelet") || h.exists("usr/local/bin/kubelet")) && !swapAllowed.Match(h.read("var/lib/kubelet/config.yaml"))
}
