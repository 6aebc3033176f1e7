package doctor

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/systemd"
)

// TestClockAdvice: what to type depends on the time service that a board has. `timedatectl set-ntp true` fails
// with "NTP not supported" on a board without one that systemd knows.
func TestClockAdvice(t *testing.T) {
	unit := func(name, load, active string) systemd.State {
		return systemd.State{Unit: name, Load: load, Active: active}
	}
	now := time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		units []systemd.State
		do    string
	}{
		"Raspberry Pi OS":           {[]systemd.State{unit("systemd-timesyncd.service", "loaded", "active"), unit("chrony.service", "not-found", "inactive")}, "`timedatectl timesync-status`"},
		"timesyncd is switched off": {[]systemd.State{unit("systemd-timesyncd.service", "loaded", "inactive")}, "`sudo systemctl enable --now systemd-timesyncd.service`"},
		"chrony in its place":       {[]systemd.State{unit("systemd-timesyncd.service", "not-found", "inactive"), unit("chrony.service", "loaded", "active")}, "`chronyc sources`"},
		"ntpsec, and a masked one":  {[]systemd.State{unit("systemd-timesyncd.service", "masked", "inactive"), unit("ntpsec.service", "loaded", "active")}, "`ntpq -p`"},
		"none":                      {[]systemd.State{unit("systemd-timesyncd.service", "not-found", "inactive")}, "`sudo apt install systemd-timesyncd`"},
		"systemd does not answer":   {nil, "`sudo apt install systemd-timesyncd`"},
	} {
		if f := judgeClock(now, true, c.units); f.Result != api.FindingWarning || !strings.HasPrefix(f.Do, c.do) {
			t.Errorf("%s: %+v", name, f)
		}
	}
	if do := health.Advice(health.ClockNotSynchronized); !strings.Contains(do, "`sudo apt install systemd-timesyncd`") {
		t.Errorf("relevo health: %s", do)
	}
	if f := judgeClock(now, false, nil); f.Result != api.FindingOK || f.Do != "" {
		t.Errorf("%+v", f)
	}
	if f := judgeClock(time.Unix(0, 0).UTC(), false, nil); f.Result != api.FindingWrong || !strings.Contains(f.What, "1970") || f.Do == "" {
		t.Errorf("%+v", f)
	}
}
