package health

import (
	"bytes"
	"context"
	"errors"
	"strconv"
)

var errNoPressure = errors.New("the kernel does not measure pressure: add psi=1 to its command line (cmdline.txt of a Raspberry Pi)")

// collectPressure reports how long tasks had to wait for the processor, for memory and for I/O.
func (m *Monitor) collectPressure(_ context.Context, r *Report) error {
	sources := []struct {
		path string
		to   *Pressure
	}{
		{"/proc/pressure/cpu", &r.Pressure.CPU},
		{"/proc/pressure/memory", &r.Pressure.Memory},
		{"/proc/pressure/io", &r.Pressure.IO},
	}
	var failure error
	for _, source := range sources {
		text, err := m.files.read(source.path)
		if err != nil {
			// A kernel that does not measure pressure may still have the files, and refuse to read them.
			failure = errNoPressure
			continue
		}
		parsePressure(text, source.to)
	}
	return failure
}

// parsePressure reads "some avg10=0.00 avg60=0.04 avg300=0.15 total=208", and the same for full.
// Averages are in percent, totals in microseconds.
func parsePressure(text []byte, to *Pressure) {
	for line, remaining := cutLine(text); line != nil; line, remaining = cutLine(remaining) {
		kind, rest := cutField(line)
		for word, rest := cutField(rest); len(word) > 0; word, rest = cutField(rest) {
			key, value, _ := bytes.Cut(word, []byte{'='})
			n, err := strconv.ParseFloat(string(value), 64)
			if err != nil || !(n >= 0) { // negative or NaN
				continue
			}
			share := Value{}
			if n <= 100 {
				share = Of(n)
			}
			switch string(kind) + " " + string(key) {
			case "some avg10":
				to.Some10 = share
			case "some avg60":
				to.Some60 = share
			case "full avg60":
				to.Full60 = share
			case "some total":
				to.SomeAll = Of(n / 1e6)
			case "full total":
				to.FullAll = Of(n / 1e6)
			}
		}
	}
}
