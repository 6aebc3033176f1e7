package hotstandby

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"relevo.dev/relevo/systemd"
)

// replicaService names the transient service of the kine that reads the copy, without .service.
const replicaService = "relevo-standby-datastore"

// Manager is the part of systemd that a Standby uses.
type Manager interface {
	Cleaner
	Start(ctx context.Context, unit string) error
	Signal(ctx context.Context, unit string, s syscall.Signal) error
	State(ctx context.Context, unit string) (systemd.State, error)
	CommandLine(ctx context.Context, unit string) (argv, env []string, err error)
	User(ctx context.Context, unit string) (uid int, err error)
	StartService(ctx context.Context, s systemd.Service) error
}

// Config describes the control plane of this host.
type Config struct {
	Units     []string
	Datastore string // path of kine's database
	Copy      string // path of the replica of the master's database
	Port      int    // of the API
	BindsTo   string // the agent's unit, with which the second kine ends
	Systemd   Manager
	Clock     func() time.Duration // CLOCK_BOOTTIME
	// Identity installs the copy of the master's identity where the API server reads it. Digest returns the digest
	// of that copy.
	Identity func(ctx context.Context) error
	Digest   func() string
	// Memory returns how many bytes the kernel can give without swapping.
	Memory func() (int64, error)
	// StartTimeout limits the start of the API server.
	StartTimeout time.Duration
	Log          *slog.Logger

	// Tests replace these; New fills them in otherwise.
	markPath    string
	closePorts  func(ctx context.Context, p ports) error
	openPorts   func(ctx context.Context) error
	portsClosed func(ctx context.Context) bool
}

// state tells what the API server of a Standby does.
type state int

const (
	cold    state = iota // it does not run for the standby
	warming              // it is starting on the replica
	warm                 // it runs on the replica
	held                 // it is paused by SIGSTOP until the real datastore runs
)

// Standby keeps the API server running. Its methods may be called from any goroutine.
type Standby struct {
	cfg Config

	work        sync.Mutex // held by whoever changes the state
	mu          sync.Mutex // guards the fields below
	state       state
	plan        plan
	startedWith inputs
	startedAt   time.Duration           // when the API server was started, by Config.Clock
	heldAt      time.Duration           // when it was paused
	resumed     bool                    // the control plane has taken the API server over; false again after Cool
	takingOver  bool                    // a takeover has begun: no Warm before the next Cool
	cancelStart context.CancelCauseFunc // cancels the start that is under way; nil = none is
	memory      int64                   // the resident memory of the API server and its kine, in bytes
	problem     string                  // why the last Warm failed; "" = it did not
}

// inputs identifies the files and the identity that the running processes were started with. If one of them changes,
// the processes must start again.
type inputs struct {
	replica, program os.FileInfo
	identity         string
}

// New returns a Standby that is cold.
func New(cfg Config) *Standby {
	if cfg.markPath == "" {
		cfg.markPath = MarkPath
		cfg.closePorts = closePorts
		cfg.openPorts = openPorts
		cfg.portsClosed = portsClosed
	}
	return &Standby{cfg: cfg}
}

// Exempt reports whether unit is the API server that this standby keeps running on its replica. Such a unit does not
// count as a running control plane.
func (s *Standby) Exempt(unit string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state != cold && unit == s.plan.unit
}

// Hot reports whether the API server runs on the replica, how many bytes of memory that takes, and, if it does not run,
// why the last attempt failed.
func (s *Standby) Hot() (hot bool, memory int64, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state == warm, s.memory, s.problem
}

// StartedOnReplica reports whether the API server was started on the replica. That stays true after a takeover has
// resumed it.
func (s *Standby) StartedOnReplica() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state != cold || s.resumed
}

func (s *Standby) setState(next state) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state = next
}

func (s *Standby) snapshot() (state, plan, inputs) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state, s.plan, s.startedWith
}

// Warm starts this standby's API server on the replica, so that a takeover need not wait for it, or, if it runs
// already, checks that it is still usable. After an error the API server and its kine are stopped. Warm does nothing
// during a takeover.
func (s *Standby) Warm(ctx context.Context) error {
	s.work.Lock()
	defer s.work.Unlock()
	s.mu.Lock()
	if s.takingOver {
		s.mu.Unlock()
		return nil
	}
	action := s.checkUsable
	if s.state != warm { // a takeover waits for a check to finish, but not for a start
		action = s.start
		ctx, s.cancelStart = context.WithCancelCause(ctx)
	}
	s.mu.Unlock()
	err := action(ctx)
	if err != nil {
		err = errors.Join(err, s.stopProcesses(context.WithoutCancel(ctx)))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cancelStart != nil {
		s.cancelStart(nil)
		s.cancelStart = nil
	}
	s.problem = ""
	if err != nil {
		s.problem = err.Error()
	}
	return err
}

// start installs the master's identity, closes the ports, and starts the read-only kine and then the API server. It
// writes the file of the [Mark], which lets the API server's unit start without the lease, for this one start.
func (s *Standby) start(ctx context.Context) error {
	p, err := s.makePlan(ctx)
	if err != nil {
		return err
	}
	if unit, err := s.cfg.Systemd.State(ctx, p.unit); err != nil || !unit.Down() {
		return errors.Join(fmt.Errorf("%s is %s already", p.unit, unit.Active), err)
	}
	s.mu.Lock()
	s.state = warming
	s.plan = p
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, s.cfg.StartTimeout)
	defer cancel()
	startedWith, err := s.currentInputs(p)
	if err != nil {
		return err
	}
	mark := Mark{Unit: p.unit}
	if err := mark.write(s.cfg.markPath); err != nil { // first, because Clean undoes nothing without the mark
		return err
	}
	if err := s.cfg.Identity(ctx); err != nil {
		return err
	}
	if err := s.cfg.closePorts(ctx, p.ports); err != nil {
		return fmt.Errorf("close the port of the API: %w", err)
	}
	if err := s.cfg.Systemd.StartService(ctx, systemd.Service{
		Name: replicaService, Description: "relevo: the replica of the master's datastore, read-only, for the API server of this standby",
		Command: p.command, Environment: p.env, Write: []string{filepath.Dir(s.cfg.Copy)}, BindsTo: s.cfg.BindsTo,
	}); err != nil {
		return err
	}
	if err := awaitPort(ctx, p.datastore); err != nil {
		return fmt.Errorf("the kine that reads the replica does not answer (`journalctl -u %s` tells why): %w", replicaService, err)
	}
	mark.StartUntil = s.cfg.Clock() + s.cfg.StartTimeout
	if err := mark.write(s.cfg.markPath); err != nil {
		return err
	}
	startedAt := s.cfg.Clock()
	err = s.cfg.Systemd.Start(ctx, p.unit)
	if errors.Is(context.Cause(ctx), errTakeover) {
		// systemd goes on with the start. If the program runs by now, the takeover keeps the work that it has done.
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
		defer cancel()
	} else if err != nil {
		return err
	}
	mark.StartUntil = 0 // Restart= must not start it again
	if err := mark.write(s.cfg.markPath); err != nil {
		return err
	}
	if err := s.checkUnits(ctx, p); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state = warm
	s.startedWith = startedWith
	s.startedAt = startedAt
	return nil
}

// makePlan works out from the command lines of this host's units how to run the API server, and a read-only kine, on
// the replica. It fails if the installed kine might acknowledge writes to the read-only replica.
func (s *Standby) makePlan(ctx context.Context) (plan, error) {
	var units []command
	for _, unit := range s.cfg.Units {
		argv, env, err := s.cfg.Systemd.CommandLine(ctx, unit)
		if err != nil {
			return plan{}, err
		}
		units = append(units, command{unit, argv, env})
	}
	p, err := makePlan(units, s.cfg.Datastore, s.cfg.Copy)
	if err != nil {
		return plan{}, err
	}
	if rejectsWrites, err := fileContains(p.command[0], writeRefusalMessage); err != nil || !rejectsWrites {
		return plan{}, errors.Join(fmt.Errorf("%s may acknowledge writes to a replica that it cannot write: install kine 0.17.8 or later, which refuses them", p.command[0]), err)
	}
	p.ports.api = s.cfg.Port
	p.ports.user, err = s.cfg.Systemd.User(ctx, p.unit)
	return p, err
}

// currentInputs returns the present state of the replica's file, the API server's program and the master's identity.
func (s *Standby) currentInputs(p plan) (in inputs, err error) {
	if in.replica, err = os.Stat(s.cfg.Copy); err != nil {
		return in, err
	}
	if in.program, err = os.Stat(p.program); err != nil {
		return in, err
	}
	in.identity = s.cfg.Digest()
	return in, nil
}

// minAvailableMemory is the memory that must stay available while the API server runs only as a reserve, in bytes.
const minAvailableMemory = 150 << 20

// checkUsable returns an error if the running API server must be stopped: memory is short, the replica's file, the
// program or the identity has been replaced, or a unit has ended. It also closes the ports again if another program has
// removed the rules.
func (s *Standby) checkUsable(ctx context.Context) error {
	_, p, startedWith := s.snapshot()
	current, err := s.currentInputs(p)
	if err != nil {
		return err
	}
	if free, err := s.cfg.Memory(); err != nil || free < minAvailableMemory {
		return errors.Join(fmt.Errorf("the host needs the memory: %d MB are left", free/1e6), err)
	}
	switch {
	case !os.SameFile(current.replica, startedWith.replica):
		return errors.New("the replica was begun anew")
	case !os.SameFile(current.program, startedWith.program) || !current.program.ModTime().Equal(startedWith.program.ModTime()):
		return fmt.Errorf("%s was replaced", p.program)
	case current.identity != startedWith.identity:
		return errors.New("the master's identity has changed")
	}
	if err := s.checkUnits(ctx, p); err != nil {
		return err
	}
	if !s.cfg.portsClosed(ctx) {
		return s.cfg.closePorts(ctx, p.ports)
	}
	return nil
}

// checkUnits returns an error unless the API server and its kine run. It notes how much memory they have now.
func (s *Standby) checkUnits(ctx context.Context, p plan) error {
	var memory int64
	for _, name := range []string{p.unit, replicaService + ".service"} {
		unit, err := s.cfg.Systemd.State(ctx, name)
		if err != nil || !runsProgram(unit) {
			return errors.Join(fmt.Errorf("%s is %s", name, unit.Active), err)
		}
		memory += residentMemory(unit.PID)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.memory = memory
	return nil
}

// runsProgram reports whether the main program of a unit runs, even if it has not told systemd yet that it is ready.
func runsProgram(unit systemd.State) bool {
	starting := unit.Active == "activating" && unit.Sub == "start" && unit.PID != 0
	return starting || unit.Active == "active"
}

// residentMemory returns the resident memory of a process, in bytes; 0 = not known. systemd cannot tell, because
// Raspberry Pi OS has no memory cgroup by default.
func residentMemory(pid int) int64 {
	var size, pages int64
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	_, _ = fmt.Sscan(string(text), &size, &pages)
	return pages * int64(os.Getpagesize())
}

// stopTimeout limits how long it may take to end the API server and its kine.
const stopTimeout = 10 * time.Second

// Cool ends the API server and the read-only kine that run on this standby's replica, and cancels a start that is under
// way. It also ends the effect of Hold, so that Warm may start them again.
func (s *Standby) Cool(ctx context.Context) error {
	s.mu.Lock()
	if s.cancelStart != nil {
		s.cancelStart(nil)
	}
	s.mu.Unlock()
	s.work.Lock()
	defer s.work.Unlock()
	s.mu.Lock()
	s.takingOver = false
	s.resumed = false
	s.mu.Unlock()
	return s.stopProcesses(ctx)
}

// Release ends the API server and its kine, unless a takeover has begun to use them.
func (s *Standby) Release(ctx context.Context) error {
	s.work.Lock()
	defer s.work.Unlock()
	s.mu.Lock()
	takingOver := s.takingOver
	s.mu.Unlock()
	if takingOver {
		return nil
	}
	return s.stopProcesses(ctx)
}

// stopProcesses ends the API server and its kine, and opens their ports, unless they do not run for the standby. The
// caller holds s.work.
func (s *Standby) stopProcesses(ctx context.Context) error {
	if st, _, _ := s.snapshot(); st == cold {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	err := clean(ctx, s.cfg.Systemd, s.cfg.markPath, s.cfg.openPorts)
	if err == nil {
		s.setState(cold)
	}
	return err
}

// Cleaner is the part of systemd that Clean uses.
type Cleaner interface {
	Stop(ctx context.Context, unit string) error
	Kill(ctx context.Context, unit string) error
	ResetFailed(ctx context.Context, unit string) error
	EndSandbox(ctx context.Context, name string) error
}

// Clean ends the API server and the kine that a dead agent has left running for the standby, and opens the ports. It
// does nothing if the file MarkPath, which names that API server's unit, does not exist.
func Clean(ctx context.Context, m Cleaner) error { return clean(ctx, m, MarkPath, openPorts) }

// clean ends the API server that the file at markPath names, and its read-only kine, and opens their ports. It removes
// that file last, so a failed call can be repeated. Without the file it does nothing.
func clean(ctx context.Context, m Cleaner, markPath string, openPorts func(context.Context) error) error {
	mark, err := ReadMark(markPath)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	// The API server is killed first: it has no clients, so a graceful stop would only take time. systemd counts
	// that as a failure, which would leave the host degraded.
	err = errors.Join(m.Kill(ctx, mark.Unit), m.Stop(ctx, mark.Unit), m.ResetFailed(ctx, mark.Unit),
		m.EndSandbox(ctx, replicaService), openPorts(ctx))
	if err != nil {
		return err
	}
	return removeMark(markPath)
}

// awaitPort waits until something listens at address.
func awaitPort(ctx context.Context, address string) error {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		var d net.Dialer
		c, err := d.DialContext(ctx, "tcp", address)
		if err == nil {
			return c.Close()
		}
		select {
		case <-ctx.Done():
			return err
		case <-tick.C:
		}
	}
}
