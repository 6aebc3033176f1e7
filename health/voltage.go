package health

import (
	"context"
	"errors"
	"strings"
	"time"
)

// voltagePollInterval sets how often the alarm is read. The kernel asks the firmware every 2 s whether
// the voltage has fallen since the last time (drivers/hwmon/raspberrypi-hwmon.c), and the alarm
// covers only that time. Reading it less often would miss most short dips.
const voltagePollInterval = 2 * time.Second

// underVoltage holds what is remembered between two reads.
type underVoltage struct {
	alarm bool // at the last read
	seen  bool // the alarm was on since the last round
	count float64
}

var (
	errNoVoltage  = errors.New("this host has no sensor for low voltage")
	errNoDetector = errors.New("this host has no circuit that detects low voltage: the Zero family and the first A and B lack it")
	errBadVoltage = errors.New("the sensor for low voltage reports neither yes nor no")
)

// hasVoltageAlarm reports whether the host has an under-voltage alarm that works.
func (m *Monitor) hasVoltageAlarm() bool {
	m.roundMu.Lock()
	defer m.roundMu.Unlock()
	return m.inventory.voltage.namePath != "" && m.static.board.detectsUnderVoltage()
}

// pollVoltageAlarm reads the alarm between two rounds.
func (m *Monitor) pollVoltageAlarm() {
	m.roundMu.Lock()
	defer m.roundMu.Unlock()
	_ = m.readVoltageAlarm() // the next round reports the error
}

// readVoltageAlarm reads the under-voltage alarm into m.voltage. The caller holds m.roundMu.
func (m *Monitor) readVoltageAlarm() error {
	device := m.inventory.voltage
	if device.namePath == "" || !m.verifyDevice(device) {
		return errNoVoltage
	}
	flag, err := m.files.readNumber(strings.TrimSuffix(device.namePath, "name") + "in0_lcrit_alarm")
	if err != nil || (flag != 0 && flag != 1) {
		return errBadVoltage
	}
	alarm := flag == 1
	if alarm && !m.voltage.alarm {
		m.voltage.count++
	}
	m.voltage.alarm = alarm
	m.voltage.seen = m.voltage.seen || alarm
	return nil
}

// collectVoltage reports whether the voltage was too low at any time since the previous round.
func (m *Monitor) collectVoltage(_ context.Context, r *Report) error {
	if m.inventory.voltage.namePath != "" && !m.static.board.detectsUnderVoltage() {
		return errNoDetector
	}
	if err := m.readVoltageAlarm(); err != nil {
		return err
	}
	r.Power.UnderVoltage = TruthOf(m.voltage.seen)
	r.Power.UnderVoltages = Of(m.voltage.count)
	m.voltage.seen = false
	return nil
}
