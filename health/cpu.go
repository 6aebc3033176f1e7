package health

import (
	"bytes"
	"context"
	"errors"
)

// cpuTimes holds the ticks of all cores since boot.
type cpuTimes struct {
	busy, wait, all float64
	known           bool
}

var (
	errNoStat = errors.New("there is no /proc/stat")
	errNoCPU  = errors.New("/proc/stat has no processor times")
)

// collectCPU reports the number of cores, and how they have spent their time since the previous round.
func (m *Monitor) collectCPU(_ context.Context, r *Report) error {
	before := m.cpu
	m.cpu = cpuTimes{}
	text, err := m.files.read("/proc/stat")
	if err != nil {
		return replaceNotExist(err, errNoStat)
	}
	now, cores := parseCPUTimes(text)
	if cores == 0 || !now.known {
		return errNoCPU
	}
	r.CPUs = Of(float64(cores))
	m.cpu = now
	busy := now.busy - before.busy
	wait := max(0, now.wait-before.wait) // this counter may go back
	all := now.all - before.all
	if before.known && all > 0 && busy >= 0 {
		r.CPUPercent = Of(min(100, 100*busy/all))
		r.IOWaitPercent = Of(min(100, 100*wait/all))
	}
	return nil
}

// parseCPUTimes parses the start of /proc/stat: the line "cpu" with the totals, and a line "cpuN" for each core.
// The totals include cores that have been switched off.
func parseCPUTimes(text []byte) (times cpuTimes, cores int) {
	// The columns. The time of virtual machines is part of user.
	const (
		user = iota
		nice
		system
		idle
		iowait
		irq
		softirq
		steal
	)
	for line, remaining := cutLine(text); line != nil; line, remaining = cutLine(remaining) {
		if !bytes.HasPrefix(line, []byte("cpu")) {
			break
		}
		name, rest := cutField(line)
		var ticks [steal + 1]float64
		if string(name) != "cpu" {
			cores++
		} else if parseNumbers(rest, ticks[:]) > iowait {
			times.busy = ticks[user] + ticks[nice] + ticks[system] + ticks[irq] + ticks[softirq] + ticks[steal]
			times.wait = ticks[iowait]
			times.all = times.busy + ticks[idle] + ticks[iowait]
			times.known = times.all > 0
		}
	}
	return times, cores
}
