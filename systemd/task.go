package systemd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
)

// Task is a program that PID 1 runs once, outside of this service. The limits of this service
// do not apply to it. It has its own limits on memory, processor and disk.
type Task struct {
	Unit        string // the name of the transient service: x.service
	Description string
	Identifier  string // the SyslogIdentifier= of its output in the journal
	Command     []string
	Env         []string // NAME=VALUE
	Input       []byte
	// Limit is the time after which all of its processes are killed.
	Limit time.Duration
}

// The limits of a task on a small host, and how many of its messages the journal keeps within
// ten minutes (a few times more if the disk has much space).
const (
	taskMemory       = 64 << 20 // where memory cgroups are on
	taskMaxProcesses = 64
	taskMessages     = 50
)

// properties returns the settings of the task's transient unit.
func (t Task) properties() []dbus.Property {
	return []dbus.Property{
		dbus.PropDescription(t.Description),
		dbus.PropType("oneshot"),
		dbus.PropExecStart(t.Command, false),
		property("Environment", t.Env),
		property("StandardInput", "data"),
		property("StandardInputData", t.Input),
		property("StandardOutput", "journal"),
		property("StandardError", "journal"),
		property("SyslogIdentifier", t.Identifier),
		property("LogRateLimitIntervalUSec", microseconds(10*time.Minute)),
		property("LogRateLimitBurst", uint32(taskMessages)),
		property("TimeoutStartUSec", microseconds(t.Limit)),
		property("TimeoutStopUSec", microseconds(time.Second)),
		property("KillMode", "control-group"),
		property("MemoryMax", uint64(taskMemory)),
		property("TasksMax", uint64(taskMaxProcesses)),
		property("CPUWeight", uint64(20)),
		property("IOWeight", uint64(20)),
		property("Nice", int32(10)),
		property("OOMScoreAdjust", int32(500)),
		property("LimitCORE", uint64(0)),
		property("CollectMode", "inactive-or-failed"),
	}
}

// RunTask runs a task and waits for its end. The error says how it failed; its output is in
// the journal. If ctx ends first, the task continues within its limit.
func (m *Manager) RunTask(ctx context.Context, t Task) error {
	conn, err := m.connect(ctx)
	if err != nil {
		return fmt.Errorf("run %s: %w", t.Command[0], err)
	}
	props := t.properties()
	done := make(chan string, 1)
	start := func() error {
		_, err := conn.StartTransientUnitContext(ctx, t.Unit, "fail", props, done)
		return err
	}
	begin := time.Now()
	err = start()
	if isError(err, "UnitExists") {
		// An earlier agent has started it, for an older event.
		if err = m.Stop(ctx, t.Unit); err == nil {
			err = start()
		}
	}
	if err != nil {
		return fmt.Errorf("run %s as %s: %w", t.Command[0], t.Unit, err)
	}
	result, err := waitForJob(ctx, conn, done)
	switch {
	case err != nil:
		return err
	case result == "done":
		return nil
	case result == "timeout", result == "failed" && time.Since(begin) >= t.Limit: // systemd 252 reports a timeout as "failed"
		return fmt.Errorf("it was killed after %v", t.Limit)
	case result == "failed":
		return errors.New("it failed")
	default:
		return fmt.Errorf("systemd says %q", result)
	}
}
