package health

import (
	"bytes"
	"context"
	"errors"
	"strconv"
)

var errNoWireless = errors.New("the kernel does not report the Wi-Fi signal: there is no /proc/net/wireless")

// collectWiFi adds the signal level from /proc/net/wireless to the Wi-Fi links in r.
func (m *Monitor) collectWiFi(_ context.Context, r *Report) error {
	text, err := m.files.read("/proc/net/wireless")
	if err != nil {
		for _, l := range r.Links {
			if isWireless(l.Name) {
				return replaceNotExist(err, errNoWireless)
			}
		}
		return nil // a host without Wi-Fi
	}
	for line, remaining := cutLine(text); line != nil; line, remaining = cutLine(remaining) {
		name, columns, ok := cutLinkName(line)
		for i := range r.Links {
			if ok && string(name) == r.Links[i].Name {
				r.Links[i].Signal = parseSignal(columns)
			}
		}
	}
	return nil
}

// parseSignal returns the signal level in dBm from the columns of /proc/net/wireless, "0000   55.  -55.  -256 …".
// Some drivers report the level as an unsigned byte. Others report a percentage, which counts as unknown.
func parseSignal(columns []byte) Value {
	_, columns = cutField(columns) // state
	_, columns = cutField(columns) // quality
	word, _ := cutField(columns)
	level, err := strconv.ParseFloat(string(bytes.TrimSuffix(word, []byte{'.'})), 64)
	if err != nil {
		return Value{}
	}
	if level > 100 && level < 256 {
		level -= 256
	}
	if level < -120 || level >= 0 {
		return Value{} // 0 while it is not connected
	}
	return Of(level)
}
