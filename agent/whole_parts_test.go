package agent

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica/rehearse"
)

// testRehearsal is a rehearsal of three seconds.
type testRehearsal struct{ h *testHost }

func (r testRehearsal) Clean(context.Context) error { return nil }

func (r testRehearsal) Rehearse(ctx context.Context, _ uint64) rehearse.Report {
	err := spend(ctx, 3*time.Second)
	r.h.mu.Lock()
	defer r.h.mu.Unlock()
	r.h.rehearsals++
	return rehearse.Report{Depth: rehearse.ControlPlane, Ready: 2 * time.Second, Err: cmp.Or(err, r.h.rehearsalErr)}
}

// testPlane is the control plane. It takes half a second to start, and less to stop.
type testPlane testHost

func (p *testPlane) Start(ctx context.Context) error {
	p.mu.Lock()
	if p.off {
		p.mu.Unlock()
		return errOff
	}
	if err := p.startErr; err != nil {
		p.mu.Unlock()
		return err
	}
	was := p.running
	p.running = true
	p.mu.Unlock()
	if !was {
		p.w.planeStarted((*testHost)(p))
	}
	return spend(ctx, 500*time.Millisecond)
}

func (p *testPlane) Stop(ctx context.Context) error {
	p.mu.Lock()
	stubborn := p.stubborn && p.running
	p.mu.Unlock()
	if stubborn {
		<-ctx.Done()
		return ctx.Err()
	}
	if err := spend(ctx, 300*time.Millisecond); err != nil {
		return err
	}
	return p.Kill(ctx)
}

func (p *testPlane) Kill(context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	(*testHost)(p).endLocked()
	return nil
}

func (p *testPlane) AnyActive(context.Context) (bool, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.running, nil
}

func (p *testPlane) EnterStandby(context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.standing++
	return nil
}

func (p *testPlane) LeaveStandby(context.Context) error { return nil }

func (p *testPlane) ByHand(context.Context, time.Duration) (controlplane.Intervention, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.byHand, false
}

// testAPI is the API of the host's own control plane.
type testAPI testHost

func (a *testAPI) WaitReady(ctx context.Context) error {
	a.mu.Lock()
	at := a.readyAt
	a.mu.Unlock()
	return spend(ctx, max(300*time.Millisecond, time.Until(at)))
}

func (a *testAPI) Lists(context.Context) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.listsEarly
}

func (a *testAPI) Canary(context.Context, uint64) error {
	_, err := (*testHost)(a).write()
	a.mu.Lock()
	defer a.mu.Unlock()
	return cmp.Or(a.checkErr, err)
}

func (a *testAPI) Healthy(ctx context.Context) error {
	a.mu.Lock()
	slow := a.answersIn
	a.mu.Unlock()
	if slow > 0 {
		if err := spend(ctx, slow); err != nil {
			return err
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.apiErr == nil && !a.running {
		return errors.New("connection refused")
	}
	return cmp.Or(a.apiErr, a.checkErr)
}

// testNote is the note of the lease in /run.
type testNote testHost

func (n *testNote) Write(term uint64, deadline lease.Time, _ bool) error {
	n.mu.Lock()
	hang := n.hang
	n.mu.Unlock()
	if hang != nil {
		<-hang
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.off && n.noteErr == nil {
		n.note = lease.Lease{Term: term, Deadline: deadline}
	}
	return n.noteErr
}

func (n *testNote) Remove() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.note, n.mayWait = lease.Lease{}, false
	return nil
}

func (n *testNote) AllowWait(allowed bool) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mayWait = allowed && !n.off
	(*testHost)(n).fenceMovedLocked()
	return nil
}

func (n *testNote) MayWait() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mayWait
}

func (n *testNote) Read() (lease.Lease, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.note, nil
}

// testInspector reports the programs of a host's control plane, and what is wrong with them.
type testInspector testHost

func (i *testInspector) Look(context.Context) (controlplane.Facts, []controlplane.Obstacle) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return controlplane.Facts{Kind: "units", Programs: []controlplane.Program{{Name: "kube-apiserver", Version: i.program}}}, slices.Clone(i.faults)
}

func (i *testInspector) Gone(ctx context.Context) *controlplane.Obstacle {
	_, faults := i.Look(ctx)
	if len(faults) == 0 || !faults[0].Gone {
		return nil
	}
	return &faults[0]
}

// testKubernetes holds what a new master tidies in Kubernetes. All hosts share it.
type testKubernetes struct {
	mu     sync.Mutex
	lost   map[string]bool // Nodes that are marked; true = as out of service
	leases []string        // hosts whose leases were cleared
	fails  int             // so many calls fail
	nodes  []kube.Node
	lists  int // how often they were listed
}

func (c *testKubernetes) Nodes(context.Context) ([]kube.Node, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lists++
	return c.nodes, nil
}

func (c *testKubernetes) setNodes(nodes ...kube.Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = nodes
}

func (c *testKubernetes) listed() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lists
}

func (c *testKubernetes) call() error {
	if c.fails > 0 {
		c.fails--
		return errors.New("the API does not answer")
	}
	return nil
}

func (c *testKubernetes) ClearLeases(_ context.Context, s takeover.Succession) (string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leases = append(c.leases, s.Holders...)
	return "", c.call()
}

func (c *testKubernetes) MarkLost(_ context.Context, s takeover.Succession) (string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.Previous != "" && !s.Planned {
		c.lost[s.Previous] = s.Fenced
	}
	return "", c.call()
}

func (c *testKubernetes) Lost(context.Context) ([]string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(maps.Keys(c.lost)), c.call()
}

func (c *testKubernetes) MarkOff(_ context.Context, host, _, _ string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lost[host] = true
	return c.call()
}

func (c *testKubernetes) Answers(context.Context, string) bool { return false }

func (c *testKubernetes) Returned(_ context.Context, host string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.call(); err != nil {
		return err
	}
	delete(c.lost, host)
	return nil
}

func (c *testKubernetes) marked() map[string]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.lost)
}

// The parts below have nothing to complain of.

func (*testPlane) Check(context.Context) error { return nil }

func (*testAPI) Version(context.Context) (string, error)             { return "", errors.ErrUnsupported }
func (*testAPI) Advertised(context.Context) ([]netip.Addr, error)    { return nil, errors.ErrUnsupported }
func (*testAPI) Served(context.Context) ([]*x509.Certificate, error) { return nil, nil }

func (*testData) CheckSpace(context.Context) error   { return nil }
func (*testData) CheckRebuild(context.Context) error { return nil }
func (*testData) Certificates(time.Time) error       { return nil }

func (*testSource) Run(context.Context) error               { return nil }
func (*testSource) IdentityDigest() (string, string, error) { return "", "", nil }

func (*testInspector) Copied(context.Context, func(string) ([]byte, error)) []controlplane.Obstacle {
	return nil
}
