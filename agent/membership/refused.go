package membership

import (
	"context"
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/lease"
)

// The other members refuse a host that was removed, and it would wait for them for ever. So a refused
// host asks for the reason (peer.ProtoWhy), and believes only a statement that the CA signed. If it was
// removed, its agent takes no part in the cluster any more, also after a restart, and tells so to
// everybody who asks. That ends when the host joins again, with another key.

// ErrRemoved ends the parts of the agent on a host that was removed.
var ErrRemoved = errors.New("this host was removed from the cluster")

// RefusalCheckInterval is the time after which a refused host asks for the reason again.
const RefusalCheckInterval = 5 * time.Second

// watchRemoval waits until this host learns that it was removed, or has left, and returns ErrRemoved then.
func (m *Manager) watchRemoval(ctx context.Context) error {
	t := time.NewTicker(RefusalCheckInterval)
	defer t.Stop()
	for {
		changed := m.cluster.Changed()
		x, removed := removalOf(m.cluster.Roster(), m.node, m.cluster.Identity.KeySum())
		if !removed {
			x, removed = m.askWhyRefused(ctx)
		}
		if removed {
			select {
			case m.departure.busy <- struct{}{}: // a host that leaves ends that first, and tells the person
				<-m.departure.busy
			case <-ctx.Done():
			}
			return m.acceptRemoval(ctx, x)
		}
		select {
		case <-ctx.Done():
			return nil
		case x := <-m.departed:
			return m.acceptRemoval(ctx, x)
		case <-changed:
		case <-t.C:
		}
	}
}

// askWhyRefused asks the host that refuses this one for the reason, and then the voters, which can
// prove it. It also asks the voters if the refusing host is not known, or does not answer.
func (m *Manager) askWhyRefused(ctx context.Context) (x Removal, removed bool) {
	first, refused := m.cluster.Port.Refusing()
	if !refused {
		return x, false
	}
	ask := func(node string) (peer.Verdict, error) {
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		return m.cluster.Port.Why(ctx, node)
	}
	for _, node := range cluster.PutFirst(first, m.cluster.Voters(true)) {
		v, err := ask(node)
		switch {
		case err == nil && !v.Removed && node == first:
			return x, false // it refused this host for another reason
		case err != nil || !v.Removed || len(v.Statement) == 0:
			continue
		}
		if x, err = m.VerifyRemoval(v); err == nil && m.WinsMutualRemoval(node, x) {
			err = fmt.Errorf("that host was removed itself, and knows only term %d", x.Term)
		}
		if err == nil {
			return x, true
		}
		m.cluster.WarnOnce("the statement of "+node+" that this host was removed does not count", err)
	}
	return Removal{}, false
}

// WinsMutualRemoval reports whether this host goes on although node has proof of its removal. After a
// network was split, people on each side may have removed the other side for good. Then the host with
// the newer term goes on; if both have the same term, the one whose name comes first.
func (m *Manager) WinsMutualRemoval(node string, x Removal) bool {
	term := m.cluster.Term.Load()
	return m.cluster.Roster().WasRemoved(node) && (x.Term < term || x.Term == term && m.node < node)
}

// acceptRemoval stores the removal and makes this host give up the lease. It returns ErrRemoved when
// the control plane of this host has stopped, or did not stop in time.
func (m *Manager) acceptRemoval(ctx context.Context, x Removal) error {
	if err := m.storeRemoval(x); err != nil {
		m.log.Warn("the removal of this host could not be stored: after a restart it asks the others again", "err", err)
	}
	if m.removal.Swap(&x) == nil {
		x.Log(m.log, m.cluster.Identity.Cluster())
	}
	// This host may be its own arbiter, and would renew its lease for ever.
	m.mastership.Post(ctx, lease.StepDown{Term: m.cluster.Term.Load(), Why: "this host was removed from the cluster"})
	ctx, cancel := context.WithTimeout(ctx, 2*m.cluster.Patience()) // a lease has no end while the cluster is paused
	defer cancel()
	t := time.NewTicker(100 * time.Millisecond)
	defer t.Stop()
	for m.host != nil && m.cluster.Phase() != lease.Standby && m.cluster.Phase() != lease.Releasing {
		select {
		case <-ctx.Done():
			return ErrRemoved
		case <-t.C:
		}
	}
	return ErrRemoved
}

// Removed returns the removal of this host; nil = it was not removed, as far as it knows.
func (m *Manager) Removed() *Removal { return m.removal.Load() }
