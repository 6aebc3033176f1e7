package systemd

import (
	"context"
	"slices"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
)

// online is reached when every interface has its address, or after two minutes if one has no cable. The units of k3s and
// of the kubelet are ordered after it.
const online = "network-online.target"

// hurryAfter is how long a start may take before hurry looks why.
const hurryAfter = time.Second

// hurry lets the start of a unit go on when it waits for nothing but [online]: whoever calls Start has a network that
// works. It looks until stop is called.
func (m *Manager) hurry(ctx context.Context, unit string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		t := time.NewTicker(hurryAfter)
		defer t.Stop()
		for again := true; again; {
			select {
			case <-ctx.Done():
				return
			case <-t.C:
				again = m.skipOnline(ctx, unit)
			}
		}
	}()
	return func() { cancel(); <-done }
}

// skipOnline reports whether another look may help. After an error the start just takes its time.
func (m *Manager) skipOnline(ctx context.Context, unit string) (again bool) {
	c, err := m.connect(ctx)
	if err != nil {
		return false
	}
	jobs, err := c.ListJobsContext(ctx)
	if err != nil || !slices.ContainsFunc(jobs, func(j dbus.JobStatus) bool { return j.Unit == unit && j.JobType == "start" && j.Status == "waiting" }) {
		return false
	}
	p, err := c.GetUnitPropertyContext(ctx, unit, "After")
	if err != nil {
		return false
	}
	after, _ := p.Value.Value().([]string)
	awaited := slices.DeleteFunc(jobs, func(j dbus.JobStatus) bool { return !slices.Contains(after, j.Unit) })
	if len(awaited) != 1 || awaited[0].Unit != online {
		return true
	}
	// systemd merges this into the job that waits, which has started all that the unit requires.
	_, _ = c.StartUnitContext(ctx, unit, "ignore-dependencies", nil)
	return false
}
