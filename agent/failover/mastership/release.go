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
func (c *controller) releaseTerm(ctx context.Context, release lease.Release) {
	if c.holdsTerm(release.Term) {
		// The renewal keeps the arbiter from giving the term away meanwhile. It extends no lease here,
		// and nothing runs.
		c.sendRenewal(ctx, lease.SendRenewal{Term: release.Term, Epoch: c.fact.Epoch})
	}
	epoch := c.fact.Epoch
	c.runInBackground(ctx, lease.DrainLimit+c.timings.TTL, func(ctx context.Context) {
		release, done := c.drain(ctx, release)
		if !done {
			return // another call of drain is under way
		}
		ctx, cancel := context.WithTimeout(ctx, 2*c.timings.Renew())
		defer cancel()
		if err := c.sendRelease(ctx, release, epoch); err != nil {
			c.warnThrottled("release not delivered yet", release.Term, err.Error()) // an unreachable host never hears of the commit
		}
	})
}

// sendRelease gives a term back to the arbiter. The message may arrive so late that the next process of
// this host serves in the term already, and then the arbiter must not believe it. So this host first
// asks for an acknowledgement, as for a renewal; it extends no lease here. Its receipt in the release
// shows that nothing was acknowledged since.
func (c *controller) sendRelease(ctx context.Context, release lease.Release, epoch uint64) error {
	renewal := RenewRequest{Machine: c.machine, Term: release.Term, Epoch: epoch}
	reply, err := cluster.CallArbiter(ctx, c.remoteArbiter, PathRenew, renewal, c.handleRenewal)
	if err == nil && !reply.OK {
		err = errors.New(reply.Why)
	}
	if err != nil {
		return err
	}
	request := ReleaseRequest{
		Term:      release.Term,
		Machine:   c.machine,
		Receipt:   reply.Receipt,
		Why:       release.Why,
		To:        release.To,
		Automatic: release.Automatic,
		Proven:    release.Proven,
	}
	_, err = cluster.CallArbiter(ctx, c.remoteArbiter, PathRelease, request, c.handleRelease)
	return err
}

// handleRelease passes a holder's release of its term to the arbiter's machine.
func (c *controller) handleRelease(ctx context.Context, from string, in ReleaseRequest) (cluster.Empty, error) {
	c.post(ctx, lease.ReleaseAsked{
		From:      from,
		Machine:   in.Machine,
		Term:      in.Term,
		Receipt:   in.Receipt,
		Why:       in.Why,
		To:        in.To,
		Automatic: in.Automatic,
		Proven:    in.Proven,
	})
	return cluster.Empty{}, nil
}
