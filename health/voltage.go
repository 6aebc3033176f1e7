package health

import (
	"context"
	"errors"
	"strings"
	"time"
)

// voltagePoll sets how often the alarm is read. The kernel asks the firmware every 2 s whether
// the voltage has fallen since the last time (drivers/hwmon/raspberrypi-hwmon.c), and the alarm
// covers only that time. Reading it less often would miss most short dips.
const voltagePoll = 2 * time.Second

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

func (m *Monitor) hasVoltage() bool {
	m.round.Lock()
	defer m.round.Unlock()
	return m.inventory.voltage.path != "" && m.static.board.tellsVoltage()
}

// peekVoltage reads the alarm between two rounds.
func (m *Monitor) peekVoltage() {
	m.round.Lock()
	defer m.round.Unlock()
	_ = m.lookVoltage() // the next round reports the error
}

func (m *Monitor) lookVoltage() error {
	h := m.inventory.voltage
	if h.path == "" || !m.sameDevice(h) {
		return errNoVoltage
	}
	n, err := m.files.number(strings.TrimSuffix(h.path, "name") + "in0_lcrit_alarm")
	if err != nil || n != 0 && n != 1 {
		return errBadVoltage
	}
	alarm := n == 1
	if alarm && !m.voltage.alarm {
		m.voltage.count++
	}
	m.voltage.alarm = alarm
	m.voltage.seen = m.voltage.seen || alarm
	return nil
}

func (m *Monitor) collectVoltage(_ context.Context, r *Report) error {
	if m.inventory.voltage.path != "" && !m.static.board.tellsVoltage() {
		return errNoDetector
	}
	if err := m.lookVoltage(); err != nil {
		return err
	}
	r.Power.UnderVoltage, r.Power.UnderVoltages = TruthOf(m.voltage.seen), Of(m.voltage.count)
	m.voltage.seen = false
	return nil
}
