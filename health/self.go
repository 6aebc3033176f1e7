package health

import (
	"context"
	"errors"
	"runtime"

	"golang.org/x/sys/unix"
)

var errNoSelf = errors.New("there is no /proc/self")

// collectSelf measures the agent's own process.
func (m *Monitor) collectSelf(_ context.Context, r *Report) error {
	r.Agent.Goroutines = Of(float64(runtime.NumGoroutine()))
	const unlimited = 1 << 40
	var fileLimit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &fileLimit) == nil && fileLimit.Cur < unlimited {
		r.Agent.FilesMax = Of(float64(fileLimit.Cur))
	}
	descriptors := 0.0
	err := m.files.eachName("/proc/self/fd", func([]byte) bool {
		descriptors++
		return true
	})
	if err == nil {
		r.Agent.Files = Of(max(0, descriptors-1)) // without the one that lists the directory
	}
	text, err := m.files.read("/proc/self/statm")
	if err != nil {
		return replaceNotExist(err, errNoSelf)
	}
	var pages [2]float64 // total size, resident size
	if parseNumbers(text, pages[:]) == len(pages) {
		r.Agent.Memory = Of(pages[1] * m.system.pageSize)
	}
	return nil
}
