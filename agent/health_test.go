package agent

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/health"
)

// TestThresholds: the defaults in the configuration are those of package health, which explains them, and
// each key changes one threshold.
func TestThresholds(t *testing.T) {
	parse := func(text string) health.Thresholds {
		c, err := config.Parse(strings.NewReader("cluster: home\nnode: n1\n"+text), "test")
		if err != nil {
			t.Fatal(err)
		}
		got := healthThresholds(c.Health)
		if err := got.Validate(); err != nil {
			t.Errorf("%s: %v", text, err)
		}
		return got
	}
	std := health.DefaultThresholds()
	if got := parse(""); got != std {
		t.Errorf("the defaults are %+v, those of health %+v", got, std)
	}
	for text, change := range map[string]func(*health.Thresholds){
		"disk_free_percent: 12":    func(t *health.Thresholds) { t.DiskFreeShare = 0.12 },
		"disk_free_mb: 100":        func(t *health.Thresholds) { t.DiskFreeBytes = 100 << 20 },
		"inodes_free_percent: 7":   func(t *health.Thresholds) { t.InodesFreeShare = 0.07 },
		"slow_write: 2s":           func(t *health.Thresholds) { t.SlowWriteSeconds = 2 },
		"drive_errors: 9":          func(t *health.Thresholds) { t.DriveErrors = 9 },
		"worn_percent: 70":         func(t *health.Thresholds) { t.WornPercent = 70 },
		"hot_celsius: 70":          func(t *health.Thresholds) { t.HotCelsius = 70 },
		"memory_free_percent: 10":  func(t *health.Thresholds) { t.MemoryFreeShare = 0.1 },
		"memory_stall_percent: 30": func(t *health.Thresholds) { t.MemoryStallPercent = 30 },
		"unsynced_for: 1h":         func(t *health.Thresholds) { t.UnsyncedFor = time.Hour },
		"clock_jump: 1m":           func(t *health.Thresholds) { t.JumpSeconds = 60 },
		"carrier_changes: 20":      func(t *health.Thresholds) { t.CarrierChanges = 20 },
		"link_error_percent: 4":    func(t *health.Thresholds) { t.LinkErrorShare = 0.04 },
		"weak_signal_dbm: -80":     func(t *health.Thresholds) { t.WeakDBm = -80 },
	} {
		want := std
		change(&want)
		if got := parse("health: {" + text + "}\n"); got != want {
			t.Errorf("%s: %+v", text, got)
		}
	}
}
