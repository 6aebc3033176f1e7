package health

import (
	"strconv"
	"strings"
)

// readBoard reads the device tree, which every Raspberry Pi has, or the DMI tables of a PC.
func readBoard(f *fileReader) Board {
	const tree = "/proc/device-tree/"
	const dmi = "/sys/class/dmi/id/"
	board := Board{
		Model:     f.readText(tree+"model", 80),
		Serial:    f.readText(tree+"serial-number", 32),
		Container: readContainer(f),
	}
	if revision, ok := f.readBigEndian32(tree + "system/linux,revision"); ok && revision != 0 {
		board.Revision = strconv.FormatUint(uint64(revision), 16)
	}
	if board.Model == "" {
		board.Model = strings.TrimSpace(f.readText(dmi+"sys_vendor", 40) + " " + f.readText(dmi+"product_name", 40))
	}
	return board
}

// readContainer returns the kind of container that this process runs in, or "" if it detects none.
func readContainer(f *fileReader) string {
	switch {
	case f.exists("/run/systemd/container"): // written by systemd as the first process
		return f.readText("/run/systemd/container", 32)
	case f.exists("/.dockerenv"):
		return "docker"
	case f.exists("/run/.containerenv"):
		return "podman"
	}
	return ""
}

func (b Board) isRaspberryPi() bool { return strings.HasPrefix(b.Model, "Raspberry Pi") }

// detectsUnderVoltage reports whether the board has the circuit that detects low voltage. The driver
// exists on all boards, but always reports 0 on those without the circuit: the Zero family and
// the first A and B (Raspberry Pi documentation, "Power supply warnings": all since the B+
// except the Zero range).
func (b Board) detectsUnderVoltage() bool {
	return b.isRaspberryPi() && !strings.Contains(b.Model, "Zero") &&
		!strings.HasPrefix(b.Model, "Raspberry Pi Model B Rev") && !strings.HasPrefix(b.Model, "Raspberry Pi Model A Rev")
}
