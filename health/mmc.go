package health

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"strings"
)

var errNoWear = errors.New("no drive of this host reports its wear or counts its errors: " +
	"SD cards never report wear, and their errors need kernel 6.0 and debugfs, those of USB disks 6.2")

// inspectDrive finds the file in which the kernel counts the errors of a drive, and reads the wear of an eMMC, which
// changes slowly.
func (m *Monitor) inspectDrive(d *drive) {
	deviceDir := "/sys/block/" + d.name + "/device/"
	controller, isMMC := strings.CutPrefix(d.name, "mmcblk")
	if !isMMC {
		// iotmo_cnt counts commands that were never answered. ioerr_cnt does not help: it counts every command
		// that did not end as "good", such as queries for SMART data or for a card in an empty reader.
		if m.files.exists(deviceDir + "iotmo_cnt") {
			d.errorsPath = deviceDir + "iotmo_cnt"
		}
		return
	}
	d.kind = m.files.readText(deviceDir+"type", 8)
	// Since Linux 4.6 the block device has the number of its host controller.
	if p := "/sys/kernel/debug/mmc" + controller + "/err_stats"; m.files.exists(p) {
		d.errorsPath = p
	}
	// Two estimates of the used life, for two kinds of cells: 1 = up to 10 %, … 10 = up to 100
	// %, 11 = more; 0 = not defined (JESD84-B50, registers 267 to 269 of the extended CSD).
	worst := 0.0
	for estimate := range strings.FieldsSeq(m.files.readText(deviceDir+"life_time", 20)) {
		if n, err := strconv.ParseUint(estimate, 0, 8); err == nil && n >= 1 && n <= 11 {
			worst = max(worst, float64(n))
		}
	}
	if worst > 0 {
		d.worn = Of(worst * 10)
	}
	if n, err := strconv.ParseUint(m.files.readText(deviceDir+"pre_eol_info", 8), 0, 8); err == nil && n >= 1 && n <= 3 {
		d.reserve = Of(float64(n))
	}
}

// collectWearAndErrors adds the wear and the error count to each drive in r. It fails if no drive reports either.
func (m *Monitor) collectWearAndErrors(_ context.Context, r *Report) error {
	anyKnown := false
	for i := range r.Drives {
		source := m.inventory.drives[i]
		d := &r.Drives[i]
		d.WornPercent = source.worn
		d.Reserve = source.reserve
		if source.errorsPath != "" {
			if text, err := m.files.read(source.errorsPath); err != nil {
				m.markStale()
			} else {
				d.Errors = parseErrorCount(text)
			}
		}
		anyKnown = anyKnown || d.WornPercent.known || d.Errors.known
	}
	if !anyKnown && len(m.inventory.drives) > 0 {
		return errNoWear
	}
	return nil
}

// parseErrorCount adds up the counters of err_stats ("# Data CRC Errors Occurred:\t 0"), or reads
// the single hexadecimal number of iotmo_cnt. It leaves out command timeouts and tuning, which
// are normal when the kernel looks for a card.
func parseErrorCount(text []byte) Value {
	if !bytes.HasPrefix(text, []byte("#")) {
		count, err := strconv.ParseUint(string(bytes.TrimSpace(text[:min(len(text), 32)])), 0, 32)
		if err != nil {
			return Value{}
		}
		return Of(float64(count))
	}
	var sum Value
	for line, remaining := cutLine(text); line != nil; line, remaining = cutLine(remaining) {
		name, rest, ok := bytes.Cut(line, []byte(":"))
		if !ok || bytes.Contains(name, []byte("Command Timeout")) || bytes.Contains(name, []byte("Tuning")) {
			continue
		}
		if count, ok := parseFirstNumber(rest); ok {
			sum = Of(sum.number + count)
		}
	}
	return sum
}
