package systemd

import (
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
)

// Watchdog describes how PID 1 uses the hardware watchdog.
type Watchdog struct {
	Wanted  bool          // PID 1 should use one
	Runtime time.Duration // RuntimeWatchdogSec=; 0 = the time that the device has anyway ("default")
	Device  string        // the device that PID 1 has tried last; "" = none
	Pinged  bool          // the device got at least one sign of life: PID 1 uses it
}

// WatchdogDevice is a device in /sys/class/watchdog.
//
// The kernel of Raspberry Pi OS is built without its files (CONFIG_WATCHDOG_SYSFS), and so only
// reports the names.
type WatchdogDevice struct {
	Name     string // watchdog0
	Identity string // "Broadcom BCM2835 Watchdog timer"; without it the name of the hardware, "bcm2835-wdt"
	State    string // active, inactive; "" = the kernel does not report it
	Timeout  time.Duration
	Most     time.Duration // max_timeout; 0 = the kernel does not report it
}

// Watchdog returns the watchdog settings of PID 1.
func (m *Manager) Watchdog(ctx context.Context) (Watchdog, error) {
	conn, err := m.connect(ctx)
	if err != nil {
		return Watchdog{}, fmt.Errorf("ask systemd for its watchdog: %w", err)
	}
	const infinity = math.MaxUint64
	usec, _ := strconv.ParseUint(managerProperty(ctx, conn, "RuntimeWatchdogUSec"), 10, 64)
	lastPing, _ := strconv.ParseUint(managerProperty(ctx, conn, "WatchdogLastPingTimestampMonotonic"), 10, 64)
	watchdog := Watchdog{
		Wanted: usec > 0,
		Device: managerProperty(ctx, conn, "WatchdogDevice"),
		Pinged: lastPing > 0 && lastPing != infinity,
	}
	if err := ctx.Err(); err != nil { // or a question without an answer would count as a watchdog that is off
		return Watchdog{}, fmt.Errorf("ask systemd for its watchdog: %w", err)
	}
	if usec != infinity {
		watchdog.Runtime = time.Duration(usec) * time.Microsecond
	}
	return watchdog, nil
}

// managerProperty returns a property of PID 1 as plain text, or "" if this systemd is too old to have it.
func managerProperty(ctx context.Context, conn *dbus.Conn, name string) string {
	text, err := conn.GetManagerPropertyContext(ctx, name)
	if err != nil {
		return ""
	}
	// Strip the type or the quotes from the text form of a D-Bus value: `@t 10000000`, `"/dev/watchdog0"`.
	if i := strings.LastIndexByte(text, ' '); i >= 0 && strings.HasPrefix(text, "@") {
		text = text[i+1:]
	}
	return strings.Trim(text, `"`)
}

// WatchdogDevices lists the hardware watchdogs below sys ("/sys").
func WatchdogDevices(sys string) []WatchdogDevice {
	dirs, err := filepath.Glob(filepath.Join(sys, "class/watchdog/watchdog*"))
	if err != nil {
		return nil
	}
	var devices []WatchdogDevice
	for _, dir := range dirs {
		identity := readAttribute(dir, "identity")
		if identity == "" {
			if hardware, err := os.Readlink(filepath.Join(dir, "device")); err == nil {
				identity = filepath.Base(hardware)
			}
		}
		devices = append(devices, WatchdogDevice{
			Name:     filepath.Base(dir),
			Identity: identity,
			State:    readAttribute(dir, "state"),
			Timeout:  readSeconds(dir, "timeout"),
			Most:     readSeconds(dir, "max_timeout"),
		})
	}
	return devices
}

// readAttribute returns the text of a file in a sysfs directory, or "" if it is unreadable or implausibly long.
func readAttribute(dir, name string) string {
	const maxSize = 256
	content, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil || len(content) > maxSize {
		return ""
	}
	return strings.TrimSpace(string(content))
}

// readSeconds returns the number of seconds in a file in a sysfs directory, or 0 if it has none.
func readSeconds(dir, name string) time.Duration {
	seconds, err := strconv.Atoi(readAttribute(dir, name))
	if err != nil || seconds < 0 {
		return 0
	}
	return time.Duration(seconds) * time.Second
}
