package config

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestStartTimeout(t *testing.T) {
	for _, tt := range []struct {
		name  string
		board Board
		want  time.Duration
	}{
		{"a PC", Board{Cores: 8, MHz: 4000}, 2 * time.Minute},
		{"Pi 5", Board{Cores: 4, MHz: 2400}, 150 * time.Second},
		{"Pi 3 B+", Board{Cores: 4, MHz: 1400}, 4 * time.Minute},
		{"one core", Board{Cores: 1, MHz: 1400}, 450 * time.Second},
		{"a clock that nobody tells", Board{Cores: 4}, 330 * time.Second},
		{"rehearsed in 10 s", Board{Cores: 4, MHz: 1400, Ready: 10 * time.Second}, 2 * time.Minute},
		{"rehearsed in 70 s", Board{Cores: 4, MHz: 4000, Ready: 70 * time.Second}, 5 * time.Minute},
		{"rehearsed in an hour", Board{Cores: 4, MHz: 1400, Ready: time.Hour}, 15 * time.Minute},
	} {
		if got := tt.board.StartTimeout(); got != tt.want {
			t.Errorf("%s: %v, want %v", tt.name, got, tt.want)
		}
	}
}

func TestReadBoard(t *testing.T) {
	const rehearsed = `{"verified":{"ok":true},"rehearsed":{"ok":true,"depth":"control plane","ready_seconds":42.5}}`
	for _, tt := range []struct {
		name, file, text, checks string
		mhz                      int
		ready                    time.Duration
	}{
		{"a Raspberry Pi", "sys/devices/system/cpu/cpu0/cpufreq/cpuinfo_max_freq", "1400000\n", rehearsed, 1400, 42500 * time.Millisecond},
		{"a PC", "proc/cpuinfo", "processor\t: 0\ncpu MHz\t\t: 2096.013\n", "", 2096, 0},
		{"no clock", "proc/cpuinfo", "processor\t: 0\n", strings.Replace(rehearsed, "control plane", "database", 1), 0, 0},
		{"failed", "proc/cpuinfo", "", strings.Replace(rehearsed, `"rehearsed":{"ok":true`, `"rehearsed":{"ok":false`, 1), 0, 0},
		{"half a file", "proc/cpuinfo", "", rehearsed[:80], 0, 0},
		{"backwards", "proc/cpuinfo", "", strings.Replace(rehearsed, "42.5", "-3", 1), 0, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := t.TempDir()
			put(t, filepath.Join(root, tt.file), tt.text)
			put(t, filepath.Join(root, "checks.json"), tt.checks)
			b := ReadBoard(root, filepath.Join(root, "checks.json"))
			if b.MHz != tt.mhz || b.Ready != tt.ready || b.Cores < 1 {
				t.Errorf("%+v, want %d MHz, ready in %v", b, tt.mhz, tt.ready)
			}
		})
	}
}

// TestStartTimeoutByBoard checks that a timeout in the file wins, and that one from the board
// is never reported as waiting for a restart.
func TestStartTimeoutByBoard(t *testing.T) {
	load := func(api string, ready string) *Config {
		t.Helper()
		dir := t.TempDir()
		put(t, filepath.Join(dir, "relevo.yaml"), strings.Replace(k3s(api), head, head+"data_dir: "+dir+"\n", 1))
		put(t, filepath.Join(dir, "checks.json"), `{"rehearsed":{"ok":true,"depth":"control plane","ready_seconds":`+ready+`}}`)
		c, err := Load(filepath.Join(dir, "relevo.yaml"))
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	slow, slower, given := load("", "60"), load("", "120"), load("api: {start_timeout: 3m}", "120")
	for _, tt := range []struct {
		c    *Config
		want time.Duration
	}{{slow, 4 * time.Minute}, {slower, 8 * time.Minute}, {given, 3 * time.Minute}} {
		if got := tt.c.Candidate.ControlPlane.API.StartTimeout; got != tt.want {
			t.Errorf("%v, want %v", got, tt.want)
		}
		if text := "start_timeout: " + Short(tt.want) + "\n"; !strings.Contains(tt.c.YAML(), text) {
			t.Errorf("what holds does not have %q:\n%s", text, tt.c.YAML())
		}
	}
	slower.DataDir, given.DataDir = slow.DataDir, slow.DataDir
	if now, waiting := slow.Reload(slower); len(waiting) > 0 || now.Candidate.ControlPlane.API.StartTimeout != 4*time.Minute {
		t.Errorf("runs with %v, waits for a restart: %q", now.Candidate.ControlPlane.API.StartTimeout, waiting)
	}
	if _, waiting := slow.Reload(given); !reflect.DeepEqual(waiting, []string{"candidate.control_plane.api.start_timeout"}) {
		t.Errorf("waits for a restart: %q", waiting)
	}
}

func put(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
