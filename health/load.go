package health

import (
	"context"
	"errors"
)

var (
	errNoLoad  = errors.New("there is no /proc/loadavg")
	errBadLoad = errors.New("/proc/loadavg does not begin with three loads")
)

func (m *Monitor) collectLoad(_ context.Context, r *Report) error {
	b, err := m.files.read("/proc/loadavg")
	if err != nil {
		return replaceNotExist(err, errNoLoad)
	}
	var loads [3]float64
	if parseNumbers(b, loads[:]) < len(loads) {
		return errBadLoad
	}
	r.Load1 = Of(loads[0])
	r.Load5 = Of(loads[1])
	r.Load15 = Of(loads[2])
	return nil
}
