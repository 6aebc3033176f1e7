package health

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sys/unix"
)

// clockReading holds the wall clock and the monotonic clock at one moment.
type clockReading struct {
	wall  time.Time
	mono  time.Duration
	known bool
}

// maxClockGap is the longest time between the readings of the two clocks for which they can be compared.
const maxClockGap = 50 * time.Millisecond

// readClocks returns the wall clock, and how far it was set since the last measurement. A process that is held up
// between the two readings would take the delay for a step, so that round measures none and the next one covers it.
func (m *Monitor) readClocks() (at time.Time, step Value) {
	now := clockReading{mono: m.cfg.Clock(), known: true}
	at = m.cfg.Now()
	now.wall = at.Round(0) // without Go's monotonic reading
	if m.cfg.Clock()-now.mono > maxClockGap {
		return at, Value{}
	}
	previous := m.lastClocks
	m.lastClocks = now
	if !previous.known {
		return at, Value{}
	}
	wallElapsed := now.wall.Sub(previous.wall)
	monoElapsed := now.mono - previous.mono
	return at, Of((wallElapsed - monoElapsed).Seconds())
}

// maxSyncAge is the age from which a synchronisation no longer counts. systemd-timesyncd asks at
// least every 2048 s and touches its file each time, so by then five attempts have failed.
const maxSyncAge = 3 * time.Hour

var errNoSync = errors.New("cannot tell whether the clock follows a time server: " +
	"systemd-timesyncd does not run here, and the kernel does not answer or does not know")

// collectClock finds out whether the clock follows a time server, from systemd-timesyncd or else from the kernel.
func (m *Monitor) collectClock(_ context.Context, r *Report) error {
	r.Clock.RTC = m.static.rtc

	const dir = "/run/systemd/timesync"
	mark, err := m.files.stat(dir + "/synchronized")
	if err == nil && r.At.Sub(time.Unix(mark.Mtim.Unix())) < maxSyncAge {
		r.Clock.Synchronized = Yes
		return nil
	}
	// chrony and ntpd report only to the kernel. With ProtectClock= this process may not ask
	// it.
	switch m.system.unsynchronized() {
	case No:
		r.Clock.Synchronized = Yes
	case Yes:
		r.Clock.Synchronized = No
	default:
		if err != nil && !m.files.exists(dir) {
			return errNoSync
		}
		r.Clock.Synchronized = No // timesyncd runs, but has not succeeded recently
	}
	return nil
}

// kernelClockUnsynchronized asks the kernel whether its clock follows no time source.
func kernelClockUnsynchronized() Truth {
	var t unix.Timex // zero: only read
	state, err := unix.Adjtimex(&t)
	if err != nil {
		return Maybe
	}
	return TruthOf(state == unix.TIME_ERROR || t.Status&unix.STA_UNSYNC != 0)
}
