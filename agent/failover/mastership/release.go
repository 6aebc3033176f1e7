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
	Receipt   uint64 `json:"receipt"` // the [RenewReply.Receipt] of the newest acknowledgement
	Why       string `json:"why"`
	To        string `json:"to,omitempty"`
	Automatic bool   `json:"automatic,omitempty"`
	Proven    bool   `json:"proven,omitempty"` // To has proven that it has every write
}

// releaseTerm gives a term back, in the background, once package drain allows it: normally when a standby has every
// write. The holder's state machine repeats the action until the release is committed.
func (c *controller) releaseTerm(ctx context.Context, release lease.Release) {
	if c.holdsTerm(release.Term) {
		// This renewal only keeps the arbiter from giving the term away during the drain. The control plane has
		// stopped, and the holder ignores the ack.
		c.sendRenewal(ctx, lease.SendRenewal{Term: release.Term, Epoch: c.fact.Epoch})
	}
	epoch := c.fact.Epoch
	c.runInBackground(ctx, lease.DrainLimit+c.timings.TTL, func(ctx context.Context) {
		release, done := c.drain(ctx, release)
		if !done {
			return // the term is parked, another drain is under way, or ctx has ended
		}
		ctx, cancel := context.WithTimeout(ctx, 2*c.timings.RenewInterval())
		defer cancel()
		if err := c.sendRelease(ctx, release, epoch); err != nil {
			// Throttled, because an unreachable host never hears of the commit and keeps trying.
			c.warnThrottled("release not delivered yet", release.Term, err.Error())
		}
	})
}

// sendRelease gives a term back to the arbiter. The message may arrive so late that the next agent on this
// host already serves in the term, and then the arbiter must ignore it. So sendRelease first sends a renewal,
// only to get a receipt. The arbiter accepts the release only if that is still its newest receipt (S3).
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

// handleRelease passes a holder's release of its term to the arbiter's state machine.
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
