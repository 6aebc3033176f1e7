package doctor

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/systemd"
)

func checkWatchdog(ctx context.Context, m *systemd.Manager) api.Finding {
	w, err := m.Watchdog(ctx)
	if err != nil {
		return api.Finding{Check: "hardware watchdog", Result: api.FindingUnknown, What: err.Error(), Do: askSystemd}
	}
	return judgeWatchdog(w, systemd.WatchdogDevices("/sys"), kernel(), runtime.NumCPU())
}

// The watchdog of every Raspberry Pi holds 15 s. Since 6.8 the kernel feeds it for systemd, and
// allows any time. But it programs the remainder of a division by 16 s, and feeds it every 8 s:
// with 20 s the board is reset again and again. A minute leaves 12 s. Older kernels refuse more
// than 15 s; systemd then runs without a watchdog (systemd #27427, raspberrypi/linux #7432).
const (
	watchdogTime   = time.Minute
	watchdogOldMax = 15 * time.Second
)

// slowReload is how long `systemctl daemon-reload` may take on a Raspberry Pi with one core. PID
// 1 does not feed the watchdog meanwhile, and may have done so half of its time ago.
const slowReload = 14 * time.Second

// judgeWatchdog returns whether a host that hangs would be reset, and one that is only slow would
// not.
func judgeWatchdog(w systemd.Watchdog, devices []systemd.WatchdogDevice, kernel [2]int, cores int) api.Finding {
	f := api.Finding{Check: "hardware watchdog", Result: api.FindingWarning}
	oldKernel := kernel[0] < 6 || (kernel[0] == 6 && kernel[1] < 8)
	var most time.Duration // 0 = any time
	slow := false
	armed := w.Runtime
	for _, d := range devices {
		bcm := strings.Contains(strings.ToLower(d.Identity), "bcm2835")
		if d.Most > 0 {
			most = d.Most
		} else if bcm && oldKernel {
			most = watchdogOldMax
		}
		slow = slow || (bcm && cores == 1)
		if armed == 0 && strings.HasSuffix(w.Device, d.Name) {
			armed = d.Timeout
		}
	}
	do := watchdogAdvice(most, slow)
	switch {
	case len(devices) == 0 && w.Device == "":
		f.What = "there is none: a host that hangs is not reset"
		f.Do = "on a Raspberry Pi: dtparam=watchdog=on in config.txt; elsewhere: load the host's watchdog driver"
	case !w.Wanted:
		for _, d := range devices {
			if d.State == "active" {
				f.Result = api.FindingOK
				f.What = fmt.Sprintf("%s (%s) is armed by another program than systemd, with %v", d.Name, d.Identity, d.Timeout)
				return f
			}
		}
		f.What = "there is one, but systemd does not use it"
		f.Do = do
	case !w.Pinged:
		f.Result = api.FindingWrong
		f.What = fmt.Sprintf("systemd should use one (%v), but does not: another program uses the device, or the host does not support that time", w.Runtime)
		f.Do = "see `journalctl -b _PID=1 | grep -i watchdog`; " + do
	case most > 0 && w.Runtime > most:
		// Some older kernels have the correction, too.
		f.What = fmt.Sprintf("with kernel %d.%d this host may support at most %v, not %v: then systemd runs without a watchdog from the next boot on", kernel[0], kernel[1], most, w.Runtime)
		f.Do = "see `journalctl -b _PID=1 | grep -i watchdog`; if the time was refused: " + do
	case slow && armed > 0 && armed < 2*slowReload:
		f.Result = api.FindingWrong
		f.What = fmt.Sprintf("it resets this host after %v without a sign of life, and `systemctl daemon-reload` takes up to %v here: an upgrade may end in a reset", armed, slowReload)
		f.Do = do
	default:
		f.Result = api.FindingOK
		f.What = fmt.Sprintf("armed by systemd: %s resets a host that hangs", w.Device)
		if armed > 0 {
			f.What += fmt.Sprintf(" for %v", armed)
		}
	}
	return f
}

// watchdogAdvice tells how to arm a watchdog that holds no longer than most; 0 = any time.
func watchdogAdvice(most time.Duration, slow bool) string {
	// The drop-in with the last name wins, and Raspberry Pi OS has 40-rpi-enable-watchdog.conf.
	set := func(d time.Duration) string {
		return dropIn("system.conf.d/90-watchdog.conf", fmt.Sprintf("[Manager]\\nRuntimeWatchdogSec=%d\\n", int(d.Seconds()))) + " && sudo systemctl daemon-reload"
	}
	switch {
	case most > 0 && most < 2*slowReload && slow:
		return fmt.Sprintf("install a kernel from 6.8 on: with this one the watchdog holds %v at most, and `systemctl daemon-reload` takes longer on this host", most)
	case most > 0 && most < watchdogTime:
		return set(most)
	}
	return set(watchdogTime)
}

func kernel() (v [2]int) {
	var u unix.Utsname
	if unix.Uname(&u) == nil {
		fmt.Sscanf(unix.ByteSliceToString(u.Release[:]), "%d.%d", &v[0], &v[1])
	}
	return v
}
