// Package systemd speaks to systemd and logind: it starts, stops and inspects units over D-Bus,
// runs commands as transient units, sends notifications about this service, and delays a
// shutdown of the host. It knows nothing of the agent or of leases. Its errors name the command
// that the user can type to learn more.
//
// The unit files of relevo lie beside the code.
package systemd

import (
	"context"
	"errors"
	"fmt"
	"strings"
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
	// KillMode says which processes of a service end when it is stopped: control-group, mixed,
	// process, none; "" for other units.
	KillMode string
	Text     string   // the status line that the service has reported; "" = none
	Requires []string // the units without which it cannot start
	// Delegate is set if the service manages processes of others, as k3s does for containers.
	Delegate bool
	PID      int // of the main process of a service; 0 = none
	// Restart is the service's Restart=, and Restarts counts the automatic restarts since it was last started explicitly.
	Restart  string
	Restarts int
	Age      time.Duration // since it became active; 0 = it never did
	Started  time.Duration // since its last start began; 0 = there was none
	Queued   bool          // a job for it waits or runs
	File     string        // from which it was loaded
	Exec     Exec          // what [Manager.Exec] returns; zero for other units than services
}

// Outlived reports whether processes of the unit may continue after it is stopped.
func (s State) Outlived() bool { return s.KillMode == "process" || s.KillMode == "none" }

// Down reports whether surely no process of the unit runs.
func (s State) Down() bool { return s.Active == "inactive" || s.Active == "failed" }

// refusedByCondition reports whether a unit that should have started is down because of its
// ExecCondition=. systemd keeps that result as long as it has the unit in memory, as it does
// for a unit that is enabled. It unloads any other, and then reports "success".
func (s State) refusedByCondition() bool {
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

// dial connects to systemd. It prefers systemd's private socket, which works without D-Bus but only for root:
// fencing must not depend on more than necessary.
func dial(ctx context.Context) (*dbus.Conn, error) {
	conn, err := dbus.NewSystemdConnectionContext(ctx)
	if err == nil {
		return conn, nil
	}
	conn, busErr := dbus.NewSystemConnectionContext(ctx)
	if busErr != nil {
		return nil, errors.Join(err, busErr)
	}
	return conn, nil
}

// connect returns the open connection to systemd, and opens a new one if there is none.
func (m *Manager) connect(ctx context.Context) (*dbus.Conn, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.conn != nil && m.conn.Connected() {
		return m.conn, nil
	}
	if m.conn != nil { // a dbus.Conn holds two connections, and one may still be open
		m.conn.Close()
		m.conn = nil
	}
	conn, err := dialWithin(ctx, m.dial)
	if err != nil {
		return nil, fmt.Errorf("reach systemd: %w", err)
	}
	m.conn = conn
	return conn, nil
}

// dialWithin returns a connection that outlives ctx, and gives up if ctx ends before the peer has answered.
// godbus has a single context for both: it closes a connection when that ends.
func dialWithin[Conn any](ctx context.Context, dial func(context.Context) (*Conn, error)) (*Conn, error) {
	lifetime, abort := context.WithCancel(context.WithoutCancel(ctx))
	keep := context.AfterFunc(ctx, abort)
	conn, err := dial(lifetime)
	if !keep() {
		return nil, fmt.Errorf("no answer: %w", ctx.Err())
	}
	return conn, err
}

// errConnectionLost means that a connection ended before systemd had answered. systemd closes
// all connections when it re-executes itself, as after an upgrade of libc. It then continues
// its jobs, but reports their ends to nobody.
var errConnectionLost = errors.New("the connection to systemd ended")

const (
	pollPause   = 200 * time.Millisecond // between checks of the connection
	reexecLimit = 20 * time.Second       // for systemd to re-execute itself
)

// connectionError returns err, wrapped as errConnectionLost if the connection has ended.
func connectionError(conn *dbus.Conn, err error) error {
	if err != nil && !conn.Connected() {
		return fmt.Errorf("%w: %w", errConnectionLost, err)
	}
	return err
}

// waitForJob returns the result of a job when it has ended.
func waitForJob(ctx context.Context, conn *dbus.Conn, done <-chan string) (string, error) {
	ticker := time.NewTicker(pollPause)
	defer ticker.Stop()
	for {
		select {
		case result := <-done:
			return result, nil
		case <-ctx.Done():
			return "", ctx.Err()
		case <-ticker.C:
			if !conn.Connected() {
				return "", errConnectionLost
			}
		}
	}
}

// retryOnDisconnect calls f, and repeats it for up to reexecLimit while it fails with errConnectionLost. f must be safe to
// repeat, as a request is that systemd has already queued.
func (m *Manager) retryOnDisconnect(ctx context.Context, f func() error) error {
	err := f()
	begin := time.Now()
	for errors.Is(err, errConnectionLost) && time.Since(begin) < reexecLimit {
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

// runJob queues a job for a unit by calling enqueue, and waits until the job has succeeded. verb names the job in errors.
func (m *Manager) runJob(ctx context.Context, verb, unit string, enqueue func(*dbus.Conn, chan<- string) (int, error)) error {
	conn, err := m.connect(ctx)
	if err != nil {
		return fmt.Errorf("%s %s: %w", verb, unit, err)
	}
	done := make(chan string, 1)
	if _, err := enqueue(conn, done); err != nil {
		return fmt.Errorf("%s %s: %w", verb, unit, connectionError(conn, err))
	}
	result, err := waitForJob(ctx, conn, done)
	switch {
	case err != nil:
		return fmt.Errorf("%s %s: %w", verb, unit, err)
	case result == "canceled":
		return fmt.Errorf("%s %s: %w", verb, unit, ErrCanceled)
	case result != "done":
		return fmt.Errorf("%s %s: systemd says %q; `systemctl status %s` and `journalctl -u %s` tell why", verb, unit, result, unit, unit)
	}
	return nil
}

// Start starts a unit and waits until it is active.
func (m *Manager) Start(ctx context.Context, unit string) error {
	return m.retryOnDisconnect(ctx, func() error { return m.startOnce(ctx, unit) })
}

// startOnce makes one attempt to start a unit, and checks that the unit is not down afterwards.
func (m *Manager) startOnce(ctx context.Context, unit string) error {
	stopWatching := m.watchForOnlineWait(ctx, unit)
	defer stopWatching()
	err := m.runJob(ctx, "start", unit, func(conn *dbus.Conn, done chan<- string) (int, error) {
		return conn.StartUnitContext(ctx, unit, "replace", done)
	})
	if err != nil {
		return err
	}
	if down, err := m.Down(ctx, unit); err == nil && !down {
		return nil
	}
	// If the condition of a unit fails, its job is "done" and the unit is not active.
	s, err := m.State(ctx, unit)
	if err == nil && s.Down() {
		err = fmt.Errorf("start %s: it is %s (%s); `systemctl status %s` tells why", unit, s.Active, s.Result, unit)
		if s.refusedByCondition() {
			err = refusedError{err}
		}
	}
	return err
}

// ErrRefused is wrapped in the error of [Manager.Start] if a unit was not started because its
// ExecCondition= refused. The unit has not failed.
var ErrRefused = errors.New("its ExecCondition= says no")

// refusedError makes an error match [ErrRefused] without changing its text.
type refusedError struct{ error }

func (refusedError) Is(target error) bool { return target == ErrRefused }

// Stop stops a unit and waits until it is down. A unit that systemd does not know is down:
// systemd forgets only units without processes.
func (m *Manager) Stop(ctx context.Context, unit string) error {
	err := m.retryOnDisconnect(ctx, func() error {
		return m.runJob(ctx, "stop", unit, func(conn *dbus.Conn, done chan<- string) (int, error) {
			return conn.StopUnitContext(ctx, unit, "replace", done)
		})
	})
	if isNoSuchUnit(err) {
		return nil
	}
	return err
}

// isError reports whether err is systemd's D-Bus error with this name, such as "NoSuchUnit".
func isError(err error, name string) bool {
	var busErr godbus.Error
	return errors.As(err, &busErr) && busErr.Name == "org.freedesktop.systemd1."+name
}

func isNoSuchUnit(err error) bool { return isError(err, "NoSuchUnit") }

// Kill sends SIGKILL to every process of a unit. It is no error if there is none.
//
// If the unit has KillMode=process and a delegated cgroup, only its main process gets the
// signal. The others, such as the containers of a k3s server, are not its own and continue.
func (m *Manager) Kill(ctx context.Context, unit string) error {
	return m.retryOnDisconnect(ctx, func() error { return m.killOnce(ctx, unit) })
}

// killOnce makes one attempt at [Manager.Kill].
func (m *Manager) killOnce(ctx context.Context, unit string) error {
	conn, err := m.connect(ctx)
	if err != nil {
		return fmt.Errorf("kill %s: %w", unit, err)
	}
	state, err := m.State(ctx, unit)
	if errors.Is(err, errConnectionLost) {
		return err
	}
	target := dbus.All
	if err == nil && state.KillMode == "process" && state.Delegate {
		target = dbus.Main
	}
	err = connectionError(conn, conn.KillUnitWithTarget(ctx, unit, target, int32(syscall.SIGKILL)))
	if err != nil && !isNothingToKill(err) {
		return fmt.Errorf("kill %s: %w", unit, err)
	}
	return nil
}

// isNothingToKill reports whether err, which is not nil, says that a unit does not exist or has no process.
func isNothingToKill(err error) bool {
	return isNoSuchUnit(err) || isError(err, "NoSuchProcess") ||
		err.Error() == "No matching processes to kill" || err.Error() == "No main process to kill"
}

// Signal sends a signal to every process of a unit.
func (m *Manager) Signal(ctx context.Context, unit string, s syscall.Signal) error {
	conn, err := m.connect(ctx)
	if err == nil {
		err = connectionError(conn, conn.KillUnitWithTarget(ctx, unit, dbus.All, int32(s)))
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
	conn, err := m.connect(ctx)
	if err == nil {
		err = conn.ResetFailedUnitContext(ctx, unit)
	}
	if err != nil {
		return fmt.Errorf("forget that %s failed: %w", unit, err)
	}
	return nil
}

// Enable makes a unit start at each boot.
func (m *Manager) Enable(ctx context.Context, unit string) error {
	conn, err := m.connect(ctx)
	if err == nil {
		_, _, err = conn.EnableUnitFilesContext(ctx, []string{unit}, false, false)
	}
	if err != nil {
		return fmt.Errorf("enable %s: %w", unit, err)
	}
	return nil
}

// State returns the state of a unit. It makes one call: systemd loads an unused unit anew for each, and sends every
// client signals with its properties, which cost more to decode than the answer.
func (m *Manager) State(ctx context.Context, unit string) (State, error) {
	conn, err := m.connect(ctx)
	if err != nil {
		return State{}, fmt.Errorf("look at %s: %w", unit, err)
	}
	props, err := conn.GetAllPropertiesContext(ctx, unit)
	if err != nil {
		return State{}, fmt.Errorf("look at %s: %w", unit, connectionError(conn, err))
	}
	s := State{Unit: unit}
	s.Load, _ = props["LoadState"].(string)
	s.Active, _ = props["ActiveState"].(string)
	s.Sub, _ = props["SubState"].(string)
	s.Requires, _ = props["Requires"].([]string)
	s.File, _ = props["FragmentPath"].(string)
	if strings.HasSuffix(unit, ".service") { // other kinds of units have some of these names, too
		s.Result, _ = props["Result"].(string)
		s.KillMode, _ = props["KillMode"].(string)
		s.Text, _ = props["StatusText"].(string)
		s.Delegate, _ = props["Delegate"].(bool)
		pid, _ := props["MainPID"].(uint32)
		s.PID = int(pid)
		s.Restart, _ = props["Restart"].(string)
		restarts, _ := props["NRestarts"].(uint32)
		s.Restarts = int(restarts)
		s.Exec = lastCommand(props)
	}
	s.Age = elapsed(props["ActiveEnterTimestampMonotonic"])
	s.Started = elapsed(props["InactiveExitTimestampMonotonic"])
	if job, _ := props["Job"].([]any); len(job) > 0 { // its ID, which is 0 without a job, and its path
		s.Queued = job[0] != uint32(0)
	}
	return s, nil
}

// Down reports whether surely no process of a unit runs. It suits a caller that polls: it reads one property, whereas
// [Manager.State] makes systemd compute hundreds.
func (m *Manager) Down(ctx context.Context, unit string) (bool, error) {
	active, err := m.textProperty(ctx, unit, "ActiveState")
	return State{Active: active}.Down(), err
}

// Masked reports whether a unit is known to be masked. It is as cheap as [Manager.Down].
func (m *Manager) Masked(ctx context.Context, unit string) bool {
	load, _ := m.textProperty(ctx, unit, "LoadState")
	return load == "masked"
}

func (m *Manager) textProperty(ctx context.Context, unit, name string) (string, error) {
	conn, err := m.connect(ctx)
	if err != nil {
		return "", fmt.Errorf("look at %s: %w", unit, err)
	}
	p, err := conn.GetUnitPropertyContext(ctx, unit, name)
	if err != nil {
		return "", fmt.Errorf("look at %s: %w", unit, connectionError(conn, err))
	}
	text, _ := p.Value.Value().(string)
	return text, nil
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
	conn, err := m.connect(ctx)
	if err != nil {
		return nil, err
	}
	units, err := conn.ListUnitsFilteredContext(ctx, []string{"failed"})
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
	conn, err := m.connect(ctx)
	if err == nil {
		err = conn.ReloadContext(ctx)
	}
	if err != nil {
		return fmt.Errorf("make systemd read its units again: %w", err)
	}
	return nil
}

// Restarting reports whether a unit is being stopped only to be started again.
func (m *Manager) Restarting(ctx context.Context, unit string) bool {
	conn, err := m.connect(ctx)
	if err != nil {
		return false
	}
	jobs, err := conn.ListJobsContext(ctx)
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
