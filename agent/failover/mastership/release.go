package mastership

import (
	"context"
	"errors"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/lease"
)

// PathRelease is the path of the call that gives a term back.
const PathRelease = "/v1/lease/release"

// ReleaseRequest gives a term back to the arbiter.
type ReleaseRequest struct {
	Term      uint64 `json:"term"`
	Machine   uint64 `json:"machine"`
	Receipt   uint64 `json:"receipt"` // of the newest acknowledgement
	Why       string `json:"why"`
	To        string `json:"to,omitempty"`
	Automatic bool   `json:"automatic,omitempty"`
	Proven    bool   `json:"proven,omitempty"` // To has everything
}

// releaseTerm releases a term as soon as a standby has everything that this host wrote.
func (c *controller) releaseTerm(ctx context.Context, a lease.Release) {
	if c.holdsTerm(a.Term) {
		// The renewal keeps the arbiter from giving the term away meanwhile. It extends no lease here,
		// and nothing runs.
		c.sendRenewal(ctx, lease.SendRenewal{Term: a.Term, Epoch: c.fact.Epoch})
	}
	epoch := c.fact.Epoch
	c.background(ctx, lease.DrainLimit+c.timings.TTL, func(ctx context.Context) {
		a, done := c.drain(ctx, a)
		if !done {
			return // another call of drain is under way
		}
		ctx, cancel := context.WithTimeout(ctx, 2*c.timings.Renew())
		defer cancel()
		if err := c.sendRelease(ctx, a, epoch); err != nil {
			c.warnSeldom("release not delivered yet", a.Term, err.Error()) // an unreachable host never hears of the commit
		}
	})
}

// sendRelease gives a term back to the arbiter. The message may arrive so late that the next process of
// this host serves in the term already, and then the arbiter must not believe it. So this host first
// asks for an acknowledgement, as for a renewal; it extends no lease here. Its receipt in the release
// shows that nothing was acknowledged since.
func (c *controller) sendRelease(ctx context.Context, a lease.Release, epoch uint64) error {
	rep, err := cluster.CallArbiter(ctx, c.remoteArbiter, PathRenew, RenewRequest{Machine: c.machine, Term: a.Term, Epoch: epoch}, c.renew)
	if err == nil && !rep.OK {
		err = errors.New(rep.Why)
	}
	if err != nil {
		return err
	}
	_, err = cluster.CallArbiter(ctx, c.remoteArbiter, PathRelease, ReleaseRequest{Term: a.Term, Machine: c.machine, Receipt: rep.Receipt, Why: a.Why, To: a.To, Automatic: a.Automatic, Proven: a.Proven}, c.handleRelease)
	return err
}

// handleRelease takes a release on the arbiter.
func (c *controller) handleRelease(ctx context.Context, from string, in ReleaseRequest) (cluster.Empty, error) {
	c.post(ctx, lease.ReleaseAsked{From: from, Machine: in.Machine, Term: in.Term, Receipt: in.Receipt, Why: in.Why, To: in.To, Automatic: in.Automatic, Proven: in.Proven})
	return cluster.Empty{}, nil
}
