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
	// EarlyStep is the step of [Day.Early], which is dropped once it has DayPoints points.
	EarlyStep     = 30 * time.Second
	earlyDuration = EarlyStep * time.Duration(DayPoints)
	maxDayChanges = 32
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

// withReport returns the day extended by one round. It leaves d unchanged, since others may be reading it.
func (d Day) withReport(now time.Duration, r Report, changes []Change) Day {
	history := slices.Clip(d.Changes)
	for _, change := range changes {
		if change.Status == Yes || change.Was == Yes {
			history = append(history, change)
		}
	}
	next := Day{
		Series:  d.Series.withReport(int(now/DayStep), r),
		Changes: history[max(0, len(history)-maxDayChanges):],
	}
	if covered := time.Duration(len(next.Load)) * DayStep; covered <= earlyDuration {
		early := cmp.Or(d.Early, &Series{}).withReport(int(now/EarlyStep), r)
		next.Early = &early
	}
	return next
}

// withReport returns the series with the values of r merged into the point for step. It leaves s unchanged.
func (s Series) withReport(step int, r Report) Series {
	var fullestDisk Value
	for _, disk := range r.Disks {
		if disk.Meant != Yes {
			fullestDisk = maxValue(fullestDisk, usedPercent(disk.Free, disk.Total))
		}
	}
	underVoltage := map[Truth]Value{No: Of(0), Yes: Of(1)}[r.Power.UnderVoltage]
	newPoints := min(max(0, step-s.step), DayPoints)
	return Series{
		Temperature:  addSample(s.Temperature, newPoints, r.Temperature),
		UnderVoltage: addSample(s.UnderVoltage, newPoints, underVoltage),
		Disk:         addSample(s.Disk, newPoints, fullestDisk),
		Memory:       addSample(s.Memory, newPoints, usedPercent(r.MemoryAvailable, r.MemoryTotal)),
		Load:         addSample(s.Load, newPoints, r.Load1),
		CPU:          addSample(s.CPU, newPoints, r.CPUPercent),
		Traffic:      addSample(s.Traffic, newPoints, r.Traffic),
		step:         step,
	}
}

// addSample appends newPoints unknown points, and raises the last point to sample, rounded to two decimals. It returns
// at most the newest DayPoints, and never modifies the slice that it is given.
func addSample(points []Value, newPoints int, sample Value) []Value {
	if len(points) == 0 {
		newPoints = 1
	}
	sample.number = math.Round(sample.number*100) / 100
	if last := len(points) - 1; newPoints == 0 && maxValue(points[last], sample) == points[last] {
		return points // most rounds bring no new maximum, and need no copy
	}
	points = slices.Concat(points, make([]Value, newPoints))
	points[len(points)-1] = maxValue(points[len(points)-1], sample)
	return points[max(0, len(points)-DayPoints):]
}

// maxValue returns the greater of two values. A known value is greater than an unknown one.
func maxValue(a, b Value) Value {
	if !a.known || (b.known && b.number > a.number) {
		return b
	}
	return a
}

func usedPercent(free, total Value) Value {
	if !free.known || !total.known {
		return Value{}
	}
	return Of(100 - 100*free.number/total.number)
}

// Day returns the last day. The caller must not change it.
func (m *Monitor) Day() Day {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.day
}
