package health

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
)

// sysfsDevice is a numbered device in /sys/class/hwmon or /sys/class/thermal. Its number may belong to another device
// after a restart, or after one was unplugged, so its name is read from namePath every time.
type sysfsDevice struct{ name, namePath string }

// sensor is a temperature sensor.
type sensor struct {
	device sysfsDevice // a hwmon device, or a thermal zone
	file   string
	rank   int // the index in cpuSensors; lower is better
}

// cpuSensors lists the names of sensors in the processor: Raspberry Pi and other ARM boards,
// Intel, AMD, virtual and old ones.
var cpuSensors = []string{"cpu_thermal", "cpu-thermal", "soc_thermal", "coretemp", "k10temp", "x86_pkg_temp", "acpitz"}

// A working processor is within these limits. A sensor that reports 0 or 200 is broken.
const (
	minCelsius = -40
	maxCelsius = 130
)

var (
	errNoSensor   = errors.New("this host has no temperature sensor")
	errBadSensors = errors.New("no sensor reports a possible temperature")
)

// maxSensors limits the work on a host with many sensors.
const maxSensors = 32

// findSensors adds the temperature sensors to the inventory, best first, and the fans and the voltage alarm of a Raspberry Pi.
func (m *Monitor) findSensors() {
	const hwmon = "/sys/class/hwmon/"
	for _, dir := range m.files.list(hwmon) {
		device := m.identifyDevice(hwmon + dir + "/name")
		switch device.name {
		case "":
			continue
		case "rpi_volt":
			m.inventory.voltage = device
			continue
		case "pwmfan":
			m.addFan(device, hwmon+dir, dir)
			continue
		case "nvme":
			m.addDriveSensor(hwmon+dir, dir)
			continue
		}
		_ = m.files.eachName(hwmon+dir, func(file []byte) bool { // A device that has disappeared has no sensors.
			if bytes.HasPrefix(file, []byte("temp")) && bytes.HasSuffix(file, []byte("_input")) {
				m.addSensor(sensor{device: device, file: hwmon + dir + "/" + string(file)})
			}
			return len(m.inventory.sensors) < maxSensors
		})
	}
	const thermal = "/sys/class/thermal/"
	for _, dir := range m.files.list(thermal) {
		if !strings.HasPrefix(dir, "thermal_zone") {
			continue
		}
		if device := m.identifyDevice(thermal + dir + "/type"); device.name != "" {
			m.addSensor(sensor{device: device, file: thermal + dir + "/temp"})
		}
	}
	slices.SortStableFunc(m.inventory.sensors, func(a, b sensor) int { return a.rank - b.rank })
}

// identifyDevice returns the device whose name is in the file namePath. The name is "" if the file cannot be read.
func (m *Monitor) identifyDevice(namePath string) sysfsDevice {
	return sysfsDevice{name: m.files.readText(namePath, 32), namePath: namePath}
}

// addSensor ranks a sensor by the name of its device, and adds it to the inventory unless that is full.
func (m *Monitor) addSensor(s sensor) {
	s.rank = slices.IndexFunc(cpuSensors, func(name string) bool { return strings.HasPrefix(s.device.name, name) })
	if s.rank < 0 {
		s.rank = len(cpuSensors)
	}
	if len(m.inventory.sensors) < maxSensors {
		m.inventory.sensors = append(m.inventory.sensors, s)
	}
}

// verifyDevice reports whether a device still has the name that it was found with. If not, it marks the inventory stale.
func (m *Monitor) verifyDevice(device sysfsDevice) bool {
	b, err := m.files.read(device.namePath)
	if first, _ := cutLine(b); err == nil && string(first) == device.name {
		return true
	}
	m.markStale()
	return false
}

// collectTemperature reports the highest temperature of the best kind of sensor that reports a
// possible value.
func (m *Monitor) collectTemperature(_ context.Context, r *Report) error {
	rank := -1
	for i, sensor := range m.inventory.sensors {
		if r.Temperature.known && sensor.rank != rank {
			break
		}
		isFirstOfDevice := i == 0 || sensor.device != m.inventory.sensors[i-1].device
		if isFirstOfDevice && !m.verifyDevice(sensor.device) {
			continue
		}
		millidegrees, err := m.files.readNumber(sensor.file)
		celsius := millidegrees / 1000
		isPossible := err == nil && celsius >= minCelsius && celsius <= maxCelsius && celsius != 0
		if isPossible && (!r.Temperature.known || celsius > r.Temperature.number) {
			r.Temperature = Of(celsius)
			rank = sensor.rank
		}
	}
	switch {
	case r.Temperature.known:
		return nil
	case len(m.inventory.sensors) > 0:
		return errBadSensors
	}
	return errNoSensor
}
