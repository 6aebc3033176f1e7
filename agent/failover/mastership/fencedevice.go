package mastership

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// FenceOrder tells a fence device which host to switch off.
type FenceOrder struct {
	Node, Address string
	Term          uint64 // which Node holds
	Cluster       string
	Arbiter       string // the host that asks
}

// fenceHolder has the fence device switch the holder off, and posts whether it is off.
func (c *controller) fenceHolder(ctx context.Context, f lease.Fence) {
	c.log.Warn("asking the fence device to switch the master off", "node", f.Node, "term", f.Term)
	c.note("asks the fence device to switch %s off", f.Node)
	c.background(ctx, c.fenceLimit(), func(ctx context.Context) {
		begin := c.clock()
		err := c.fence(ctx, f)
		took := (c.clock() - begin).Round(time.Millisecond)
		if err != nil {
			c.log.Error("the fence device does not confirm that the master is off: the next term waits until its lease has run out", "node", f.Node, "term", f.Term, "took", took, "err", err)
			c.note("gets no confirmation from the fence device that %s is off: %v", f.Node, err)
			c.post(c.base, lease.FenceFailed{ID: f.ID})
			return
		}
		c.log.Warn("the fence device confirms that the master is off", "node", f.Node, "term", f.Term, "took", took)
		c.note("gets the confirmation from the fence device that %s is off, after %v", f.Node, took)
		c.post(c.base, lease.FenceConfirmed{ID: f.ID})
	})
}

// fenceLimit returns how long switchOff may take.
func (s *Supervisor) fenceLimit() time.Duration {
	return s.cluster.Config.LeaseTTL/3 + s.cluster.Live.Load().Fence.Timeout + 2*time.Second
}

// switchOff asks the fence device, and returns nil if the host is off. Before that a quorum must confirm
// once more that this host is the arbiter: one that was replaced must not switch the new arbiter's master
// off.
func (s *Supervisor) switchOff(ctx context.Context, f lease.Fence) error {
	confirmCtx, cancel := context.WithTimeout(ctx, s.cluster.Config.LeaseTTL/3)
	err := s.cluster.Quorum.Confirm(confirmCtx, s.controller.askRaftTerm(lease.Claim{}))
	cancel()
	if err != nil {
		return fmt.Errorf("not asked: %w", err)
	}
	if state := s.cluster.Quorum.State(); state.Term != f.Term || state.Holder != f.Node || state.Released {
		return fmt.Errorf("not asked: %s does not hold term %d any more", f.Node, f.Term)
	}
	return s.askFence(ctx, f.Node, f.Term)
}

func (s *Supervisor) askFence(ctx context.Context, node string, term uint64) error {
	cfg := s.cluster.Live.Load().Fence
	o := FenceOrder{Node: node, Cluster: s.cluster.Identity.Cluster(), Arbiter: s.node, Term: term}
	if addr, err := s.cluster.Resolve(node); err == nil {
		o.Address, _, _ = net.SplitHostPort(addr)
	}
	ctx, cancel := context.WithTimeout(ctx, cfg.Timeout)
	defer cancel()
	if s.overrides.Fence != nil {
		return s.overrides.Fence(ctx, o)
	}
	return runFence(ctx, cfg.Command, o)
}

// maxFenceOutput limits how much of the program's output is kept, in bytes.
const maxFenceOutput = 4 << 10

// runFence runs the program and waits until it and its children have ended.
func runFence(ctx context.Context, command []string, o FenceOrder) error {
	if len(command) == 0 {
		return errors.New("fence.command is empty")
	}
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Env = append(os.Environ(), "RELEVO_NODE="+o.Node, "RELEVO_ADDRESS="+o.Address, "RELEVO_TERM="+strconv.FormatUint(o.Term, 10),
		"RELEVO_CLUSTER="+o.Cluster, "RELEVO_ARBITER="+o.Arbiter)
	cmd.Dir = "/"
	out := &capped{max: maxFenceOutput}
	cmd.Stdout, cmd.Stderr = out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	err := cmd.Run()
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		err = fmt.Errorf("no answer in time: %w", ctx.Err())
	}
	if text := out.lastLine(); text != "" {
		err = fmt.Errorf("%w: it said %q", err, text)
	}
	return fmt.Errorf("%s: %w", command[0], err)
}

// capped keeps the beginning of what is written to it.
type capped struct {
	b   bytes.Buffer
	max int
}

func (c *capped) Write(p []byte) (int, error) {
	c.b.Write(p[:min(len(p), c.max-c.b.Len())])
	return len(p), nil
}

// lastLine returns the last line, where programs tell why they failed.
func (c *capped) lastLine() string {
	text := strings.TrimSpace(c.b.String())
	return text[strings.LastIndexByte(text, '\n')+1:]
}
