package pair

import (
	"context"
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// handleCall answers a master. An answer without a bond promises that this host does not take over.
func (b *Bonder) handleCall(_ context.Context, from string, in call) (out answer, err error) {
	b.update(func(s *cluster.PairState, _ cluster.PendingChanges) {
		now := b.cluster.Clock()
		servers, _ := b.cluster.Quorum.Servers()
		switch {
		case b.takingOver:
			err = errors.New("it is taking over")
			return
		case len(servers) > 0 && !b.cluster.IsVoter(from):
			out.Superseded = true
			return
		}
		b.partner = in.From
		heard := b.drain()
		b.tryTiebreaker(now, heard.Tiebreaker, false, vip.Unmarked)
		out.WantsTrial = b.hearing.note(now, b.timings, heard.Trial)
		refused := b.checkBond(from, in)
		if refused != nil {
			out.refusal = *refused
		}
		out.PairAnswer = b.standby.Called(now, in.PairCall, refused == nil)
		out.From = b.own
		if out.Bond != 0 {
			s.Partner = lease.Confirmer{Node: from}
		}
	})
	return out, err
}

// checkBond returns nil if this standby may have a bond with the caller. The caller holds the lock.
func (b *Bonder) checkBond(master string, in call) *refusal {
	node := b.cluster.Config.Node
	if refused := b.checkTiebreaker(); refused != nil {
		return refused
	}
	state := b.cluster.Quorum.State()
	lacksEntries := b.standby.Bond() == 0 && b.cluster.Quorum.Stored().Index < in.Index
	switch {
	case in.TTL != b.timings.TTL:
		return refuse("", "%s and %s differ in lease_ttl", master, node)
	case !b.cluster.Config.Voter:
		return refuse("", "the configuration of %s does not let it vote", node)
	case in.Tiebreaker.IsValid() && in.Tiebreaker != b.tiebreaker:
		return refuse("", "the tiebreaker is %v on %s, but %v on %s", in.Tiebreaker, master, b.tiebreaker, node)
	case b.hearing.hasFailed():
		return refuse(api.PairIsolated, "%s does not hear the ARP requests of %s, as with port isolation or a Wi-Fi repeater", node, master)
	case !b.hearing.works, b.leaving, lacksEntries, state.Holder != master, state.Term != in.Term, !b.couldTakeOver():
		return &refusal{}
	case b.standby.Bond() == 0 && !peer.HasAuthority(b.cluster.Config.Peer.PKIDir):
		return refuse("", "%s does not have the CA's key", node)
	}
	return nil
}

// couldTakeOver reports whether this standby is ready, and the voters know that it has every lasting write.
func (b *Bonder) couldTakeOver() bool {
	keeper, isKeeper := b.keeper(b.cluster.Config.Node)
	promotable, _ := b.readiness.Promotable()
	return isKeeper && promotable && keeper.Run == b.host.Follower.Position().Run && !b.cluster.Quorum.Suspended()
}

// runWatch asks the tiebreaker while the master's call is overdue, and takes over when it may (P4), until ctx ends.
func (b *Bonder) runWatch(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.watchTimer.C:
		}
		var doubt string
		b.locked(func() {
			if now := b.cluster.Clock(); now >= b.standby.Wake() {
				heard := b.drain()
				b.standby.Watch(now, heard.Tiebreaker, heard.Claim)
				b.ask(vip.Unmarked)
				doubt = b.standby.Doubt()
			}
		})
		if doubt != "" {
			b.cluster.Log.Warn("the master does not call, and this standby does not take over", "why", doubt)
			b.timeline.Note("does not take over: %s", doubt)
		}
		for b.takeOverIfLost(ctx) && wait.For(ctx, b.timings.RenewInterval()) {
		}
	}
}

// takeOverIfLost makes this host the only voter and the master, if the last one is lost. It reports whether to try again.
func (b *Bonder) takeOverIfLost(ctx context.Context) (again bool) {
	var lost, begins bool
	var tiebreaker string
	var silence time.Duration
	b.locked(func() {
		lost = b.standby.Lost()
		begins = lost && !b.leaving && b.couldTakeOver()
		b.takingOver = begins
		tiebreaker = b.tiebreaker.String()
		silence = b.cluster.Clock() - b.standby.CalledAt()
	})
	if !begins {
		return lost
	}
	err := b.takeOver(ctx, tiebreaker, silence)
	if err != nil {
		b.cluster.WarnOnce("this standby cannot take over", err)
	}
	b.locked(func() {
		b.takingOver = false
		if err == nil {
			b.standby = lease.NewPairStandby(b.timings)
		}
	})
	return err != nil
}

// takeOver has the fence device, if any, switch the master off, and gives this host its term and its vote.
func (b *Bonder) takeOver(ctx context.Context, tiebreaker string, silence time.Duration) error {
	node := b.cluster.Config.Node
	state := b.cluster.Quorum.State()
	why := fmt.Sprintf("%s did not renew its lease for %v, while the tiebreaker %s answered", state.Holder, silence.Round(10*time.Millisecond), tiebreaker)
	b.cluster.Log.Warn("this standby takes over", "why", why)
	b.timeline.Note("takes over: %s", why)
	fenced := b.mastership.FenceMaster(ctx, state.Holder, state.Term)
	if fenced {
		why += ", and the fence confirmed that it is off"
	}
	notes := []string{
		lease.RenewedNote(state.Holder, silence),
		lease.ReadyNotePrefix(node, uint64(b.host.Follower.Position().Revision)) + " lag 0s",
		lease.LastingNote(node),
	}
	return b.cluster.Quorum.Recover(ctx, quorum.Recovery{
		Lost:      []string{state.Holder},
		MayReturn: true,
		Takeover:  &quorum.Takeover{Fenced: fenced, Notes: notes},
		Machine:   b.cluster.Machine,
		TTL:       b.timings.TTL,
		Why:       why,
		At:        b.cluster.Now().UTC().Round(0),
	})
}
