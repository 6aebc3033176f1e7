package health

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"
)

// maxHeatSensors limits the fans and the drive temperatures of a report.
const maxHeatSensors = 8

// fanFiles locates a fan that tells its speed.
type fanFiles struct {
	name               string
	device             sysfsDevice
	speedPath, pwmPath string
}

// addFan adds a device of the driver pwm-fan to the inventory, if it has a tachometer. The chips of PCs are left out:
// they also drive connectors without a fan.
func (m *Monitor) addFan(device sysfsDevice, dir, name string) {
	if speed := dir + "/fan1_input"; len(m.inventory.fans) < maxHeatSensors && m.files.exists(speed) {
		m.inventory.fans = append(m.inventory.fans, fanFiles{name: name, device: device, speedPath: speed, pwmPath: dir + "/pwm1"})
	}
}

// fullPWM is the value of pwm1 at full speed.
const fullPWM = 255

func (m *Monitor) collectFans(_ context.Context, r *Report) error {
	for _, files := range m.inventory.fans {
		if !m.verifyDevice(files.device) {
			continue
		}
		fan := Fan{Name: files.name, RPM: m.files.readValue(files.speedPath)}
		if pwm, ok := m.files.readValue(files.pwmPath).Get(); ok && pwm >= 0 && pwm <= fullPWM {
			fan.DrivePercent = Of(pwm * 100 / fullPWM)
		}
		r.Fans = append(r.Fans, fan)
	}
	return nil
}

// minDrivePercent is the drive below which a sound fan may stand. The first step of a Pi 5 is 29 %.
const minDrivePercent = 25

// checkFans looks for fans that stand still although they are driven.
func checkFans(f *findings, r *Report) {
	for i := range r.Fans {
		fan := &r.Fans[i]
		rpm, hasRPM := fan.RPM.Get()
		drive, hasDrive := fan.DrivePercent.Get()
		message := func() string { return "the fan does not turn when it is driven" }
		switch {
		case !hasRPM || !hasDrive:
			f.reportUnknown(fan.Name)
		case rpm > 0:
			f.reportGood(fan.Name)
		case drive >= minDrivePercent:
			f.reportBad(fan.Name, time.Minute, "StandsStill", message)
		default: // A broken fan is not mended when the board has cooled down.
			f.reportBorderline(fan.Name, "StandsStill", message)
		}
	}
}

// driveSensor locates the temperature of an NVMe as a whole, which is the one that its limit applies to.
type driveSensor struct {
	name     string
	path     string
	critical float64
}

// minCriticalCelsius is lower than the limit of any real drive.
const minCriticalCelsius = 50

// addDriveSensor adds a device of the driver nvme to the inventory, if the drive states a critical temperature. The
// kernel knows that without asking the drive.
func (m *Monitor) addDriveSensor(dir, name string) {
	critical, _ := m.files.readValue(dir + "/temp1_crit").Get()
	if critical /= 1000; critical < minCriticalCelsius || len(m.inventory.driveSensors) == maxHeatSensors {
		return
	}
	_ = m.files.eachName(dir+"/device", func(entry []byte) bool { // Without the block device, the sensor's name has to do.
		isDrive := bytes.HasPrefix(entry, []byte("nvme"))
		if isDrive {
			name = string(entry)
		}
		return !isDrive
	})
	m.inventory.driveSensors = append(m.inventory.driveSensors, driveSensor{name: name, path: dir + "/temp1_input", critical: critical})
}

// Each reading is a command to the drive: it wakes one that saves power, and blocks for a minute if the drive hangs.
const (
	driveHeatInterval = time.Minute
	driveHeatWait     = time.Second
)

// driveHeatMargin is how far below its limit a drive counts as cool again, in degrees.
const driveHeatMargin = 5

// driveHeat reads the temperatures of the drives, and holds them between two readings.
type driveHeat struct {
	last    []DriveTemperature
	due     time.Duration
	pending bool                    // a reading has not been taken from result yet
	result  chan []DriveTemperature // holds one
	files   *fileReader             // of that reading alone
	timeout *time.Timer
}

func newDriveHeat(root *fileReader) driveHeat {
	return driveHeat{result: make(chan []DriveTemperature, 1), files: &fileReader{dir: root.dir, fd: root.fd, buf: make([]byte, 32)}, timeout: time.NewTimer(0)}
}

// collectDriveHeat reports the temperatures of the drives. Only those near their limit are read in every round.
func (m *Monitor) collectDriveHeat(ctx context.Context, r *Report) error {
	heat := &m.driveHeat
	if len(heat.result) > 0 {
		<-heat.result // It is too old by now.
		heat.pending = false
	}
	now := m.cfg.Clock()
	isWarm := func(d DriveTemperature) bool { return d.Celsius.number >= d.Critical.number-driveHeatMargin }
	isDue := now >= heat.due || slices.ContainsFunc(heat.last, isWarm)
	switch {
	case len(m.inventory.driveSensors) == 0:
		heat.last = nil
	case isDue && !heat.pending:
		heat.due = now + driveHeatInterval
		heat.last = nil
		heat.pending = true
		go heat.read(m.inventory.driveSensors)
		heat.timeout.Reset(driveHeatWait)
		defer heat.timeout.Stop()
		select {
		case heat.last = <-heat.result:
			heat.pending = false
		case <-heat.timeout.C:
		case <-ctx.Done():
		}
	}
	r.DriveTemperatures = heat.last
	return nil
}

// read returns when the drives have answered, or the kernel has given them up.
func (h *driveHeat) read(sensors []driveSensor) {
	all := make([]DriveTemperature, len(sensors))
	for i, s := range sensors {
		all[i] = DriveTemperature{Name: s.name, Critical: Of(s.critical)}
		if milli, ok := h.files.readValue(s.path).Get(); ok && milli >= minCelsius*1000 && milli <= maxCelsius*1000 {
			all[i].Celsius = Of(milli / 1000)
		}
	}
	h.result <- all
}

// checkDriveHeat looks for drives that have reached their own critical temperature.
func checkDriveHeat(f *findings, r *Report) {
	for i := range r.DriveTemperatures {
		drive := &r.DriveTemperatures[i]
		celsius, hasCelsius := drive.Celsius.Get()
		critical, hasCritical := drive.Critical.Get()
		if !hasCelsius || !hasCritical {
			f.reportUnknown(drive.Name)
			continue
		}
		f.checkUpperLimit(drive.Name, celsius, limit{raise: critical, clear: critical - driveHeatMargin, after: 30 * time.Second}, "AboveCritical", func() string {
			return fmt.Sprintf("the drive %s is at %.0f °C, and its maker's limit is %.0f °C", drive.Name, celsius, critical)
		})
	}
}
