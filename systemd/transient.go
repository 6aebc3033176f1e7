package systemd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
	godbus "github.com/godbus/dbus/v5"
)

// Sandbox is a command that PID 1 runs once, in isolation: with its own network, which has only
// loopback; read-only file systems and kernel settings; an empty /run, /tmp and /var/log; no
// devices. It has the lowest priority for the processor and the disk, and is the first to be
// killed when memory is short.
type Sandbox struct {
	Name        string // the name of the service, without .service
	Description string
	Command     []string
	// Environment has the form NAME=value. EnvironmentFiles may be missing, and win over it.
	Environment      []string
	EnvironmentFiles []string
	Write            []string      // the directories that it may write to
	Memory           uint64        // the limit in bytes, if the kernel has memory cgroups; 0 = none
	Limit            time.Duration // the time after which it is killed
	BindsTo          string        // a unit; the command ends with it
}

// RunSandbox runs the command until it ends, or kills it when ctx ends.
func (m *Manager) RunSandbox(ctx context.Context, s Sandbox) error {
	unit := s.Name + ".service"
	type mount struct{ Path, Options string }
	type file struct {
		Path    string
		MayMiss bool
	}
	files := make([]file, len(s.EnvironmentFiles))
	for i, path := range s.EnvironmentFiles {
		files[i] = file{path, true}
	}
	v := godbus.MakeVariant
	props := []dbus.Property{
		dbus.PropDescription(s.Description),
		dbus.PropType("oneshot"), // the job ends with the command
		dbus.PropExecStart(s.Command, false),
		{Name: "Environment", Value: v(s.Environment)},
		{Name: "EnvironmentFiles", Value: v(files)},
		{Name: "CollectMode", Value: v("inactive-or-failed")},
		{Name: "TimeoutStartUSec", Value: v(uint64(s.Limit.Microseconds()))},
		{Name: "TimeoutStopUSec", Value: v(uint64(time.Second.Microseconds()))},
		{Name: "StandardOutput", Value: v("null")},
		{Name: "StandardError", Value: v("journal")}, // the error of a failed job points there
		{Name: "PrivateNetwork", Value: v(true)},
		{Name: "TemporaryFileSystem", Value: v([]mount{{"/run", "mode=0755"}, {"/var/log", "mode=0755"}})},
		{Name: "TasksMax", Value: v(uint64(512))},
		{Name: "OOMScoreAdjust", Value: v(int32(900))},
		{Name: "Nice", Value: v(int32(19))},
		{Name: "IOSchedulingClass", Value: v(int32(3))}, // idle
	}
	props = append(props, confined(s.Write)...)
	if s.Memory > 0 {
		props = append(props, dbus.Property{Name: "MemoryMax", Value: v(s.Memory)})
	}
	if s.BindsTo != "" {
		props = append(props, dbus.Property{Name: "BindsTo", Value: v([]string{s.BindsTo})}, dbus.Property{Name: "After", Value: v([]string{s.BindsTo})})
	}
	err := m.runJob(ctx, "run", unit, func(c *dbus.Conn, done chan<- string) (int, error) {
		return c.StartTransientUnitContext(ctx, unit, "fail", props, done)
	})
	if ctx.Err() != nil {
		err = errors.Join(err, m.EndSandbox(context.WithoutCancel(ctx), s.Name))
	} else if isError(err, "TransactionIsDestructive") { // The unit that it binds to is stopping.
		err = fmt.Errorf("%w: %w", err, ErrCanceled)
	} else if isError(err, "UnitExists") { // That of an earlier agent is slow to end, and may have touched the same files.
		err = errors.Join(fmt.Errorf("%w: %w", err, ErrCanceled), m.EndSandbox(ctx, s.Name))
	} else if err != nil && !errors.Is(err, ErrCanceled) && m.shuttingDown(ctx) {
		err = fmt.Errorf("%w; the host is shutting down: %w", err, ErrCanceled)
	}
	return err
}

// shuttingDown reports whether the host goes down. systemd then refuses new units, and ends those that run.
func (m *Manager) shuttingDown(ctx context.Context) bool {
	c, err := m.connect(ctx)
	if err != nil {
		return false
	}
	state, err := c.SystemStateContext(ctx)
	return err == nil && state.Value.Value() == "stopping"
}

// Service is a program that PID 1 runs until it is told to end it. It has this host's network, and may
// write only where it must.
type Service struct {
	Name        string // without .service
	Description string
	Command     []string
	Environment []string // NAME=value
	Write       []string // the directories that it may write to
	BindsTo     string   // a unit; the program ends with it
}

// StartService starts a program, and returns when it runs. EndSandbox ends it.
func (m *Manager) StartService(ctx context.Context, s Service) error {
	unit, v := s.Name+".service", godbus.MakeVariant
	props := []dbus.Property{
		dbus.PropDescription(s.Description),
		dbus.PropType("exec"),
		dbus.PropExecStart(s.Command, false),
		{Name: "Environment", Value: v(s.Environment)},
		{Name: "CollectMode", Value: v("inactive-or-failed")},
		{Name: "OOMScoreAdjust", Value: v(int32(900))},
		{Name: "BindsTo", Value: v([]string{s.BindsTo})},
		{Name: "After", Value: v([]string{s.BindsTo})},
	}
	props = append(props, confined(s.Write)...)
	return m.runJob(ctx, "start", unit, func(c *dbus.Conn, done chan<- string) (int, error) {
		return c.StartTransientUnitContext(ctx, unit, "fail", props, done)
	})
}

// confined keeps a service from everything that it need not touch. It may write to these directories only.
func confined(write []string) []dbus.Property {
	v := godbus.MakeVariant
	return []dbus.Property{
		{Name: "PrivateTmp", Value: v(true)},
		{Name: "PrivateDevices", Value: v(true)},
		{Name: "ProtectSystem", Value: v("strict")},
		{Name: "ProtectHome", Value: v("yes")},
		{Name: "NoNewPrivileges", Value: v(true)},
		{Name: "ReadWritePaths", Value: v(write)},
		{Name: "ProtectControlGroups", Value: v(true)},
		{Name: "ProtectKernelTunables", Value: v(true)},
		{Name: "ProtectKernelModules", Value: v(true)},
	}
}

// EndSandbox kills a command that RunSandbox or StartService has started, if it still runs.
func (m *Manager) EndSandbox(ctx context.Context, name string) error {
	unit := name + ".service"
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	c, err := m.connect(ctx)
	if err != nil {
		return fmt.Errorf("end %s: %w", unit, err)
	}
	_ = c.KillUnitWithTarget(ctx, unit, dbus.All, 9) // no such unit: it has ended
	done := make(chan string, 1)
	if _, err := c.StopUnitContext(ctx, unit, "replace", done); err != nil {
		if noSuchUnit(err) {
			return nil
		}
		return fmt.Errorf("end %s: %w", unit, err)
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("end %s: %w", unit, ctx.Err())
	}
}
