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

// FenceRequest names the host that a fence device is to switch off.
type FenceRequest struct {
	Node, Address string
	Term          uint64 // the newest term; Node holds it if Node is the master
	Cluster       string
	Arbiter       string // the host that asks
}

// fenceHolder has the fence device switch the holder off, and posts whether it is off.
func (c *controller) fenceHolder(ctx context.Context, action lease.Fence) {
	c.log.Warn("asking the fence device to switch the master off", "node", action.Node, "term", action.Term)
	c.recordEvent("asks the fence device to switch %s off", action.Node)
	c.runInBackground(ctx, c.fenceLimit(), func(ctx context.Context) {
		begin := c.clock()
		err := c.switchOffHolder(ctx, action)
		took := (c.clock() - begin).Round(time.Millisecond)
		if err != nil {
			c.log.Error("the fence device does not confirm that the master is off: the next term waits until its lease has run out",
				"node", action.Node, "term", action.Term, "took", took, "err", err)
			c.recordEvent("gets no confirmation from the fence device that %s is off: %v", action.Node, err)
			c.post(c.runCtx, lease.FenceFailed{ID: action.ID})
			return
		}
		c.log.Warn("the fence device confirms that the master is off", "node", action.Node, "term", action.Term, "took", took)
		c.recordEvent("gets the confirmation from the fence device that %s is off, after %v", action.Node, took)
		c.post(c.runCtx, lease.FenceConfirmed{ID: action.ID})
	})
}

// FenceMaster has the fence device, if there is one, switch the lost master of a pair off, and reports whether it is off.
func (s *Supervisor) FenceMaster(ctx context.Context, node string, term uint64) bool {
	if len(s.cluster.Live.Load().Fence.Command) == 0 {
		return false
	}
	s.timeline.Note("asks the fence device to switch %s off", node)
	err := s.callFenceDevice(ctx, node, term)
	if err != nil {
		s.log.Error("the fence device does not confirm that the master is off, but its lease has run out", "node", node, "term", term, "err", err)
	}
	return err == nil
}

// Fencing reports whether this host, as the arbiter, waits for the fence command to switch the master off.
func (s *Supervisor) Fencing(ctx context.Context) bool {
	var fencing bool
	err := s.controller.runInLoop(ctx, func() { fencing = s.controller.arbiter.Fencing() })
	return err == nil && fencing
}

// fenceLimit returns how long switchOffHolder may take.
func (s *Supervisor) fenceLimit() time.Duration {
	return s.cluster.Config.LeaseTTL/3 + s.cluster.Live.Load().Fence.Timeout + 2*time.Second
}

// switchOffHolder asks the fence device, and returns nil if the host is off. Before that a quorum must confirm
// once more that this host is the arbiter: a deposed arbiter must not switch off a master whose lease the new
// arbiter renews.
func (s *Supervisor) switchOffHolder(ctx context.Context, action lease.Fence) error {
	confirmCtx, cancel := context.WithTimeout(ctx, s.cluster.Config.LeaseTTL/3)
	err := s.cluster.Quorum.Confirm(confirmCtx, s.controller.raftTermQuery(lease.Claim{}))
	cancel()
	if err != nil {
		return fmt.Errorf("not asked: %w", err)
	}
	if state := s.cluster.Quorum.State(); state.Term != action.Term || state.Holder != action.Node || state.Released {
		return fmt.Errorf("not asked: %s does not hold term %d any more", action.Node, action.Term)
	}
	return s.callFenceDevice(ctx, action.Node, action.Term)
}

// callFenceDevice has the configured fence command switch node off, and returns nil if the command confirms that.
func (s *Supervisor) callFenceDevice(ctx context.Context, node string, term uint64) error {
	cfg := s.cluster.Live.Load().Fence
	request := FenceRequest{Node: node, Cluster: s.cluster.Identity.Cluster(), Arbiter: s.node, Term: term}
	if addr, err := s.cluster.Resolve(node); err == nil {
		request.Address, _, _ = net.SplitHostPort(addr)
	}
	ctx, cancel := context.WithTimeout(ctx, cfg.Timeout)
	defer cancel()
	if s.overrides.Fence != nil {
		return s.overrides.Fence(ctx, request)
	}
	return runFenceCommand(ctx, cfg.Command, request)
}

// maxFenceOutput limits how much of the program's output is kept, in bytes.
const maxFenceOutput = 4 << 10

// runFenceCommand runs the operator's fence command with the request in its environment, and waits until the command
// and its children have ended. An error quotes the last line of its output.
func runFenceCommand(ctx context.Context, command []string, request FenceRequest) error {
	if len(command) == 0 {
		return errors.New("fence.command is empty")
	}
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Env = append(os.Environ(),
		"RELEVO_NODE="+request.Node,
		"RELEVO_ADDRESS="+request.Address,
		"RELEVO_TERM="+strconv.FormatUint(request.Term, 10),
		"RELEVO_CLUSTER="+request.Cluster,
		"RELEVO_ARBITER="+request.Arbiter,
	)
	cmd.Dir = "/"
	output := &cappedBuffer{limit: maxFenceOutput}
	cmd.Stdout = output
	cmd.Stderr = output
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
	if text := output.lastLine(); text != "" {
		err = fmt.Errorf("%w: it said %q", err, text)
	}
	return fmt.Errorf("%s: %w", command[0], err)
}

// cappedBuffer keeps the beginning of what is written to it.
type cappedBuffer struct {
	buf   bytes.Buffer
	limit int
}

func (c *cappedBuffer) Write(p []byte) (int, error) {
	c.buf.Write(p[:min(len(p), c.limit-c.buf.Len())])
	return len(p), nil
}

// lastLine returns the last line that was kept, where programs usually say why they failed.
func (c *cappedBuffer) lastLine() string {
	text := strings.TrimSpace(c.buf.String())
	return text[strings.LastIndexByte(text, '\n')+1:]
}
