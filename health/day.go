package health

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// The size of a [Day].
const (
	DayStep   = 10 * time.Minute
	DayPoints = int(24 * time.Hour / DayStep)
	// EarlyStep is that of [Day.Early], which ends when it has DayPoints.
	EarlyStep  = 30 * time.Second
	earlyTime  = EarlyStep * time.Duration(DayPoints)
	dayChanges = 32
)

// Day is the last day of a host. It is kept in memory, so it begins when the agent starts.
type Day struct {
	Series // with a point for each DayStep
	// Early has a point for each EarlyStep while the day is too short for a chart; nil = that time is over.
	Early *Series `json:"early,omitempty"`
	// Changes has the newest conditions that began or ended, the oldest first.
	Changes []Change `json:"changes"`
}

// Series has the worst value of each step, the present one last.
type Series struct {
	Temperature  []Value `json:"temperature_celsius"`
	UnderVoltage []Value `json:"under_voltage"` // 0 or 1
	Disk         []Value `json:"disk_percent"`  // used, of the fullest one that can be written
	Memory       []Value `json:"memory_percent"`
	Load         []Value `json:"load"`
	CPU          []Value `json:"cpu_percent"`
	Traffic      []Value `json:"network_bytes_per_second"`

	step int // of the last point, counted on the monotonic clock
}

// with returns the day after one more round. It leaves d as it is, since others may be reading it.
func (d Day) with(now time.Duration, r Report, changes []Change) Day {
	all := slices.Clip(d.Changes)
	for _, c := range changes {
		if c.Status == Yes || c.Was == Yes {
			all = append(all, c)
		}
	}
	next := Day{Series: d.Series.with(int(now/DayStep), r), Changes: all[max(0, len(all)-dayChanges):]}
	if time.Duration(len(next.Load))*DayStep <= earlyTime {
		early := cmp.Or(d.Early, &Series{}).with(int(now/EarlyStep), r)
		next.Early = &early
	}
	return next
}

func (d Series) with(step int, r Report) Series {
	add := func(series []Value, v Value) []Value {
		more := min(max(0, step-d.step), DayPoints)
		if len(series) == 0 {
			more = 1
		}
		v.v = math.Round(v.v*100) / 100
		if last := len(series) - 1; more == 0 && higher(series[last], v) == series[last] {
			return series // most rounds bring no new maximum, and need no copy
		}
		series = slices.Concat(series, make([]Value, more))
		series[len(series)-1] = higher(series[len(series)-1], v)
		return series[max(0, len(series)-DayPoints):]
	}
	var disk Value
	for _, x := range r.Disks {
		if x.Meant != Yes {
			disk = higher(disk, usedPercent(x.Free, x.Total))
		}
	}
	low := map[Truth]Value{No: Of(0), Yes: Of(1)}[r.Power.UnderVoltage]
	return Series{
		Temperature: add(d.Temperature, r.Temperature), UnderVoltage: add(d.UnderVoltage, low), Disk: add(d.Disk, disk),
		Memory: add(d.Memory, usedPercent(r.MemoryAvailable, r.MemoryTotal)), Load: add(d.Load, r.Load1),
		CPU: add(d.CPU, r.CPUPercent), Traffic: add(d.Traffic, r.Traffic),
		step: step,
	}
}

func higher(a, b Value) Value {
	if !a.known || b.known && b.v > a.v {
		return b
	}
	return a
}

func usedPercent(free, total Value) Value {
	if !free.known || !total.known {
		return Value{}
	}
	return Of(100 - 100*free.v/total.v)
}

// Day returns the last day. The caller must not change it.
func (m *Monitor) Day() Day {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.day
}
