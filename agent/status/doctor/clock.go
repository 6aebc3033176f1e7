package doctor

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/systemd"
)

// timeServices are the programs that set the clocks of Debian and Raspberry Pi OS, and what shows whether they
// reach a time server. `timedatectl set-ntp` knows only those that have a list in ntp-units.d.
var timeServices = []struct{ unit, show string }{
	{"systemd-timesyncd.service", "timedatectl timesync-status"},
	{"chrony.service", "chronyc sources"},
	{"ntpsec.service", "ntpq -p"},
	{"ntp.service", "ntpq -p"},
	{"openntpd.service", "ntpctl -s all"},
}

// checkClock asks the kernel whether the clock is synchronized: certificates depend on the time.
func checkClock(ctx context.Context, m *systemd.Manager) api.Finding {
	var tx unix.Timex
	state, err := unix.Adjtimex(&tx)
	if err != nil {
		return api.Finding{Check: "clock", Result: api.FindingUnknown, What: err.Error(), Do: "see with `timedatectl` whether the clock is synchronized"}
	}
	var units []systemd.State
	for _, s := range timeServices {
		if u, err := m.State(ctx, s.unit); err == nil {
			units = append(units, u)
		}
	}
	const unsync = 5 // TIME_ERROR, adjtimex(2)
	return judgeClock(time.Now(), state == unsync, units)
}

func judgeClock(now time.Time, unsynchronized bool, units []systemd.State) api.Finding {
	switch {
	case now.Year() < 2026:
		return api.Finding{
			Check:  "clock",
			Result: api.FindingWrong,
			What:   "it shows " + now.Format(time.DateTime) + ": certificates are not valid yet",
			Do:     adviseTime(units),
		}
	case unsynchronized:
		return api.Finding{Check: "clock", Result: api.FindingWarning, What: "it is not synchronized", Do: adviseTime(units)}
	}
	return api.Finding{Check: "clock", Result: api.FindingOK, What: "synchronized"}
}

// adviseTime tells what to do on a host whose clock follows no time server. units has the state of the time
// services.
func adviseTime(units []systemd.State) string {
	first := func(is func(systemd.State) bool) (unit, show string) {
		for _, s := range timeServices {
			if slices.ContainsFunc(units, func(u systemd.State) bool { return u.Unit == s.unit && u.Load == "loaded" && is(u) }) {
				return s.unit, s.show
			}
		}
		return "", ""
	}
	if _, show := first(func(u systemd.State) bool { return !u.Down() }); show != "" {
		return "`" + show + "` shows which time servers it tries: give it one that this host can reach"
	}
	if unit, _ := first(func(systemd.State) bool { return true }); unit != "" {
		return "`sudo systemctl enable --now " + unit + "`"
	}
	return "`sudo apt install systemd-timesyncd`: no program sets the clock of this host"
}
