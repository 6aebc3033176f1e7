package doctor

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/systemd"
)

func TestWatchdogIsJudged(t *testing.T) {
	device := func(identity, state string, timeout, most time.Duration) []systemd.WatchdogDevice {
		return []systemd.WatchdogDevice{{Name: "watchdog0", Identity: identity, State: state, Timeout: timeout, Most: most}}
	}
	pi, bare := device("Broadcom BCM2835 Watchdog timer", "inactive", 15*time.Second, 0), device("bcm2835-wdt", "", 0, 0)
	old := device("Broadcom BCM2835 Watchdog timer", "inactive", 15*time.Second, 15*time.Second)
	armed := func(d time.Duration) systemd.Watchdog {
		return systemd.Watchdog{Wanted: true, Runtime: d, Device: "/dev/watchdog0", Pinged: true}
	}
	silent := systemd.Watchdog{Wanted: true, Runtime: time.Minute, Device: "/dev/watchdog0"}
	const minute, quarter = "RuntimeWatchdogSec=60\\n", "RuntimeWatchdogSec=15\\n"
	for name, tc := range map[string]struct {
		w            systemd.Watchdog
		devices      []systemd.WatchdogDevice
		kernel       [2]int
		cores        int
		result       string
		what, advice string
	}{
		"none":                         {systemd.Watchdog{}, nil, [2]int{6, 12}, 4, api.FindingWarning, "there is none", "dtparam=watchdog=on"},
		"not used":                     {systemd.Watchdog{}, pi, [2]int{6, 12}, 4, api.FindingWarning, "does not use it", minute},
		"not used, on a Zero":          {systemd.Watchdog{}, bare, [2]int{6, 12}, 1, api.FindingWarning, "does not use it", minute},
		"not used, old kernel":         {systemd.Watchdog{}, bare, [2]int{6, 1}, 4, api.FindingWarning, "does not use it", quarter},
		"not used, old kernel, a Zero": {systemd.Watchdog{}, old, [2]int{6, 1}, 1, api.FindingWarning, "does not use it", "install a kernel"},
		"another program":              {systemd.Watchdog{}, device("x", "active", time.Minute, 0), [2]int{6, 12}, 4, api.FindingOK, "armed by another program", ""},
		"armed":                        {armed(10 * time.Second), pi, [2]int{6, 1}, 4, api.FindingOK, "hangs for 10s", ""},
		"resets a Zero that reloads":   {armed(10 * time.Second), bare, [2]int{6, 12}, 1, api.FindingWrong, "may end in a reset", minute},
		"as Raspberry Pi OS arms it":   {armed(16 * time.Second), bare, [2]int{6, 12}, 1, api.FindingWrong, "may end in a reset", minute},
		"long enough for a Zero":       {armed(time.Minute), bare, [2]int{6, 12}, 1, api.FindingOK, "hangs for 1m0s", ""},
		"a PC with one core":           {armed(10 * time.Second), device("iTCO_wdt", "active", 10*time.Second, 613*time.Second), [2]int{6, 1}, 1, api.FindingOK, "hangs for 10s", ""},
		"the time of the device":       {armed(0), pi, [2]int{6, 12}, 4, api.FindingOK, "hangs for 15s", ""},
		"the time of the device, Zero": {armed(0), pi, [2]int{6, 12}, 1, api.FindingWrong, "may end in a reset", minute},
		"an unknown time":              {armed(0), bare, [2]int{6, 12}, 4, api.FindingOK, "resets a host that hangs", ""},
		"silently not armed":           {silent, pi, [2]int{6, 12}, 4, api.FindingWrong, "does not", minute},
		"silently not armed, old":      {silent, bare, [2]int{6, 1}, 4, api.FindingWrong, "does not", quarter},
		"perhaps too long":             {armed(time.Minute), bare, [2]int{6, 1}, 4, api.FindingWarning, "at most 15s", quarter},
		"a new kernel feeds it for us": {armed(time.Minute), pi, [2]int{6, 8}, 4, api.FindingOK, "armed", ""},
		"another host that holds less": {systemd.Watchdog{}, device("x", "inactive", 30*time.Second, 30*time.Second), [2]int{6, 12}, 4, api.FindingWarning, "does not use it", "RuntimeWatchdogSec=30\\n"},
	} {
		t.Run(name, func(t *testing.T) {
			f := judgeWatchdog(tc.w, tc.devices, tc.kernel, tc.cores)
			if f.Result != tc.result || !strings.Contains(f.What, tc.what) || !strings.Contains(f.Do, tc.advice) || (f.Do == "") != (tc.advice == "") {
				t.Errorf("%+v", f)
			}
			if _, after, ok := strings.Cut(f.Do, "/etc/systemd/system.conf.d/"); ok && after < "40-rpi-enable-watchdog.conf" {
				t.Errorf("Raspberry Pi OS wins over %s", after)
			}
		})
	}
}

func TestWatchdogDevices(t *testing.T) {
	sys := t.TempDir()
	dir, bare := filepath.Join(sys, "class/watchdog/watchdog0"), filepath.Join(sys, "class/watchdog/watchdog1")
	for _, d := range []string{dir, bare} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for name, text := range map[string]string{"identity": "Broadcom BCM2835 Watchdog timer\n", "state": "active\n", "timeout": "15\n", "max_timeout": "x\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink("../../../bcm2835-wdt", filepath.Join(bare, "device")); err != nil {
		t.Fatal(err)
	}
	want := []systemd.WatchdogDevice{{Name: "watchdog0", Identity: "Broadcom BCM2835 Watchdog timer", State: "active", Timeout: 15 * time.Second}, {Name: "watchdog1", Identity: "bcm2835-wdt"}}
	if got := systemd.WatchdogDevices(sys); !slices.Equal(got, want) {
		t.Errorf("%+v", got)
	}
	if n := systemd.WatchdogDevices(t.TempDir()); n != nil {
		t.Errorf("%+v", n)
	}
}

func TestFenceIsJudged(t *testing.T) {
	if f := checkFence(nil); f.Result != api.FindingOK {
		t.Errorf("none: %+v", f)
	}
	if f := checkFence([]string{"/bin/true"}); f.Result != api.FindingOK && os.Geteuid() == 0 {
		t.Errorf("a program of root's: %+v", f)
	}
	dir := t.TempDir() // below /tmp, to which everybody can write
	program := filepath.Join(dir, "plug")
	if err := os.WriteFile(program, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for path, part := range map[string]string{filepath.Join(dir, "none"): "no such file", dir: "is not a program", program: "is not a program"} {
		if f := checkFence([]string{path}); f.Result != api.FindingWrong || !strings.Contains(f.What, part) {
			t.Errorf("%s: %+v", path, f)
		}
	}
	if err := os.Chmod(program, 0o777); err != nil {
		t.Fatal(err)
	}
	if f := checkFence([]string{program}); f.Result != api.FindingWrong || !strings.Contains(f.What, "everybody") {
		t.Errorf("a program that everybody may write: %+v", f)
	}
}
