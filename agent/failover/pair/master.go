package pair

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// recordFile exists while this host may be a bound master (P2). It has the standby's name.
const recordFile = "bond"

// unknownStandby stands for the name in a record that cannot be read.
const unknownStandby = "its-standby"

func (b *Bonder) recordPath() string { return filepath.Join(b.cluster.Config.DataDir, recordFile) }

// readRecord returns the standby that the record names, or "" if there is no record.
func (b *Bonder) readRecord() string {
	raw, err := durable.ReadBounded(b.recordPath(), 1<<10)
	name := strings.TrimSpace(string(raw))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return ""
	case err != nil || peer.ValidNode(name) != nil:
		return unknownStandby
	}
	return name
}

// setRecord makes the record name a standby, or removes it.
func (b *Bonder) setRecord(standby string) {
	var err error
	if standby != "" {
		err = durable.Replace(b.recordPath(), []byte(standby+"\n"), 0o600)
	} else if err = os.RemoveAll(b.recordPath()); err == nil {
		err = durable.Sync(b.cluster.Config.DataDir)
	}
	b.locked(func() {
		if err == nil {
			b.recorded = standby
		} else {
			b.refusal = refusal{Why: "the master cannot write to its disk: " + err.Error()}
		}
	})
}

// runCalls calls the standby whenever that is due, until ctx ends.
func (b *Bonder) runCalls(ctx context.Context) {
	for {
		if standby := b.standbyToCall(ctx); standby != "" && !b.yields() {
			b.callStandby(ctx, standby)
		}
		b.settle(ctx)
		if !wait.On(ctx, b.cluster.Pair.CallDue) {
			return
		}
	}
}

// yields reports whether this master lets its lease end in silence. With a failed disk it could store no other term.
func (b *Bonder) yields() (yields bool) {
	if b.cluster.StateDiskFailed() {
		b.locked(func() { yields = b.master.Accepted() })
	}
	return yields
}

// standbyToCall returns the partner, or else the standby that could become one; "" = neither.
func (b *Bonder) standbyToCall(ctx context.Context) string {
	state := b.cluster.Pair.State()
	switch {
	case state.Leads && (b.cluster.Quorum.Suspended() || !b.cluster.IsVoter(b.cluster.Config.Node)):
		b.Free() // this host knows that it was superseded, and has no vote with which to serve
	case state.Leads && state.Partner.Node == unknownStandby:
		return b.onlyStandby()
	case state.Leads:
		return state.Partner.Node
	case state.Enabled && b.cluster.Phase() == lease.Master:
		snapshot, _ := b.mastership.Snapshot(ctx) // an error leaves it without a partner
		return snapshot.Forecast.Partner
	}
	return ""
}

// onlyStandby returns the other server of raft, if there is exactly one.
func (b *Bonder) onlyStandby() string {
	servers, _ := b.cluster.Servers()
	for _, s := range servers {
		if len(servers) == 2 && !s.Voter {
			return s.Node
		}
	}
	return ""
}

// Free ends the bond of this master without its standby, which the caller knows not to serve.
func (b *Bonder) Free() {
	b.locked(b.master.Free)
	wait.Wake(b.cluster.Pair.CallDue)
}

// keeper returns the entry of a standby among those that the voters know to have every lasting write.
func (b *Bonder) keeper(node string) (lease.Confirmer, bool) {
	state := b.cluster.Quorum.State()
	_, confirmers := state.Synced()
	i := slices.IndexFunc(confirmers.Keepers, func(c lease.Confirmer) bool { return c.Node == node })
	isServed := state.Served == state.Term && !state.Released && state.Pause.Phase == "" && confirmers.Epoch == state.Pause.Epoch
	if i < 0 || !isServed || !slices.Equal(b.cluster.VoterNames(), []string{state.Holder}) {
		return lease.Confirmer{}, false
	}
	return confirmers.Keepers[i], true
}

// wantsBond reports whether this master wants a bond with a standby. The caller holds the lock.
func (b *Bonder) wantsBond(standby string) bool {
	_, isKeeper := b.keeper(standby)
	duty := b.cluster.Duty()
	return isKeeper && !b.leaving && duty != nil && duty.Until != lease.Forever && b.checkTiebreaker() == nil
}

// callStandby makes one call, and gives its answer to the state machine.
func (b *Bonder) callStandby(ctx context.Context, standby string) {
	request := call{TTL: b.timings.TTL}
	var sentAt lease.Time
	b.update(func(s *cluster.PairState, pending cluster.PendingChanges) {
		sentAt = b.cluster.Clock()
		if b.master.Wake() > sentAt+b.timings.RenewInterval()/2 { // otherwise the answers belong to the claims
			b.tryTiebreaker(sentAt, b.drain().Tiebreaker, b.wantsTrial, vip.Trial)
		}
		wanted := b.wantsBond(standby) && pending.Waiting == 0
		if b.master.Bond() == 0 {
			wanted = wanted && pending.UnderWay == 0 && b.recorded == standby && s.Partner.Node == standby
			if s.Partner.Node != standby {
				s.LastBond = 0
			}
			s.Partner, _ = b.keeper(standby)
			s.Partner.Node = standby
		}
		request.PairCall = b.master.Call(sentAt, wanted)
		request.Restarts = b.restarts
		request.Term = b.cluster.Quorum.State().Term
		request.Index = b.cluster.Quorum.Stored().Index
		request.From = b.own
		request.Tiebreaker = b.tiebreaker
	})
	ctx, cancel := context.WithTimeout(ctx, b.timings.TTL/3)
	defer cancel()
	var reply answer
	if err := b.cluster.Port.PostJSON(ctx, standby, PathCall, request, &reply); err != nil {
		b.cluster.Log.Debug("the standby does not answer", "standby", standby, "err", err)
		return
	}
	if reply.Superseded {
		b.cluster.DoubtVote(standby)
		return
	}
	b.locked(func() {
		b.master.Answered(b.cluster.Clock(), sentAt, reply.PairAnswer)
		b.partner = reply.From
		b.wantsTrial = reply.WantsTrial
		b.refusal = refusal{sanitize.Line(reply.Why, 300), reply.Obstacle}
	})
}

// settle brings the record on the disk and the arbiter up to date. A free master may wait for its disk.
func (b *Bonder) settle(ctx context.Context) {
	var recorded, toRecord, accepted string
	var acceptanceChanged, alone bool
	b.update(func(s *cluster.PairState, _ cluster.PendingChanges) {
		recorded = b.recorded
		switch {
		case b.master.Bond() != 0:
			toRecord = recorded
		case b.master.Invited() && b.wantsBond(s.Partner.Node):
			toRecord = s.Partner.Node
		}
		if b.master.Accepted() {
			accepted = s.Partner.Node
		}
		acceptanceChanged = accepted != b.accepted
		b.accepted = accepted
		alone = b.wentAlone
		b.wentAlone = false
	})
	if acceptanceChanged {
		b.cluster.Log.Info("the standby that may take over by the tiebreaker has changed", "standby", accepted)
		b.mastership.Post(ctx, lease.Paired{Partner: accepted})
	}
	switch {
	case alone:
		b.losses.NoteAlone(b.cluster.Term.Load())
	case acceptanceChanged && accepted != "":
		b.losses.NoteAlone(0)
	}
	if toRecord != recorded {
		b.setRecord(toRecord)
	}
}

// runClaims makes the claims of a master whose standby does not answer (P3), until ctx ends.
func (b *Bonder) runClaims(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.claimTimer.C:
		}
		if b.yields() {
			wait.For(ctx, b.timings.RenewInterval())
			b.locked(func() { b.master.Claim(b.cluster.Clock(), false) })
			continue
		}
		freed := false
		b.locked(func() {
			if now := b.cluster.Clock(); now >= b.master.Wake() {
				wasBound := b.master.Bond() != 0
				b.master.Claim(now, b.drain().Tiebreaker)
				b.ask(vip.Claim)
				freed = wasBound && b.master.Bond() == 0
				b.wentAlone = b.wentAlone || freed
			}
		})
		if freed {
			b.cluster.Log.Warn("the standby does not answer, but the tiebreaker does: this master goes on alone")
			wait.Wake(b.cluster.Pair.CallDue)
		}
	}
}
