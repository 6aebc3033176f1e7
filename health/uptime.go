package health

import (
	"context"
	"errors"
)

var (
	errNoUptime  = errors.New("there is no /proc/uptime")
	errBadUptime = errors.New("/proc/uptime does not begin with seconds")
)

func (m *Monitor) collectUptime(_ context.Context, r *Report) error {
	b, err := m.files.read("/proc/uptime")
	if err != nil {
		return replaceNotExist(err, errNoUptime)
	}
	const maxUptime = 10_000 * 24 * 60 * 60 // ten thousand days
	seconds, ok := parseFirstNumber(b)
	if !ok || seconds > maxUptime {
		return errBadUptime
	}
	r.Uptime = Of(seconds)
	return nil
}
