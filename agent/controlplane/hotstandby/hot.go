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

// service names the transient service of the kine that reads the copy, without .service.
const service = "relevo-standby-datastore"

// Manager is the part of systemd that a Standby uses.
type Manager interface {
	Start(ctx context.Context, unit string) error
	Stop(ctx context.Context, unit string) error
	Kill(ctx context.Context, unit string) error
	Signal(ctx context.Context, unit string, s syscall.Signal) error
	State(ctx context.Context, unit string) (systemd.State, error)
	CommandLine(ctx context.Context, unit string) (argv, env []string, err error)
	User(ctx context.Context, unit string) (uid int, err error)
	StartService(ctx context.Context, s systemd.Service) error
	EndSandbox(ctx context.Context, name string) error
}

// Config describes the control plane of this host.
type Config struct {
	Units     []string
	Datastore string // path of kine's database
	Copy      string // path of the copy of the master's
	Port      int    // of the API
	BindsTo   string // the agent's unit, with which the second kine ends
	Systemd   Manager
	Clock     func() time.Duration // CLOCK_BOOTTIME
	// Identity puts the copy of the master's identity in its places. Digest returns the digest of that
	// copy.
	Identity func(ctx context.Context) error
	Digest   func() string
	// Memory returns how many bytes the kernel can give without swapping.
	Memory func() (int64, error)
	// StartTimeout limits the start of the API server.
	StartTimeout time.Duration
	Log          *slog.Logger

	markPath   string
	closePorts func(ctx context.Context, p ports) error
	openPorts  func(ctx context.Context) error
	closed     func(ctx context.Context) bool
}

// state of a Standby.
type state int

const (
	cold state = iota
	warming
	warm
	held // stopped, until the datastore is there
)

// Standby keeps the API server running. Its methods may be called from any goroutine.
type Standby struct {
	cfg Config

	work    sync.Mutex // held by whoever changes the state
	mu      sync.Mutex // guards the fields below
	state   state
	plan    plan
	of      inputs
	taken   bool               // a takeover has begun: no Warm before the next Cool
	stop    context.CancelFunc // of the start under way; nil = none
	memory  int64              // what it costs, in bytes
	problem string             // why it is cold
}

// inputs is what the running processes were started with. If it changes, they are of no use.
type inputs struct {
	copy, program os.FileInfo
	identity      string
}

// New returns a Standby that is cold.
func New(cfg Config) *Standby {
	if cfg.markPath == "" {
		cfg.markPath, cfg.closePorts, cfg.openPorts, cfg.closed = MarkPath, closePorts, openPorts, portsClosed
	}
	return &Standby{cfg: cfg}
}

// Exempt reports whether a unit runs for the standby, and not as a part of a control plane.
func (s *Standby) Exempt(unit string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state != cold && unit == s.plan.unit
}

// Hot reports whether the API server runs on the copy, how many bytes of memory that takes, and why it
// does not.
func (s *Standby) Hot() (hot bool, memory int64, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state == warm, s.memory, s.problem
}

func (s *Standby) set(st state) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state = st
}

func (s *Standby) get() (state, plan, inputs) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state, s.plan, s.of
}

// Warm starts the API server on the copy, or checks that it still runs there. After an error everything
// is stopped.
func (s *Standby) Warm(ctx context.Context) error {
	s.work.Lock()
	defer s.work.Unlock()
	s.mu.Lock()
	if s.taken {
		s.mu.Unlock()
		return nil
	}
	work := s.check
	if s.state != warm { // a takeover waits for a check, and cuts a start off
		work = s.start
		ctx, s.stop = context.WithCancel(ctx)
	}
	s.mu.Unlock()
	err := work(ctx)
	if err != nil {
		err = errors.Join(err, s.cool(context.WithoutCancel(ctx)))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stop != nil {
		s.stop()
		s.stop = nil
	}
	s.problem = ""
	if err != nil {
		s.problem = err.Error()
	}
	return err
}

func (s *Standby) start(ctx context.Context) error {
	p, err := s.makePlan(ctx)
	if err != nil {
		return err
	}
	if st, err := s.cfg.Systemd.State(ctx, p.unit); err != nil || !st.Down() {
		return errors.Join(fmt.Errorf("%s is %s already", p.unit, st.Active), err)
	}
	s.mu.Lock()
	s.state, s.plan = warming, p
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, s.cfg.StartTimeout)
	defer cancel()
	in, err := s.inputs(p)
	if err != nil {
		return err
	}
	m := Mark{Unit: p.unit}
	if err := m.write(s.cfg.markPath); err != nil { // first, because Clean goes by it
		return err
	}
	if err := s.cfg.Identity(ctx); err != nil {
		return err
	}
	if err := s.cfg.closePorts(ctx, p.ports); err != nil {
		return fmt.Errorf("close the port of the API: %w", err)
	}
	if err := s.cfg.Systemd.StartService(ctx, systemd.Service{
		Name: service, Description: "relevo: the replica of the master's datastore, read-only, for the API server of this standby",
		Command: p.command, Environment: p.env, Write: []string{filepath.Dir(s.cfg.Copy)}, BindsTo: s.cfg.BindsTo,
	}); err != nil {
		return err
	}
	if err := awaitPort(ctx, p.datastore); err != nil {
		return fmt.Errorf("the kine that reads the replica does not answer (`journalctl -u %s` tells why): %w", service, err)
	}
	m.StartUntil = s.cfg.Clock() + s.cfg.StartTimeout
	if err := m.write(s.cfg.markPath); err != nil {
		return err
	}
	if err := s.cfg.Systemd.Start(ctx, p.unit); err != nil {
		return err
	}
	m.StartUntil = 0 // Restart= must not start it again
	if err := m.write(s.cfg.markPath); err != nil {
		return err
	}
	if err := s.checkUnits(ctx, p); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state, s.of = warm, in
	return nil
}

func (s *Standby) makePlan(ctx context.Context) (plan, error) {
	var units []command
	for _, u := range s.cfg.Units {
		argv, env, err := s.cfg.Systemd.CommandLine(ctx, u)
		if err != nil {
			return plan{}, err
		}
		units = append(units, command{u, argv, env})
	}
	p, err := makePlan(units, s.cfg.Datastore, s.cfg.Copy)
	if err != nil {
		return plan{}, err
	}
	if known, err := fileContains(p.command[0], refuses); err != nil || !known {
		return plan{}, errors.Join(fmt.Errorf("%s may acknowledge writes to a replica that it cannot write: install kine 0.17.8 or later, which refuses them", p.command[0]), err)
	}
	p.ports.api = s.cfg.Port
	p.ports.user, err = s.cfg.Systemd.User(ctx, p.unit)
	return p, err
}

func (s *Standby) inputs(p plan) (in inputs, err error) {
	if in.copy, err = os.Stat(s.cfg.Copy); err != nil {
		return in, err
	}
	if in.program, err = os.Stat(p.program); err != nil {
		return in, err
	}
	in.identity = s.cfg.Digest()
	return in, nil
}

// leastMemory is what the kernel must be able to give while the API server runs for nothing.
const leastMemory = 150 << 20

// check returns why the API server that runs is of no use.
func (s *Standby) check(ctx context.Context) error {
	_, p, was := s.get()
	now, err := s.inputs(p)
	if err != nil {
		return err
	}
	if free, err := s.cfg.Memory(); err != nil || free < leastMemory {
		return errors.Join(fmt.Errorf("the host needs the memory: %d MB are left", free/1e6), err)
	}
	switch {
	case !os.SameFile(now.copy, was.copy):
		return errors.New("the replica was begun anew")
	case !os.SameFile(now.program, was.program) || !now.program.ModTime().Equal(was.program.ModTime()):
		return fmt.Errorf("%s was replaced", p.program)
	case now.identity != was.identity:
		return errors.New("the master's identity has changed")
	}
	if err := s.checkUnits(ctx, p); err != nil {
		return err
	}
	if !s.cfg.closed(ctx) {
		return s.cfg.closePorts(ctx, p.ports)
	}
	return nil
}

// checkUnits returns an error unless the API server and its kine run. It notes how much memory they have now.
func (s *Standby) checkUnits(ctx context.Context, p plan) error {
	var memory int64
	for _, u := range []string{p.unit, service + ".service"} {
		st, err := s.cfg.Systemd.State(ctx, u)
		if err != nil || st.Active != "active" {
			return errors.Join(fmt.Errorf("%s is %s", u, st.Active), err)
		}
		memory += resident(st.PID)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.memory = memory
	return nil
}

// resident returns the bytes of memory that a process has; 0 = not known. systemd cannot tell: Raspberry Pi OS
// has no memory cgroup by default.
func resident(pid int) int64 {
	var size, pages int64
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	_, _ = fmt.Sscan(string(text), &size, &pages)
	return pages * int64(os.Getpagesize())
}

// Hold stops the API server where it is, so that the datastore can be put in place. From here on Warm does
// nothing, until Cool. If the API server cannot be used, or with use = false, it ends.
func (s *Standby) Hold(ctx context.Context, use bool) {
	s.mu.Lock()
	s.taken = true
	if s.stop != nil {
		s.stop()
	}
	s.mu.Unlock()
	s.work.Lock()
	defer s.work.Unlock()
	st, p, _ := s.get()
	if st == cold {
		return
	}
	err := errors.New("this host takes over with its own data")
	if st == held && !use {
		err = errors.New("its cache would outlast the takeover")
	} else if st != warm {
		err = errors.New("it has not started yet")
	} else if use {
		err = s.check(ctx)
	}
	if err == nil {
		err = s.cfg.Systemd.Signal(ctx, p.unit, syscall.SIGSTOP)
	}
	if err == nil {
		err = s.cfg.Systemd.EndSandbox(ctx, service)
	}
	if err != nil {
		s.giveUp(ctx, err)
		return
	}
	s.set(held)
}

// Resume has the API server continue if unit is its unit and it was held. The datastore that it shall
// use must have been started.
func (s *Standby) Resume(ctx context.Context, unit string) {
	s.work.Lock()
	defer s.work.Unlock()
	st, p, _ := s.get()
	if unit != p.unit || st != held {
		return
	}
	limited, cancel := context.WithTimeout(ctx, s.cfg.StartTimeout/2) // kine may rebuild its database first
	defer cancel()
	// If it found no datastore now, it would wait a second before it tries again.
	err := awaitPort(limited, p.datastore)
	if err == nil {
		err = s.cfg.Systemd.Signal(limited, p.unit, syscall.SIGCONT)
	}
	if err == nil {
		err = s.cfg.openPorts(limited)
	}
	if err == nil {
		err = removeMark(s.cfg.markPath)
	}
	if err != nil {
		s.giveUp(ctx, err)
		return
	}
	s.set(cold) // it is an ordinary part of the control plane now
}

// giveUp ends the API server during a takeover, which then starts it anew.
func (s *Standby) giveUp(ctx context.Context, why error) {
	s.cfg.Log.Info("the takeover has to start the API server", "why", why)
	if err := s.cool(context.WithoutCancel(ctx)); err != nil {
		s.cfg.Log.Error("the API server that ran on the replica did not end", "err", err)
	}
}

// endLimit is how long the end of the API server may take.
const endLimit = 10 * time.Second

// Cool ends the API server if it runs for the standby, and lets Warm start it again.
func (s *Standby) Cool(ctx context.Context) error {
	s.mu.Lock()
	if s.stop != nil {
		s.stop()
	}
	s.mu.Unlock()
	s.work.Lock()
	defer s.work.Unlock()
	s.mu.Lock()
	s.taken = false
	s.mu.Unlock()
	return s.cool(ctx)
}

func (s *Standby) cool(ctx context.Context) error {
	if st, _, _ := s.get(); st == cold {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, endLimit)
	defer cancel()
	err := clean(ctx, s.cfg.Systemd, s.cfg.markPath, s.cfg.openPorts)
	if err == nil {
		s.set(cold)
	}
	return err
}

// Cleaner is the part of systemd that Clean uses.
type Cleaner interface {
	Stop(ctx context.Context, unit string) error
	Kill(ctx context.Context, unit string) error
	EndSandbox(ctx context.Context, name string) error
}

// Clean ends what an agent that is gone kept hot.
func Clean(ctx context.Context, m Cleaner) error { return clean(ctx, m, MarkPath, openPorts) }

func clean(ctx context.Context, m Cleaner, markPath string, openPorts func(context.Context) error) error {
	mark, err := ReadMark(markPath)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	// Killed, because a stop would wait for the clients of an API server that has none.
	err = errors.Join(m.Kill(ctx, mark.Unit), m.Stop(ctx, mark.Unit), m.EndSandbox(ctx, service), openPorts(ctx))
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
