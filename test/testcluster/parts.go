package testcluster

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/failover/resident"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica/rehearse"
)

// testRehearsal is a rehearsal of three seconds.
type testRehearsal struct{ h *Host }

func (r testRehearsal) Clean(context.Context) error { return nil }

func (r testRehearsal) Rehearse(ctx context.Context, _ uint64) rehearse.Report {
	err := Spend(ctx, 3*time.Second)
	r.h.Mu.Lock()
	defer r.h.Mu.Unlock()
	r.h.Rehearsals++
	return rehearse.Report{Depth: rehearse.ControlPlane, Ready: 2 * time.Second, Err: cmp.Or(err, r.h.RehearsalErr)}
}

// testPlane is the control plane. It takes half a second to start, and less to stop.
type testPlane Host

func (p *testPlane) Start(ctx context.Context) error {
	p.Mu.Lock()
	if p.off {
		p.Mu.Unlock()
		return ErrOff
	}
	if err := p.StartErr; err != nil {
		p.Mu.Unlock()
		return err
	}
	if p.barred {
		p.Mu.Unlock()
		return errors.New("the units are barred")
	}
	was := p.running
	p.running = true
	p.Mu.Unlock()
	if !was {
		p.World.planeStarted((*Host)(p))
	}
	return Spend(ctx, 500*time.Millisecond)
}

func (p *testPlane) Stop(ctx context.Context) error {
	p.Mu.Lock()
	stubborn := p.stubborn && p.running
	p.Mu.Unlock()
	if stubborn {
		<-ctx.Done()
		return ctx.Err()
	}
	if err := Spend(ctx, 300*time.Millisecond); err != nil {
		return err
	}
	return p.Kill(ctx)
}

func (p *testPlane) Kill(context.Context) error {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	(*Host)(p).EndLocked()
	return nil
}

func (p *testPlane) AnyActive(context.Context) (bool, error) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	return p.running, nil
}

func (p *testPlane) EnterStandby(context.Context) error {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.Standing++
	return nil
}

func (p *testPlane) LeaveStandby(context.Context) error { return nil }

func (p *testPlane) FindIntervention(context.Context, time.Duration) (controlplane.Intervention, bool) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	return p.Intervention, false
}

// testAPI is the API of the host's own control plane.
type testAPI Host

func (a *testAPI) WaitReady(ctx context.Context) error {
	a.Mu.Lock()
	at := a.ReadyAt
	a.Mu.Unlock()
	return Spend(ctx, max(300*time.Millisecond, time.Until(at)))
}

func (a *testAPI) AnswersLists(context.Context) bool {
	a.Mu.Lock()
	defer a.Mu.Unlock()
	return a.ListsEarly
}

func (a *testAPI) Canary(context.Context, uint64) error {
	_, err := (*Host)(a).Write()
	a.Mu.Lock()
	defer a.Mu.Unlock()
	return cmp.Or(a.CheckErr, err)
}

func (a *testAPI) Healthy(ctx context.Context) error {
	a.Mu.Lock()
	slow := a.AnswersIn
	a.Mu.Unlock()
	if slow > 0 {
		if err := Spend(ctx, slow); err != nil {
			return err
		}
	}
	a.Mu.Lock()
	defer a.Mu.Unlock()
	if a.APIErr == nil && !a.running {
		return errors.New("connection refused")
	}
	return cmp.Or(a.APIErr, a.CheckErr)
}

// testLeaseFile is the note of the lease in /run.
type testLeaseFile Host

func (n *testLeaseFile) Write(term uint64, deadline lease.Time, mayStart bool) error {
	n.Mu.Lock()
	hang := n.Hang
	n.Mu.Unlock()
	if hang != nil {
		<-hang
	}
	n.Mu.Lock()
	defer n.Mu.Unlock()
	if !n.off && n.NoteErr == nil {
		n.note = lease.Lease{Term: term, Deadline: deadline}
		n.mayStart = mayStart
	}
	return n.NoteErr
}

func (n *testLeaseFile) Remove() error {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	n.note, n.WaitAllowed = lease.Lease{}, false
	return nil
}

func (n *testLeaseFile) AllowWait(allowed bool) error {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	n.WaitAllowed = allowed && !n.off
	(*Host)(n).fenceMovedLocked()
	return nil
}

func (n *testLeaseFile) BarUnits(barred bool) error {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	if !n.off {
		n.barred = barred
	}
	return nil
}

// UnitsMayStart reports whether `relevo lease held` would let a person start the control plane.
func (h *Host) UnitsMayStart() bool {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	return h.note.Term != 0 && h.mayStart && !h.barred
}

func (n *testLeaseFile) MayWait() bool {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	return n.WaitAllowed
}

func (n *testLeaseFile) Read() (lease.Lease, error) {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	return n.note, nil
}

// testInspector reports the programs of a host's control plane, and what is wrong with them.
type testInspector Host

func (i *testInspector) Look(context.Context) (controlplane.Facts, []controlplane.Obstacle) {
	i.Mu.Lock()
	defer i.Mu.Unlock()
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
	Mu      sync.Mutex
	lost    map[string]bool // Nodes that are marked; true = as out of service
	Leases  []string        // hosts whose leases were cleared
	Fails   int             // so many calls fail
	MarkErr error           // why no Node can be marked as out of service
	nodes   []kube.Node
	lists   int // how often they were listed
}

func (c *testKubernetes) Nodes(context.Context) ([]kube.Node, error) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.lists++
	return c.nodes, nil
}

func (c *testKubernetes) SetNodes(nodes ...kube.Node) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.nodes = nodes
}

func (c *testKubernetes) Listed() int {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return c.lists
}

func (c *testKubernetes) call() error {
	if c.Fails > 0 {
		c.Fails--
		return errors.New("the API does not answer")
	}
	return nil
}

func (c *testKubernetes) ClearLeases(_ context.Context, s takeover.Succession) (string, error) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.Leases = append(c.Leases, s.Holders...)
	return "", c.call()
}

func (c *testKubernetes) MarkLost(_ context.Context, s takeover.Succession) (string, error) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	if s.Previous != "" && !s.Planned {
		c.lost[s.Previous] = s.Fenced
	}
	return "", c.call()
}

func (c *testKubernetes) LostHosts(context.Context) ([]string, error) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return slices.Sorted(maps.Keys(c.lost)), c.call()
}

func (c *testKubernetes) MarkOutOfService(_ context.Context, host, _, _ string) (bool, error) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	if c.MarkErr != nil {
		return false, c.MarkErr
	}
	already := c.lost[host]
	c.lost[host] = true
	return already, c.call()
}

func (c *testKubernetes) LostHostAnswers(context.Context, string) bool { return false }

func (c *testKubernetes) UnmarkLost(_ context.Context, host string) error {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	if err := c.call(); err != nil {
		return err
	}
	delete(c.lost, host)
	return nil
}

func (c *testKubernetes) Marked() map[string]bool {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return maps.Clone(c.lost)
}

// The parts below have nothing to complain of.

func (*testPlane) Check(context.Context) error { return nil }

func (*testAPI) Version(context.Context) (string, error)                         { return "", errors.ErrUnsupported }
func (*testAPI) Advertised(context.Context) ([]netip.Addr, error)                { return nil, errors.ErrUnsupported }
func (*testAPI) ServedCertificates(context.Context) ([]*x509.Certificate, error) { return nil, nil }

func (*testData) CheckSpace(context.Context) error   { return nil }
func (*testData) CheckRebuild(context.Context) error { return nil }
func (*testData) CheckCertificates(time.Time) error  { return nil }

func (*testSource) Run(context.Context) error       { return nil }
func (*testSource) IdentityDigest() (string, error) { return "", nil }

func (*testInspector) CheckMasterFiles(context.Context, func(string) ([]byte, error)) []controlplane.Obstacle {
	return nil
}

// testMemory records how much of an agent is locked.
type testMemory struct {
	Level   atomic.Int32
	Refuses atomic.Bool
	Eroded  atomic.Bool // the kernel has taken pages out of the lock
}

func (m *testMemory) Refill() error {
	m.Eroded.Store(false)
	return nil
}

func (m *testMemory) Lock(l resident.Level) error {
	if m.Refuses.Load() {
		return syscall.EPERM
	}
	m.Level.Store(int32(l))
	return nil
}
