package detect

import (
	"bytes"
	"path/filepath"
	"regexp"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// swap checks for swap that writes to a disk, and wears an SD card out, and for any swap beside a
// kubelet, which does not start with it by default. k3s has a kubelet of its own, which does.
func (h hostRoot) swap() api.Finding {
	swaps := h.read("proc/swaps")
	if len(swaps) == 0 { // it has a heading even without any swap
		return api.Finding{Check: "swap", Result: api.FindingUnknown, What: "/proc/swaps cannot be read", Do: "`free -m` shows whether there is any"}
	}
	var on, wears []string
	for line := range bytes.Lines(swaps) {
		w := strings.Fields(string(line))
		if len(w) < 5 || w[0] == "Filename" {
			continue
		}
		on = append(on, w[0])
		if file := h.writtenBack(w[0]); file != "" {
			wears = append(wears, w[0]+", which is written back to "+file+",")
		} else if !strings.Contains(w[0], "zram") {
			wears = append(wears, w[0])
		}
	}
	f := api.Finding{Check: "swap", Result: api.FindingOK, What: "none on a disk"}
	if len(wears) > 0 {
		f = api.Finding{Check: f.Check, Result: api.FindingWarning, What: strings.Join(wears, " and ") + " wears the card out, and stalls everything when memory gets short", Do: h.adviseSwap("zram")}
	}
	if len(on) > 0 && h.refusesSwap() {
		f = api.Finding{Check: f.Check, Result: api.FindingWarning, What: strings.Join(on, ", ") + " is on, and kubelet does not start with swap by default",
			Do: h.adviseSwap("none") + "; or write `failSwapOn: false` into /var/lib/kubelet/config.yaml"}
	}
	return f
}

// adviseSwap tells how to get another kind of swap. Raspberry Pi OS 13 makes it with rpi-swap.
func (h hostRoot) adviseSwap(mechanism string) string {
	if h.exists("etc/rpi/swap.conf") || h.exists("usr/lib/rpi-swap") {
		return `printf '[Main]\nMechanism=` + mechanism + `\n' | sudo install -D -m 644 /dev/stdin /etc/rpi/swap.conf.d/90-relevo.conf, then reboot`
	}
	return "swapoff -a; then disable what makes it (dphys-swapfile, /etc/fstab)"
}

// writtenBack returns the file or disk to which a zram device writes what is seldom used; "" = it
// keeps everything in memory.
func (h hostRoot) writtenBack(device string) string {
	name := filepath.Base(device)
	if !strings.HasPrefix(name, "zram") {
		return ""
	}
	to := strings.TrimSpace(string(h.read("sys/block/" + name + "/backing_dev")))
	if to == "none" {
		return ""
	}
	if file := strings.TrimSpace(string(h.read("sys/block/" + filepath.Base(to) + "/loop/backing_file"))); to != "" && file != "" {
		return file
	}
	return to
}

var swapAllowed = regexp.MustCompile(`(?m)^failSwapOn:\s*false\b`)

// refusesSwap reports whether a kubelet is installed here that does not start with swap.
func (h hostRoot) refusesSwap() bool {
	return (h.exists("usr/bin/kubelet") || h.exists("usr/local/bin/kubelet")) && !swapAllowed.Match(h.read("var/lib/kubelet/config.yaml"))
}
