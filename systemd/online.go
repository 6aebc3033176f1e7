package systemd

import (
	"context"
	"slices"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
)

// networkOnlineTarget is reached when every interface has its address, or after two minutes if one has no cable. The units of k3s and
// of the kubelet are ordered after it.
const networkOnlineTarget = "network-online.target"

// startCheckInterval is the interval at which a pending start is checked.
const startCheckInterval = time.Second

// watchForOnlineWait watches the start of a unit in the background until stop is called. If the start waits only for
// network-online.target, it makes the start go on: whoever calls Start has a network that works.
func (m *Manager) watchForOnlineWait(ctx context.Context, unit string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		ticker := time.NewTicker(startCheckInterval)
		defer ticker.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
			}
			if checkAgain := m.skipOnlineWait(ctx, unit); !checkAgain {
				return
			}
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

// skipOnlineWait starts a unit at once if its start job waits only for network-online.target. It returns true if the job
// waits for something else, so that a later check may help. After an error the start just takes its time.
func (m *Manager) skipOnlineWait(ctx context.Context, unit string) (again bool) {
	conn, err := m.connect(ctx)
	if err != nil {
		return false
	}
	isWaitingStart := func(j dbus.JobStatus) bool { return j.Unit == unit && j.JobType == "start" && j.Status == "waiting" }
	jobs, err := conn.ListJobsContext(ctx)
	if err != nil || !slices.ContainsFunc(jobs, isWaitingStart) {
		return false
	}
	p, err := conn.GetUnitPropertyContext(ctx, unit, "After")
	if err != nil {
		return false
	}
	after, _ := p.Value.Value().([]string)
	awaited := slices.DeleteFunc(jobs, func(j dbus.JobStatus) bool { return !slices.Contains(after, j.Unit) })
	if len(awaited) != 1 || awaited[0].Unit != networkOnlineTarget {
		return true
	}
	// systemd merges this into the job that waits, which has started all that the unit requires.
	_, _ = conn.StartUnitContext(ctx, unit, "ignore-dependencies", nil)
	return false
}
