package schedule

import (
	"context"
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/config"
)

type fixedConfig struct{}

func (fixedConfig) Load() *config.Config      { return nil }
func (fixedConfig) Replaced() <-chan struct{} { return nil }

// writeZone writes a TZif file with one offset and no transitions.
func writeZone(t *testing.T, path string, offset time.Duration) {
	data := append([]byte("TZif"), make([]byte, 16)...)
	for _, n := range []int32{0, 0, 0, 0, 1, 4, int32(offset.Seconds())} {
		data = binary.BigEndian.AppendUint32(data, uint32(n))
	}
	if err := os.WriteFile(path, append(data, "\x00\x00TST\x00"...), 0o644); err != nil {
		t.Error(err)
	}
}

func TestZoneChangesWhileTheLoopSleeps(t *testing.T) {
	path := filepath.Join(t.TempDir(), "localtime")
	t.Setenv("TZ", ":"+path)
	window := config.Window{Days: [7]bool{true, true, true, true, true, true, true}, Begin: 7*time.Hour + 7*time.Minute, Length: 5 * time.Minute}
	for offset, want := range map[time.Duration]string{0: "07:07", 5*time.Hour + 45*time.Minute: "01:22", -3 * time.Hour: "10:07"} {
		synctest.Test(t, func(t *testing.T) { // it starts at midnight UTC
			writeZone(t, path, 0)
			time.AfterFunc(81*time.Minute, func() { writeZone(t, path, offset) })
			ctx, cancel := context.WithTimeout(t.Context(), 48*time.Hour)
			defer cancel()
			var runs []string
			Loop{Config: fixedConfig{}, Now: time.Now, Started: time.Now(),
				Next: func(_ *config.Config, now time.Time) time.Time {
					begin, _ := window.Next(now)
					return begin
				},
				Do: func(_ *config.Config, now time.Time) time.Duration {
					runs = append(runs, now.UTC().Format("15:04"))
					return window.Length
				},
			}.Run(ctx)
			if !slices.Equal(runs, []string{want, want}) {
				t.Errorf("with the offset %v it ran at %v UTC, want daily at %s", offset, runs, want)
			}
		})
	}
}

func TestUnscheduledLoopOnlyWakesForItsTrigger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 48*time.Hour)
		defer cancel()
		trigger := make(chan struct{}, 1)
		trigger <- struct{}{}
		start, runs := time.Now(), 0
		Loop{Config: fixedConfig{}, Now: time.Now, Started: start, Trigger: trigger,
			Next: func(_ *config.Config, now time.Time) time.Time {
				if !now.Equal(start) {
					t.Errorf("it woke at %v", now)
				}
				return time.Time{}
			},
			Do: func(*config.Config, time.Time) time.Duration {
				runs++
				return time.Hour
			},
		}.Run(ctx)
		if runs != 1 {
			t.Errorf("it ran %d times", runs)
		}
	})
}
