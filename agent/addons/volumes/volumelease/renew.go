package volumelease

import (
	"context"
	"slices"
	"sync"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// retriesPerTTL sets the pause after a failed round, so that many attempts fit in before a lease expires.
const retriesPerTTL = 24

// renewLoop renews all leases in rounds until ctx ends. It retries quickly after a failed round, and sleeps while
// there are no leases.
func (h *Holder) renewLoop(ctx context.Context) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for ctx.Err() == nil {
		round, idle := h.beginRound()
		if idle {
			wait.On(ctx, h.renewNow)
			continue
		}
		replies := h.askVoters(ctx, &calls, round)
		allGranted := h.endRound(round, replies)
		pause := h.config.Timings.TTL / retriesPerTTL
		if allGranted {
			// The regular interval counts from the sending, as the lease does.
			pause = round.SentAt + h.config.Timings.RenewInterval() - h.config.Clock()
		}
		wait.ForOr(ctx, pause, h.renewNow)
	}
}

// beginRound returns the request that asks the voters to renew this host's leases; idle means that there are none. It
// first saves the leases, and passes their deadlines to the kernel, which drops the pods' packets from the deadline on.
// An endless lease has no deadline: its pods run without the voters, and no failover is possible. One is requested
// while a lease must not expire, for example while the cluster is paused.
func (h *Holder) beginRound() (round lease.VolumeRound, idle bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.leases) == 0 {
		return round, true
	}
	if h.config.Pair != nil {
		var voters []string
		if h.bond, voters = h.config.Pair(); voters != nil {
			h.voters = voters
		}
	}
	for name, held := range h.leases {
		if !held.Moved { // The lease of a volume that another host has taken over stays expired.
			mayExpire := h.checkMayExpire(held) == nil
			// Begin also gives an endless lease a deadline, if it may expire and the voters granted the last round.
			endless := held.Begin(h.config.Clock(), h.config.Timings, mayExpire)
			round.Renewals = append(round.Renewals, lease.VolumeRenewal{
				Name:      name,
				Endless:   endless,
				Pods:      held.Pods.Checksums(),
				NodeBoot:  held.Pods.NodeBoot,
				CopyFresh: h.config.Clock() < held.CopyFreshUntil,
			})
		}
	}
	// A renewal with a deadline promises that its pods fall silent in time, and a failover relies on that. So the
	// kernel gets the deadlines before the request is sent. It gets an extension once less than extendBelow is left.
	extendBelow := h.config.Timings.TTL / 2
	h.kernelErr = h.enforce(extendBelow)
	if h.kernelErr != nil {
		// Deadlines that cannot be extended in the kernel would silence pods with a valid lease, so ask for no deadline.
		for i := range round.Renewals {
			round.Renewals[i].Endless = true
		}
	}
	round.Boot = h.config.BootID
	round.SentAt = h.config.Clock()
	round.TTL = h.config.Timings.TTL
	round.Voters = h.voters
	round.Bond = h.bond
	return round, false
}

// askVoters sends a round to all voters. It returns their replies as soon as a majority has granted every lease, or
// all calls have ended. The remaining calls run on, since cancelling one would close its connection.
func (h *Holder) askVoters(ctx context.Context, calls *sync.WaitGroup, round lease.VolumeRound) (replies []RenewReply) {
	if len(round.Renewals) == 0 {
		return nil
	}
	arrived := make(chan RenewReply, len(round.Voters))
	for _, voter := range round.Voters {
		calls.Go(func() {
			reply := h.askVoter(ctx, voter, round)
			h.noteGrants(voter, round, reply)
			arrived <- reply
		})
	}
	lacksMajority := func(r lease.VolumeRenewal) bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		held := h.leases[r.Name]
		return held != nil && 2*held.countGrants(h.config.Clock(), round, replies) <= len(round.Voters)
	}
	for len(replies) < len(round.Voters) && slices.ContainsFunc(round.Renewals, lacksMajority) {
		replies = append(replies, <-arrived)
	}
	return replies
}

// askVoter sends a round to one voter, in as many calls as it takes. A failed call grants nothing, and ends the round.
func (h *Holder) askVoter(ctx context.Context, voter string, round lease.VolumeRound) (all RenewReply) {
	ctx, cancel := context.WithTimeout(ctx, h.config.Timings.RenewInterval())
	defer cancel()
	for part := range slices.Chunk(round.Renewals, maxRenewals) {
		round.Renewals = part
		var reply RenewReply
		if h.config.Peers.PostJSON(ctx, voter, PathRenew, round, &reply) != nil {
			break
		}
		if all.Answers == nil {
			all = RenewReply{Uptime: reply.Uptime, Answers: map[string]answer{}}
		}
		all.Voters = reply.Voters
		all.Paused = all.Paused || reply.Paused
		all.Uptime = min(all.Uptime, reply.Uptime) // It may have restarted in between.
		for _, renewal := range part {
			if a, answered := reply.Answers[renewal.Name]; answered {
				all.Answers[renewal.Name] = a
			}
		}
	}
	return all
}

// countGrants returns how many of the replies to a round count as grants of the lease (rules V5 and V6 in package lease).
func (l *heldLease) countGrants(now lease.Time, round lease.VolumeRound, replies []RenewReply) int {
	if l.Surrendered && !offSurrender {
		return 0
	}
	var all, trusted int
	for _, reply := range replies {
		if !reply.Answers[l.Pods.Name].Granted {
			continue
		}
		all++
		if l.Trusts(now, l.namedAt, reply.Uptime) {
			trusted++
		}
	}
	if all == len(round.Voters) {
		return all
	}
	return trusted
}

// endRound extends the leases that a majority has granted, passes the deadlines to the kernel, and reports whether all
// leases were granted. From the replies it also adopts newer records, whether the cluster is paused and, after a failed
// round, a changed list of voters.
func (h *Holder) endRound(round lease.VolumeRound, replies []RenewReply) (allGranted bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	allGranted = true
	anyGranted := false
	for _, renewal := range round.Renewals {
		held := h.leases[renewal.Name]
		if held == nil { // The host was removed from the cluster.
			continue
		}
		granted := held.recordVotes(h.config.Clock(), round, renewal, replies)
		allGranted = allGranted && granted
		anyGranted = anyGranted || granted
		h.applyNewerRecord(held, replies)
		// The lease is not needed after the owner has disabled automatic failover. But it stays until a majority has
		// granted it without a deadline (endless), which rules out a failover, and until its pods are thawed.
		failoverRuledOut := granted && renewal.Endless
		if held.disabled && failoverRuledOut && !held.Frozen && !held.Moved && len(held.Replaced) == 0 {
			delete(h.leases, renewal.Name)
		}
	}
	if anyGranted { // The replies to a failed round may be too few to tell of a pause.
		h.paused = h.config.Clock() < h.pausedUntil || slices.ContainsFunc(replies, func(r RenewReply) bool { return r.Paused })
	}
	// New voters may have missed the revocation of a host's lease, so only the master names them after its end (H3).
	if !allGranted && (!h.config.WholeHost || h.untilNextExpiry() > 0) {
		h.adoptVoters(round, replies)
	}
	h.applyChanges()
	return allGranted
}

// recordVotes reports whether a majority of the voters has granted a renewal. If so, l.End extends the lease's
// deadline, or removes the deadline if the renewal has asked for an endless lease. No grant counts while the lease
// needs a check, and it ends for good if none comes.
func (l *heldLease) recordVotes(now lease.Time, round lease.VolumeRound, renewal lease.VolumeRenewal, replies []RenewReply) bool {
	grants := l.countGrants(now, round, replies)
	if l.needsCheck(now, round.TTL) {
		grants = 0
		l.Moved = l.Moved || l.attendance.GrantedFor(l.Deadline) >= CheckPatience
	}
	l.End(round, renewal, grants) // This ends the round, not the lease.
	// Remember the pods for which the voters have granted a deadline. checkFenced compares them with the current pods.
	if l.Granted() && !renewal.Endless {
		l.grantedPods = renewal.Pods
	}
	return l.Granted()
}

// adoptVoters takes a changed list of voters from the replies to a failed round. A voter grants nothing to a host whose
// list differs from its own, so the next round would fail too. The caller holds h.mu.
func (h *Holder) adoptVoters(round lease.VolumeRound, replies []RenewReply) {
	for _, reply := range replies {
		valid := len(reply.Voters) > 0 && len(reply.Voters) <= maxVoters // The reply of a failed call is empty.
		if valid && !slices.Equal(reply.Voters, round.Voters) {
			h.voters = reply.Voters
		}
	}
}

// applyNewerRecord updates a lease from the newest version of the volume's record in the voters' replies, if that is
// newer than the version with which the master last sent the pods (held.Pods.Revision). The lease is then marked as
// disabled if the record needs no lease, and as Moved if another host is the primary or the record was deleted. A Moved
// lease expires at once. The caller holds h.mu.
func (h *Holder) applyNewerRecord(held *heldLease, replies []RenewReply) {
	newest := answer{Revision: held.Pods.Revision}
	found := false
	for _, reply := range replies {
		a, answered := reply.Answers[held.Pods.Name]
		deleted := answered && a.Terms.Deleted() && a.Revision == newest.Revision // A deletion keeps the last revision.
		if deleted || a.Revision.After(newest.Revision) {
			newest = a
			found = true
		}
	}
	if !found {
		return
	}
	held.disabled = !newest.Terms.Leased
	if newest.Terms.Allows(h.config.Node) { // The move was rolled back.
		held.Surrendered = false
	}
	if newest.Terms.Host != h.config.Node || (h.config.WholeHost && newest.Terms.Revoked) {
		held.Moved = true
		held.Pods.Revision = newest.Revision // so that SetPods refuses a late request from before the move
		held.Deadline = min(held.Deadline, h.config.Clock())
	}
}
