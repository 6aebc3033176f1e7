package health

import "strings"

// advice returns what a person can do about a condition. For some conditions it depends on the reason, or on dirs, the
// directories whose file systems are affected. dirs is empty if they are not known.
func advice(t Type, reason string, dirs ...string) string {
	mounts := mountPoints(dirs)
	firstStep := ""
	if mounts == "" {
		mounts = "MOUNTPOINT"
		firstStep = "see with `df` and `df -i` which file system is full; "
	}
	switch t {
	case ReadOnlyRoot:
		if reason == "WritesFail" {
			return "look with `journalctl -u relevo` for what failed, and with `journalctl -k` for I/O errors"
		}
		return "look for I/O errors with `journalctl -k`; an SD card that did this once will do it again: replace it"
	case FilesystemErrorsGrowing:
		return "save what you need now, then replace the card or disk; `journalctl -k -g EXT4-fs` shows the errors"
	case FilesystemErrors:
		return "have the file system repaired at the next start (fsck.mode=force fsck.repair=yes on the kernel's command line); " +
			"if the errors come back, replace the card or disk"
	case DiskErrors:
		return "try another cable, port or power supply; if the errors go on, replace the drive: `journalctl -k` shows them"
	case DiskFull:
		return firstStep + "find what fills it with `du -xh " + mounts + " | sort -h | tail`, and remove it"
	case InodesFull:
		return firstStep + "find the folder of many small files with `du -x --inodes " + mounts + " | sort -n | tail`, and remove them"
	case DiskSlow:
		return "see with `iostat -x 5` what writes; an SD card that is slow without a cause is dying: " +
			"use a better one (class A2), an SSD or an eMMC"
	case CardWornOut:
		return "copy it to a new one soon: at the end of its life an eMMC refuses writes or loses data"
	case UnderVoltage:
		return "power supply too weak: use 5.1 V / 3 A (Pi 5: 5 A) and a short, thick cable; give USB disks a supply of their own"
	case Throttled:
		return "if the voltage is low, use a better power supply (5.1 V / 3 A) and a short cable; if it is hot, give it air or a heat sink"
	case Hot:
		return "give it air or a heat sink"
	case FanStopped:
		return "look whether the fan turns: if not, free its blades, check its plug, or replace it; if it does, its speed signal is faulty"
	case DiskHot:
		return "give the drive air or a heat sink: at this temperature it may switch itself off, or lose data"
	case MemoryPressure:
		return "see with `ps aux --sort -rss | head` what takes it; " +
			"compressed swap in memory helps small hosts (`apt install zram-tools`; Raspberry Pi OS 13 has it)"
	case ClockNotSynchronized:
		return "see the NTP service in `timedatectl`: if it is n/a, `sudo apt install systemd-timesyncd`; " +
			"if inactive, `sudo timedatectl set-ntp true`; " +
			"if active, no time server is reached: let a router or a host with a clock serve NTP"
	case ClockImplausible:
		return "a Pi has no clock that goes on without power: " +
			"let it reach a time server (`timedatectl` shows whether it does) or add an RTC module"
	case ClockJumped:
		return "see with `journalctl -t systemd-timesyncd -t chronyd -t ntpd` who set it; two programs that set the clock fight each other"
	case LinkFlapping:
		return "try another cable and another port of the switch; flapping at low voltage is the power supply"
	case LinkErrors:
		return "try another cable and another port of the switch"
	case WeakSignal:
		return "move it nearer to the access point, or use a cable; metal cases shield the antenna"
	case UnitFailed:
		return "`systemctl status` and `journalctl -u` of the unit tell why; `systemctl reset-failed` forgets it"
	}
	return ""
}

// Advice returns what a person can do about a condition if only its type is known.
func Advice(t Type) string { return advice(t, "") }

// Words describes a condition if only its type is known. It returns an unknown type unchanged.
func Words(t Type) string {
	switch t {
	case ReadOnlyRoot:
		return "its file system refuses writes"
	case FilesystemErrorsGrowing:
		return "its file system meets new errors"
	case DiskErrors:
		return "a drive answers with errors"
	case DiskFull:
		return "its disk is full"
	case InodesFull:
		return "its disk can take no more files"
	case DiskSlow:
		return "its disk is very slow"
	case ClockImplausible:
		return "its clock is impossible"
	case FilesystemErrors:
		return "its file system has met errors"
	case CardWornOut:
		return "its card is worn out"
	case UnderVoltage:
		return "its voltage is too low"
	case Throttled:
		return "its processor is slowed down"
	case Hot:
		return "it is too hot"
	case FanStopped:
		return "its fan stands still"
	case DiskHot:
		return "a drive is too hot"
	case MemoryPressure:
		return "its memory is nearly used up"
	case ClockNotSynchronized:
		return "its clock follows no time server"
	case ClockJumped:
		return "its clock was set"
	case LinkFlapping:
		return "a link comes and goes"
	case LinkErrors:
		return "packets are damaged on a link"
	case WeakSignal:
		return "its Wi-Fi is weak"
	case UnitFailed:
		return "a systemd unit has failed"
	}
	return string(t)
}

// mountPoints returns shell words that expand to the mount points of dirs. The advice searches the whole file system,
// because what fills it may lie outside the directory that was measured.
func mountPoints(dirs []string) string {
	var words []string
	for _, dir := range dirs {
		if dir != "/" {
			dir = "$(df --output=target " + dir + " | tail -1)"
		}
		words = append(words, dir)
	}
	return strings.Join(words, " ")
}
