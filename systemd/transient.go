package systemd

import (
	"context"
	"errors"
	"fmt"
	"syscall"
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

// property returns a setting of a transient unit. The Go type of value must match the D-Bus type of the setting.
func property(name string, value any) dbus.Property {
	return dbus.Property{Name: name, Value: godbus.MakeVariant(value)}
}

func microseconds(d time.Duration) uint64 { return uint64(d.Microseconds()) }

// properties returns the settings of the sandbox's transient unit.
func (s Sandbox) properties() []dbus.Property {
	type mount struct{ Path, Options string }
	type file struct {
		Path    string
		MayMiss bool
	}
	files := make([]file, len(s.EnvironmentFiles))
	for i, path := range s.EnvironmentFiles {
		files[i] = file{Path: path, MayMiss: true}
	}
	props := []dbus.Property{
		dbus.PropDescription(s.Description),
		dbus.PropType("oneshot"), // the job ends with the command
		dbus.PropExecStart(s.Command, false),
		property("Environment", s.Environment),
		property("EnvironmentFiles", files),
		property("CollectMode", "inactive-or-failed"),
		property("TimeoutStartUSec", microseconds(s.Limit)),
		property("TimeoutStopUSec", microseconds(time.Second)),
		property("StandardOutput", "null"),
		property("StandardError", "journal"), // the error of a failed job points there
		property("PrivateNetwork", true),
		property("TemporaryFileSystem", []mount{{"/run", "mode=0755"}, {"/var/log", "mode=0755"}}),
		property("TasksMax", uint64(512)),
		property("OOMScoreAdjust", int32(900)),
		property("Nice", int32(19)),
		property("IOSchedulingClass", int32(3)), // idle
	}
	props = append(props, confinementProperties(s.Write)...)
	if s.Memory > 0 {
		props = append(props, property("MemoryMax", s.Memory))
	}
	if s.BindsTo != "" {
		props = append(props, property("BindsTo", []string{s.BindsTo}), property("After", []string{s.BindsTo}))
	}
	return props
}

// RunSandbox runs the command until it ends, or kills it when ctx ends. The error wraps [ErrCanceled] if the command
// was kept from running by something else, such as a shutdown.
func (m *Manager) RunSandbox(ctx context.Context, s Sandbox) error {
	unit := s.Name + ".service"
	props := s.properties()
	err := m.runJob(ctx, "run", unit, func(conn *dbus.Conn, done chan<- string) (int, error) {
		return conn.StartTransientUnitContext(ctx, unit, "fail", props, done)
	})
	switch {
	case ctx.Err() != nil:
		return errors.Join(err, m.EndSandbox(context.WithoutCancel(ctx), s.Name))
	case isError(err, "TransactionIsDestructive"): // the unit that it binds to is stopping
		return fmt.Errorf("%w: %w", err, ErrCanceled)
	case isError(err, "UnitExists"): // an earlier agent's sandbox is slow to end, and may have touched the same files
		return errors.Join(fmt.Errorf("%w: %w", err, ErrCanceled), m.EndSandbox(ctx, s.Name))
	case err != nil && !errors.Is(err, ErrCanceled) && m.ShuttingDown(ctx):
		return fmt.Errorf("%w; the host is shutting down: %w", err, ErrCanceled)
	}
	return err
}

// ShuttingDown reports whether the host goes down. systemd then refuses new units, and ends those that run.
func (m *Manager) ShuttingDown(ctx context.Context) bool {
	conn, err := m.connect(ctx)
	if err != nil {
		return false
	}
	state, err := conn.SystemStateContext(ctx)
	return err == nil && state.Value.Value() == "stopping"
}

// Service is a program that PID 1 runs until it is stopped. It has this host's network, and may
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
	unit := s.Name + ".service"
	props := []dbus.Property{
		dbus.PropDescription(s.Description),
		dbus.PropType("exec"),
		dbus.PropExecStart(s.Command, false),
		property("Environment", s.Environment),
		property("CollectMode", "inactive-or-failed"),
		property("OOMScoreAdjust", int32(900)),
		property("BindsTo", []string{s.BindsTo}),
		property("After", []string{s.BindsTo}),
	}
	props = append(props, confinementProperties(s.Write)...)
	return m.runJob(ctx, "start", unit, func(conn *dbus.Conn, done chan<- string) (int, error) {
		return conn.StartTransientUnitContext(ctx, unit, "fail", props, done)
	})
}

// confinementProperties returns the settings that isolate a service from the host, and let it write only to the writable directories.
func confinementProperties(writable []string) []dbus.Property {
	return []dbus.Property{
		property("PrivateTmp", true),
		property("PrivateDevices", true),
		property("ProtectSystem", "strict"),
		property("ProtectHome", "yes"),
		property("NoNewPrivileges", true),
		property("ReadWritePaths", writable),
		property("ProtectControlGroups", true),
		property("ProtectKernelTunables", true),
		property("ProtectKernelModules", true),
	}
}

// EndSandbox kills a command that RunSandbox or StartService has started, if it still runs.
func (m *Manager) EndSandbox(ctx context.Context, name string) error {
	unit := name + ".service"
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	conn, err := m.connect(ctx)
	if err != nil {
		return fmt.Errorf("end %s: %w", unit, err)
	}
	_ = conn.KillUnitWithTarget(ctx, unit, dbus.All, int32(syscall.SIGKILL)) // no such unit: it has ended
	done := make(chan string, 1)
	if _, err := conn.StopUnitContext(ctx, unit, "replace", done); err != nil {
		if isNoSuchUnit(err) {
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
