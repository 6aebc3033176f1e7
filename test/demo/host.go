package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host"
)

// newHost returns a constructor for a host without systemd. The control plane is a child process of
// the agent, and dies with it.
func newHost(dir string, standin ...string) func(host.Config) (*host.Host, error) {
	return func(h host.Config) (*host.Host, error) {
		source, follower, data := host.NewData(h, nil)
		cp := &childProcess{args: standin, log: filepath.Join(dir, "standin.log")}
		return &host.Host{
			ControlPlane: cp, Data: data, Source: source, Follower: follower,
			API:       host.NewAPI(h.Config.Candidate.ControlPlane.API, h.Node),
			LeaseFile: &host.LeaseFile{Path: filepath.Join(dir, "lease"), Node: h.Node, TTL: h.Config.LeaseTTL, Units: []string{"standin"}},
			Prepare:   func(context.Context) error { return os.RemoveAll(filepath.Join(dir, "lease")) },
		}, nil
	}
}

// childProcess is a control plane of one process, the stand-in.
type childProcess struct {
	args []string
	log  string

	mu   sync.Mutex
	cmd  *exec.Cmd
	done chan struct{}
}

func (c *childProcess) Start(context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running() {
		return nil
	}
	exe, err := os.Executable()
	if err != nil {
		return err
	}
	log, err := os.OpenFile(c.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(exe, c.args...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start the stand-in: %w", err)
	}
	done := make(chan struct{})
	go func() { cmd.Wait(); close(done) }() // ends with the child, which dies with this process
	c.cmd, c.done = cmd, done
	return os.WriteFile(filepath.Join(filepath.Dir(c.log), "standin.pid"), fmt.Append(nil, cmd.Process.Pid), 0o600)
}

func (c *childProcess) running() bool {
	if c.cmd == nil {
		return false
	}
	select {
	case <-c.done:
		return false
	default:
		return true
	}
}

func (c *childProcess) signal(s os.Signal) (<-chan struct{}, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.running() {
		return nil, false
	}
	c.cmd.Process.Signal(s)
	return c.done, true
}

func (c *childProcess) Stop(ctx context.Context) error {
	done, ok := c.signal(syscall.SIGTERM)
	if !ok {
		return nil
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (c *childProcess) Kill(context.Context) error {
	c.signal(syscall.SIGKILL)
	return nil
}

func (c *childProcess) AnyActive(context.Context) (bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.running(), nil
}

func (c *childProcess) Check(context.Context) error { return nil }
func (c *childProcess) FindIntervention(context.Context, time.Duration) (controlplane.Intervention, bool) {
	return controlplane.Intervention{}, false
}
func (c *childProcess) EnterStandby(context.Context) error { return nil }
func (c *childProcess) LeaveStandby(context.Context) error { return nil }

// waitFor calls ok every 50 ms until it returns true.
func waitFor(ctx context.Context, limit time.Duration, what string, ok func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	t := time.NewTicker(50 * time.Millisecond)
	defer t.Stop()
	for !ok() {
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s: not within %v", what, limit)
		case <-t.C:
		}
	}
	return nil
}
