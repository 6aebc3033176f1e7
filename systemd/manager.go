// Package systemd speaks to systemd and logind: it starts, stops and inspects units over D-Bus,
// runs commands as transient units, sends notifications about this service, and delays a
// shutdown of the host. It knows nothing of the agent or of leases. Orders come in through
// methods; out go results and errors with the next command for a person.
//
// The unit files of relevo lie beside the code.
package systemd

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
	godbus "github.com/godbus/dbus/v5"
	"golang.org/x/sys/unix"
)

// State is the state of a unit, in systemd's words.
type State struct {
	Unit   string
	Load   string // loaded, not-found, masked, bad-setting, error
	Active string // active, activating, deactivating, inactive, failed, reloading
	Sub    string
	Result string // success, exit-code, watchdog, exec-condition, …
	// KillMode tells which processes of a service end when it is stopped: control-group, mixed,
	// process, none; "" for other units.
	KillMode string
	Text     string   // what the service says of itself; "" = nothing
	Requires []string // the units without which it cannot start
	// Delegate tells that the service manages processes of others, as k3s does for containers.
	Delegate bool
	PID      int // of the main process of a service; 0 = none
	// Restart is the service's Restart=, and Restarts tells how often that has acted since somebody started it.
	Restart  string
	Restarts int
	Age      time.Duration // since it became active; 0 = it never did
	Started  time.Duration // since its last start began; 0 = there was none
	Queued   bool          // a job for it waits or runs
	File     string        // from which it was loaded
}

// Outlived reports whether processes of the unit may continue after it is stopped.
func (s State) Outlived() bool { return s.KillMode == "process" || s.KillMode == "none" }

// Down reports whether surely no process of the unit runs.
func (s State) Down() bool { return s.Active == "inactive" || s.Active == "failed" }

// refused reports whether a unit that should have started is down because of its
// ExecCondition=. systemd keeps that result as long as it has the unit in memory, as it does
// for a unit that is enabled. It unloads any other, and then reports "success".
func (s State) refused() bool {
	return s.Active == "inactive" && (s.Result == "exec-condition" || s.Result == "success")
}

// Manager speaks to systemd. It connects when it is used, and again after the connection broke
// because systemd re-executed itself or D-Bus was restarted.
type Manager struct {
	dial func(ctx context.Context) (*dbus.Conn, error)

	mu   sync.Mutex
	conn *dbus.Conn
}

// NewManager returns a Manager for the units of the system.
func NewManager() *Manager { return &Manager{dial: dial} }

// Close ends the connection.
func (m *Manager) Close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.conn != nil {
		m.conn.Close()
		m.conn = nil
	}
}

// dial prefers the private socket of systemd, which works without D-Bus: the fence must not
// depend on more than necessary. Only root may use it.
func dial(ctx context.Context) (*dbus.Conn, error) {
	c, err := dbus.NewSystemdConnectionContext(ctx)
	if err == nil {
		return c, nil
	}
	c, err2 := dbus.NewSystemConnectionContext(ctx)
	if err2 != nil {
		return nil, errors.Join(err, err2)
	}
	return c, nil
}

func (m *Manager) connect(ctx context.Context) (*dbus.Conn, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.conn != nil && m.conn.Connected() {
		return m.conn, nil
	}
	if m.conn != nil { // of its two connections one may still be open
		m.conn.Close()
		m.conn = nil
	}
	// The connection outlives this call, and so must not end with ctx.
	c, err := m.dial(context.WithoutCancel(ctx))
	if err != nil {
		return nil, fmt.Errorf("reach systemd: %w", err)
	}
	m.conn = c
	return c, nil
}

// errConnectionLost means that a connection ended before systemd had answered. systemd closes
// all connections when it re-executes itself, as after an upgrade of libc. It then continues
// its jobs, but reports their ends to nobody.
var errConnectionLost = errors.New("the connection to systemd ended")

const (
	pollPause    = 200 * time.Millisecond // between checks of the connection
	restartLimit = 20 * time.Second       // for systemd to re-execute itself
)

// connectionError returns err, wrapped as errConnectionLost if the connection has ended.
func connectionError(c *dbus.Conn, err error) error {
	if err != nil && !c.Connected() {
		return fmt.Errorf("%w: %w", errConnectionLost, err)
	}
	return err
}

// waitForJob returns the result of a job when it has ended.
func waitForJob(ctx context.Context, c *dbus.Conn, done <-chan string) (string, error) {
	look := time.NewTicker(pollPause)
	defer look.Stop()
	for {
		select {
		case r := <-done:
			return r, nil
		case <-ctx.Done():
			return "", ctx.Err()
		case <-look.C:
			if !c.Connected() {
				return "", errConnectionLost
			}
		}
	}
}

// retry calls f until systemd has answered. f must be safe to repeat: an order that systemd
// already has changes nothing.
func (m *Manager) retry(ctx context.Context, f func() error) error {
	err := f()
	for begin := time.Now(); errors.Is(err, errConnectionLost) && time.Since(begin) < restartLimit; {
		select {
		case <-ctx.Done():
			return err
		case <-time.After(pollPause):
		}
		if _, cerr := m.connect(ctx); cerr == nil {
			err = f()
		}
	}
	return err
}

// ErrCanceled means that another job has replaced the one that was asked for, as when somebody stops the unit.
var ErrCanceled = errors.New(`systemd says "canceled": something else has stopped or started it meanwhile`)

// runJob starts a job and waits until it has succeeded.
func (m *Manager) runJob(ctx context.Context, what, unit string, f func(*dbus.Conn, chan<- string) (int, error)) error {
	c, err := m.connect(ctx)
	if err != nil {
		return fmt.Errorf("%s %s: %w", what, unit, err)
	}
	done := make(chan string, 1)
	if _, err := f(c, done); err != nil {
		return fmt.Errorf("%s %s: %w", what, unit, connectionError(c, err))
	}
	switch r, err := waitForJob(ctx, c, done); {
	case err != nil:
		return fmt.Errorf("%s %s: %w", what, unit, err)
	case r == "canceled":
		return fmt.Errorf("%s %s: %w", what, unit, ErrCanceled)
	case r != "done":
		return fmt.Errorf("%s %s: systemd says %q; `systemctl status %s` and `journalctl -u %s` tell why", what, unit, r, unit, unit)
	}
	return nil
}

// Start starts a unit and waits until it is active.
func (m *Manager) Start(ctx context.Context, unit string) error {
	return m.retry(ctx, func() error { return m.start(ctx, unit) })
}

func (m *Manager) start(ctx context.Context, unit string) error {
	defer m.hurry(ctx, unit)()
	err := m.runJob(ctx, "start", unit, func(c *dbus.Conn, done chan<- string) (int, error) {
		return c.StartUnitContext(ctx, unit, "replace", done)
	})
	if err != nil {
		return err
	}
	// If the condition of a unit fails, its job is "done" and the unit is not active.
	s, err := m.State(ctx, unit)
	if err == nil && s.Down() {
		err = fmt.Errorf("start %s: it is %s (%s); `systemctl status %s` tells why", unit, s.Active, s.Result, unit)
		if s.refused() {
			err = refusedError{err}
		}
	}
	return err
}

// ErrRefused is wrapped in the error of [Manager.Start] if a unit was not started because its
// ExecCondition= refused. The unit has not failed.
var ErrRefused = errors.New("its ExecCondition= says no")

type refusedError struct{ error }

func (refusedError) Is(target error) bool { return target == ErrRefused }

// Stop stops a unit and waits until it is down. A unit that systemd does not know is down:
// systemd forgets only units without processes.
func (m *Manager) Stop(ctx context.Context, unit string) error {
	err := m.retry(ctx, func() error {
		return m.runJob(ctx, "stop", unit, func(c *dbus.Conn, done chan<- string) (int, error) {
			return c.StopUnitContext(ctx, unit, "replace", done)
		})
	})
	if noSuchUnit(err) {
		return nil
	}
	return err
}

// isError reports whether systemd has answered with the error of a name.
func isError(err error, name string) bool {
	var de godbus.Error
	return errors.As(err, &de) && de.Name == "org.freedesktop.systemd1."+name
}

func noSuchUnit(err error) bool { return isError(err, "NoSuchUnit") }

// Kill sends SIGKILL to every process of a unit. It is no error if there is none.
//
// If the unit has KillMode=process and a delegated cgroup, only its main process gets the
// signal. The others, such as the containers of a k3s server, are not its own and continue.
func (m *Manager) Kill(ctx context.Context, unit string) error {
	return m.retry(ctx, func() error { return m.kill(ctx, unit) })
}

func (m *Manager) kill(ctx context.Context, unit string) error {
	c, err := m.connect(ctx)
	if err != nil {
		return fmt.Errorf("kill %s: %w", unit, err)
	}
	whom := dbus.All
	switch s, err := m.State(ctx, unit); {
	case errors.Is(err, errConnectionLost):
		return err
	case err == nil && s.KillMode == "process" && s.Delegate:
		whom = dbus.Main
	}
	err = connectionError(c, c.KillUnitWithTarget(ctx, unit, whom, 9))
	var de godbus.Error
	if noSuchUnit(err) || errors.As(err, &de) && de.Name == "org.freedesktop.systemd1.NoSuchProcess" {
		return nil
	}
	if err != nil && (err.Error() == "No matching processes to kill" || err.Error() == "No main process to kill") {
		return nil
	}
	if err != nil {
		return fmt.Errorf("kill %s: %w", unit, err)
	}
	return nil
}

// Signal sends a signal to every process of a unit.
func (m *Manager) Signal(ctx context.Context, unit string, s syscall.Signal) error {
	c, err := m.connect(ctx)
	if err == nil {
		err = connectionError(c, c.KillUnitWithTarget(ctx, unit, dbus.All, int32(s)))
	}
	if err != nil {
		return fmt.Errorf("send %v to %s: %w", s, unit, err)
	}
	return nil
}

// ResetFailed makes a failed unit inactive, and leaves any other as it is.
func (m *Manager) ResetFailed(ctx context.Context, unit string) error {
	s, err := m.State(ctx, unit)
	if err != nil || s.Active != "failed" {
		return err
	}
	c, err := m.connect(ctx)
	if err == nil {
		err = c.ResetFailedUnitContext(ctx, unit)
	}
	if err != nil {
		return fmt.Errorf("forget that %s failed: %w", unit, err)
	}
	return nil
}

// Enable has a unit start at each boot.
func (m *Manager) Enable(ctx context.Context, unit string) error {
	c, err := m.connect(ctx)
	if err == nil {
		_, _, err = c.EnableUnitFilesContext(ctx, []string{unit}, false, false)
	}
	if err != nil {
		return fmt.Errorf("enable %s: %w", unit, err)
	}
	return nil
}

// State returns the state of a unit.
func (m *Manager) State(ctx context.Context, unit string) (State, error) {
	c, err := m.connect(ctx)
	if err != nil {
		return State{}, fmt.Errorf("look at %s: %w", unit, err)
	}
	p, err := c.GetUnitPropertiesContext(ctx, unit)
	if err != nil {
		return State{}, fmt.Errorf("look at %s: %w", unit, connectionError(c, err))
	}
	str := func(k string) string { s, _ := p[k].(string); return s }
	s := State{Unit: unit, Load: str("LoadState"), Active: str("ActiveState"), Sub: str("SubState")}
	s.Requires, _ = p["Requires"].([]string)
	if q, err := c.GetUnitTypePropertiesContext(ctx, unit, "Service"); err == nil {
		s.Result, _ = q["Result"].(string)
		s.KillMode, _ = q["KillMode"].(string)
		s.Text, _ = q["StatusText"].(string)
		s.Delegate, _ = q["Delegate"].(bool)
		pid, _ := q["MainPID"].(uint32)
		s.PID = int(pid)
		s.Restart, _ = q["Restart"].(string)
		restarts, _ := q["NRestarts"].(uint32)
		s.Restarts = int(restarts)
	}
	s.Age, s.Started = elapsed(p["ActiveEnterTimestampMonotonic"]), elapsed(p["InactiveExitTimestampMonotonic"])
	s.File = str("FragmentPath")
	if job, _ := p["Job"].([]any); len(job) > 0 { // (uo): its ID and its path
		s.Queued = job[0] != uint32(0)
	}
	return s, nil
}

// Down is [State.Down] for a caller that polls. [Manager.State] has systemd compute hundreds of properties.
func (m *Manager) Down(ctx context.Context, unit string) (bool, error) {
	c, err := m.connect(ctx)
	if err != nil {
		return false, fmt.Errorf("look at %s: %w", unit, err)
	}
	p, err := c.GetUnitPropertyContext(ctx, unit, "ActiveState")
	if err != nil {
		return false, fmt.Errorf("look at %s: %w", unit, connectionError(c, err))
	}
	active, _ := p.Value.Value().(string)
	return State{Active: active}.Down(), nil
}

// elapsed returns the time since a monotonic timestamp of systemd; 0 if that is not set.
func elapsed(timestamp any) time.Duration {
	var now unix.Timespec
	since, _ := timestamp.(uint64)
	if since == 0 || unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) != nil {
		return 0
	}
	return time.Duration(now.Nano()) - time.Duration(since)*time.Microsecond
}

// FailedUnits returns the names of the failed units.
func (m *Manager) FailedUnits(ctx context.Context) ([]string, error) {
	c, err := m.connect(ctx)
	if err != nil {
		return nil, err
	}
	units, err := c.ListUnitsFilteredContext(ctx, []string{"failed"})
	if err != nil {
		return nil, err
	}
	var names []string
	for _, u := range units {
		names = append(names, u.Name)
	}
	return names, nil
}

// Reload makes systemd read its unit files again.
func (m *Manager) Reload(ctx context.Context) error {
	c, err := m.connect(ctx)
	if err == nil {
		err = c.ReloadContext(ctx)
	}
	if err != nil {
		return fmt.Errorf("make systemd read its units again: %w", err)
	}
	return nil
}

// Restarting reports whether a unit is being stopped only to be started again.
func (m *Manager) Restarting(ctx context.Context, unit string) bool {
	c, err := m.connect(ctx)
	if err != nil {
		return false
	}
	jobs, err := c.ListJobsContext(ctx)
	if err != nil {
		return false
	}
	for _, j := range jobs {
		if j.Unit == unit && (j.JobType == "restart" || j.JobType == "try-restart") {
			return true
		}
	}
	return false
}
