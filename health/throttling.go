package health

import (
	"context"
	"errors"
	"strings"
)

// The firmware of a Raspberry Pi slows the processor down without informing the kernel:
// cpuinfo_cur_freq is the frequency that the kernel has asked for last (raspberrypi/linux #5874).
// The firmware would answer through /dev/vcio. But who may ask it there may also have it run
// code, with all rights on the board, so the agent's unit hides that device.
var (
	errNoThrottling = errors.New("nothing on this host reports whether the processor is throttled")
	errFirmware     = errors.New("only the firmware knows whether it slows the processor down: " +
		"`vcgencmd get_throttled` asks it, and 0x0 means that it does not")
)

// collectThrottling reports whether the processor is slowed down to stay cool, by the kernel or by itself.
func (m *Monitor) collectThrottling(_ context.Context, r *Report) error {
	power := &r.Power
	for _, cooling := range r.Cooling {
		if state, ok := cooling.State.Get(); ok && limitsFrequency(cooling.Type) {
			power.recordThrottling(state > 0, "kernel")
		}
	}
	if m.inventory.throttleCountPath != "" {
		before := m.throttleCount
		m.throttleCount = m.files.readValue(m.inventory.throttleCountPath)
		if before.known && m.throttleCount.known {
			power.recordThrottling(m.throttleCount.number > before.number, "processor")
		}
	}
	switch {
	case power.Throttled != Yes && m.static.board.isRaspberryPi():
		power.Throttled = Maybe // the kernel does not know
		return errFirmware
	case power.Throttled == Maybe:
		return errNoThrottling
	}
	return nil
}

// limitsFrequency reports whether a type of cooling device works by slowing the processor down, unlike a fan.
func limitsFrequency(coolingType string) bool {
	return strings.HasPrefix(coolingType, "cpufreq-") || strings.HasPrefix(coolingType, "thermal-cpufreq-") || coolingType == "Processor"
}

// recordThrottling keeps the first source that reports throttling.
func (p *Power) recordThrottling(throttled bool, source string) {
	if p.Throttled == Yes {
		return
	}
	p.Throttled = TruthOf(throttled)
	if throttled {
		p.ThrottledBy = source
	}
}
