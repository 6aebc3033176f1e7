package lease

import "time"

// This file has the rules P1 to P6, by which two hosts fail over without a third voter. M is the master and only voter,
// S its standby, and T the tiebreaker: an address on their LAN that answers ARP. While M and S have a bond, S may take over.
//
// The rules assume one thing: while both hosts reach T, S hears the ARP requests of M.
//
//	P1  While M is bound, its lease counts from the sending of a call that S has answered.
//	P2  M is bound before it offers a bond, also on its disk. It stays so until S answers that it is not, or by P3.
//	    Until then it acknowledges no lasting write that S lacks, and changes neither the term, the pause nor the voters.
//	P3  M is free once T has answered its claims for a while. They must begin after S has begun to watch, and end
//	    before the lease does. A claim is a marked ARP request.
//	P4  S watches from [Timings.pairGrace] after the last answer that M is known to have received. It takes over once
//	    M's lease has ended.
//	P5  S does not take over if it has heard a claim, or has missed T for as long as M's claims last.
//	P6  A bond lasts only in the memory of S, and S enters none that it has declined.
//
// So if M becomes free by P3, then S has either reached T during the claims and heard one, or has missed T. And if S takes
// over, M is still bound: its lease has ended, and only S could renew it. S does not ask whether M's kernel is alive, because
// a hung agent makes no claim either.

// pairRound returns the time between two requests to the tiebreaker.
func (t Timings) pairRound() time.Duration { return t.TTL / 24 }

// pairGrace returns how old an answer may be whose receipt M has confirmed. The next call confirms it, and the one after
// that may be a round late.
func (t Timings) pairGrace() time.Duration { return 2*t.RenewInterval() + t.pairRound() }

// claimSpan returns the least time between the first and the last of the claims that free M (P3).
func (t Timings) claimSpan() time.Duration { return 4 * t.pairRound() }

// longestBlindness returns the longest time between two answered requests of a watching S (P5). It is shorter than
// [Timings.claimSpan] by more than two clocks can drift.
func (t Timings) longestBlindness() time.Duration { return t.claimSpan() - t.pairRound()/2 }

// Bond identifies a bond by the [PairAnswer.Stamp] with which S has invited it; 0 = there is none.
type Bond = Time

// PairCall is what M sends to S with each renewal.
type PairCall struct {
	Bond Bond `json:"bond,omitempty"` // that M offers or keeps; 0 ends one
	Echo Time `json:"echo,omitempty"` // the stamp of the last answer
	// Restarts asks S to wait for the next agent of M, as an arbiter would.
	Restarts bool `json:"restarts,omitempty"`
}

// PairAnswer answers a [PairCall].
type PairAnswer struct {
	Bond    Bond `json:"bond,omitempty"` // 0 = S will not take over
	Stamp   Time `json:"stamp"`          // the clock of S
	Willing bool `json:"willing,omitempty"`
}

// PairMaster is the state machine of M. Its calls must not overlap.
type PairMaster struct {
	timings Timings

	bond      Bond
	ending    bool // the next calls ask S to end the bond
	coveredAt Time // see Covered

	last       PairAnswer
	answeredAt Time
	invited    bool // last has no bond, is willing, and no call has followed it

	claiming    bool // claims are due if S does not answer, also after the bond has ended by P3
	claimedAt   Time // the last claim
	claimsSince Time // the first of the claims that T has answered in a row; 0 = there is none
}

// NewPairMaster returns the state machine of M. wasBound means that its disk has the record of a bond (P2).
func NewPairMaster(timings Timings, wasBound bool) *PairMaster {
	m := &PairMaster{timings: timings}
	if wasBound && !offBondOnDisk { // off… is a test control
		m.bond = Forever // S has none such
		m.ending = true
	}
	return m
}

// Bond returns the bond that binds M; 0 = it is free.
func (m *PairMaster) Bond() Bond { return m.bond }

// Accepted reports whether S has last answered that it keeps the bond.
func (m *PairMaster) Accepted() bool { return m.bond != 0 && m.last.Bond == m.bond && !m.ending }

// Invited reports whether the next call could offer a bond.
func (m *PairMaster) Invited() bool { return m.bond == 0 && m.invited }

// Covered returns until when a renewal may have been sent that is acknowledged now (P1).
func (m *PairMaster) Covered() Time {
	if m.bond == 0 || offPairCover { // off… is a test control
		return Forever
	}
	return m.coveredAt
}

// Stranded reports whether only S, or the owner, can give M a lease again.
func (m *PairMaster) Stranded(now Time) bool {
	return m.bond != 0 && (m.coveredAt == 0 || now >= m.coveredAt+m.timings.TTL)
}

// Call returns the call to send now. wanted means that M wants a bond, and has the record of P2 on its disk.
func (m *PairMaster) Call(now Time, wanted bool) PairCall {
	if wanted && m.Invited() {
		m.bond = m.last.Stamp
		m.ending = false
		m.coveredAt = now
		m.claiming = true
	}
	m.invited = false
	m.ending = m.ending || !wanted
	if m.ending {
		return PairCall{Echo: m.last.Stamp}
	}
	return PairCall{Bond: m.bond, Echo: m.last.Stamp}
}

// Answered takes the answer to the call that was sent at sentAt.
func (m *PairMaster) Answered(now, sentAt Time, a PairAnswer) {
	m.last = a
	m.answeredAt = now
	m.claimsSince = 0
	m.invited = a.Bond == 0 && a.Willing
	switch a.Bond {
	case 0:
		m.Free()
	case m.bond:
		m.coveredAt = sentAt
	}
}

// Free ends the bond without a rule. The owner may vouch that S is off.
func (m *PairMaster) Free() {
	m.bond = 0
	m.claiming = false
}

// Wake returns when the next claim is due, or [Forever].
func (m *PairMaster) Wake() Time {
	at := max(m.claimsFrom(), m.claimedAt+m.timings.pairRound())
	if !m.claiming || (at >= m.claimsUntil() && !offClaimInTime) { // off… is a test control
		return Forever
	}
	return at
}

// claimsFrom returns from when S watches, or has given up (P4).
func (m *PairMaster) claimsFrom() Time {
	if offClaimAfterWatch { // off… is a test control
		return m.answeredAt + m.timings.RenewInterval() + m.timings.pairRound()/4
	}
	return m.answeredAt + m.timings.pairGrace() + m.timings.pairGrace()/40 // the clocks may drift
}

func (m *PairMaster) claimsUntil() Time { return m.coveredAt + m.timings.TTL }

// Claim ends a round, once [PairMaster.Wake] is due. answered means that T has answered since the last claim. The caller
// then makes the next. M goes on claiming after it is free, in case the assumption holds only at times.
func (m *PairMaster) Claim(now Time, answered bool) {
	prompt := m.claimedAt >= m.claimsFrom() && now-m.claimedAt <= 2*m.timings.pairRound()
	switch {
	case !prompt || (!answered && !offClaimAnswered): // off… is a test control
		m.claimsSince = 0
	case m.claimsSince == 0:
		m.claimsSince = m.claimedAt
	}
	longEnough := m.claimsSince != 0 && (m.claimedAt-m.claimsSince >= m.timings.claimSpan() || offClaimSpan) // off… is a test control
	if longEnough && (now < m.claimsUntil() || offClaimInTime) {                                             // off… is a test control
		m.bond = 0
	}
	m.claimedAt = now
}

// PairStandby is the state machine of S.
type PairStandby struct {
	timings Timings

	bond    Bond
	invites Bond // the only bond that S would enter (P6)

	calledAt  Time // the last call; M's lease ends a TTL later at the latest
	restarts  bool // see [PairCall]
	watchFrom Time
	askedAt   Time // the last request to T
	reachedAt Time // the last request that T has answered, or watchFrom
	blind     bool // it has missed T (P5)
	claimed   bool // it has heard a claim (P5)
	lost      bool // see Lost
}

// NewPairStandby returns the state machine of S.
func NewPairStandby(timings Timings) *PairStandby { return &PairStandby{timings: timings} }

// Bond returns the bond that S is in; 0 = none.
func (s *PairStandby) Bond() Bond { return s.bond }

// CalledAt returns when M has last called in that bond.
func (s *PairStandby) CalledAt() Time { return s.calledAt }

// Lost reports whether S may take over (P4). The next call ends that, so the caller must answer none once it has begun to.
func (s *PairStandby) Lost() bool { return s.lost }

// Doubt tells why S does not take over from a silent M (P5), or returns "".
func (s *PairStandby) Doubt() string {
	switch {
	case s.bond == 0:
	case s.claimed:
		return "it has heard the master ask the tiebreaker, so that may still serve"
	case s.blind:
		return "it has not reached the tiebreaker all the time, so the master may have gone on alone"
	}
	return ""
}

// Called answers a call of M. willing means that S could take over.
func (s *PairStandby) Called(now Time, call PairCall, willing bool) PairAnswer {
	watchFrom := call.Echo + s.timings.pairGrace()
	if offWatchFromEcho { // off… is a test control
		watchFrom = now + s.timings.pairGrace()
	}
	fresh := now < watchFrom
	enters := fresh && (call.Bond == s.invites || offDeclinedBond) // off… is a test control
	if call.Bond == 0 || !willing || (call.Bond != s.bond && !enters) {
		*s = PairStandby{timings: s.timings, invites: now}
		return PairAnswer{Stamp: now, Willing: willing}
	}
	s.blind = s.blind || s.lost // it has stopped watching
	s.lost = false
	s.calledAt = now
	if fresh {
		watchFrom = max(watchFrom, s.watchFrom)
		*s = PairStandby{
			timings:   s.timings,
			bond:      call.Bond,
			calledAt:  now,
			watchFrom: watchFrom,
			reachedAt: watchFrom,
		}
	}
	s.restarts = call.Restarts
	return PairAnswer{Bond: s.bond, Stamp: now, Willing: true}
}

// Wake returns when [PairStandby.Watch] is due, or [Forever].
func (s *PairStandby) Wake() Time {
	if s.bond == 0 || s.blind || s.claimed || s.lost {
		return Forever
	}
	return max(s.watchFrom, min(s.askedAt+s.timings.pairRound(), s.leaseEnd()))
}

// leaseEnd returns when S stops waiting for M.
func (s *PairStandby) leaseEnd() Time {
	switch {
	case offPairWait: // off… is a test control
		return s.calledAt + s.timings.TTL/2
	case s.restarts:
		return s.calledAt + s.timings.ExpiryWait() + s.timings.RestartWait()
	}
	return s.calledAt + s.timings.ExpiryWait()
}

// Watch ends a round, once [PairStandby.Wake] is due. answered and claimed tell what was heard since the last round or call.
// Unless S has decided now, the caller asks T again.
func (s *PairStandby) Watch(now Time, answered, claimed bool) {
	if answered && s.askedAt >= s.watchFrom {
		s.reachedAt = s.askedAt
	}
	s.claimed = claimed && !offHearClaim                                      // off… is a test control
	s.blind = now-s.reachedAt > s.timings.longestBlindness() && !offBlindness // off… is a test control
	s.lost = now >= s.leaseEnd() && !s.claimed && !s.blind
	s.askedAt = now
}
