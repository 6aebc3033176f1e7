package health

import (
	"strconv"
	"strings"
)

const chosenPower = "/proc/device-tree/chosen/power/"

// Bits of power_reset, which the power chip of a Pi 5 keeps across a reset.
const (
	resetOvervoltage = 1 << iota
	resetBrownout
	resetOverheat
	_ // switched by the enable line: an ordinary power cycle
	resetWatchdog
)

// Bits of PM_RSTS, the reset status of the processor on every Raspberry Pi, as the boot loader
// of the Pi 4 and 5 passes it on. Linux reboots through the watchdog, so a reboot and a hang
// look the same.
const (
	rstsWatchdogFull = 1 << 5
	rstsPowerOn      = 1 << 12
)

// cardReset in the bootstatus of a watchdog means that it has reset the host (WDIOF_CARDRESET).
// The watchdog of a Pi never sets it.
const cardReset = 0x20

// readBoot finds out why the kernel was started. It tries the most reliable source first.
func readBoot(f *fileReader) Boot {
	if hasCrashDump(f) {
		return Boot{Cause: BootCrash}
	}
	for _, name := range []string{"power_reset", "reset_event"} { // the first is the newer name
		bits, _ := f.readBigEndian32(chosenPower + name)
		switch {
		case bits&resetBrownout != 0:
			return Boot{Cause: BootBrownout}
		case bits&resetOverheat != 0:
			return Boot{Cause: BootOverheat}
		case bits&resetOvervoltage != 0:
			return Boot{Cause: BootOvervoltage}
		case bits&resetWatchdog != 0:
			return Boot{Cause: BootWatchdog}
		}
	}
	status := f.readText("/sys/class/watchdog/watchdog0/bootstatus", 20)
	if bits, err := strconv.ParseUint(status, 0, 32); err == nil && bits&cardReset != 0 {
		return Boot{Cause: BootWatchdog}
	}
	if bits, ok := f.readBigEndian32("/proc/device-tree/chosen/bootloader/rsts"); ok {
		switch {
		case bits&rstsWatchdogFull != 0:
			return Boot{Cause: BootRestart}
		case bits&rstsPowerOn != 0:
			return Boot{Cause: BootPowerOn}
		}
	}
	return Boot{}
}

// hasCrashDump reports whether the previous boot ended in a kernel crash that left its log in pstore. At each boot
// systemd-pstore moves such logs to an archive, which also holds those of earlier crashes.
func hasCrashDump(f *fileReader) bool {
	for _, name := range f.list("/sys/fs/pstore") {
		if strings.HasPrefix(name, "dmesg-") {
			return true
		}
	}
	// The clock may have been set since the boot, so the current time cannot show which files are from this boot.
	// This link was created when systemd-pstore started, and was stamped by the same clock as the files.
	pstoreStart, err := f.lstat("/run/systemd/units/invocation:systemd-pstore.service")
	if err != nil {
		return false
	}
	const archive = "/var/lib/systemd/pstore"
	for _, name := range f.list(archive) {
		// Messages in several parts are in a directory with a number as its name.
		if _, err := strconv.ParseUint(name, 10, 64); err != nil && !strings.HasPrefix(name, "dmesg-") {
			continue
		}
		if st, err := f.lstat(archive + "/" + name); err == nil && st.Mtim.Nano() >= pstoreStart.Mtim.Nano() {
			return true
		}
	}
	return false
}
