package mastership

import (
	"context"
	"errors"
	"strings"
	"time"
	"unicode"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// PathRenew is the path of the call that renews a lease.
const PathRenew = "/v1/lease/renew"

// RenewRequest asks the arbiter to renew a lease. The sender's name is not in it: that comes from the certificate of
// the connection.
type RenewRequest struct {
	Term        uint64        `json:"term"`
	Epoch       uint64        `json:"epoch"`
	Serving     bool          `json:"serving"`
	Synchronous bool          `json:"synchronous,omitempty"` // see [lease.Renewal]
	Machine     uint64        `json:"machine"`               // identifies the sender's hardware
	TTL         time.Duration `json:"ttl"`                   // for how long the sender counts its lease
	// Trouble says what is wrong with the master, TroubleFor how long that has lasted, and Grace how long it is
	// tolerated; 0 = for ever.
	Trouble    string        `json:"trouble,omitempty"`
	TroubleFor time.Duration `json:"trouble_for,omitempty"`
	Grace      time.Duration `json:"grace,omitempty"`
	Leaving    string        `json:"leaving,omitempty"`   // why the sender stops at an operator's request
	WentDown   bool          `json:"went_down,omitempty"` // see [lease.Renewal]
	Restarts   bool          `json:"restarts,omitempty"`  // see [lease.Renewal]
	DiskFailed bool          `json:"disk_failed,omitempty"`
	StalledFor time.Duration `json:"stalled_for,omitempty"`
	Diskless   bool          `json:"diskless,omitempty"` // the failed disk has data_dir, so the sender can store no vote
	// Report carries a master's report. If the reply has Reported, the master skips the separate call at PathReport.
	Report *lease.CandidateReport `json:"report,omitempty"`
}

// RenewReply answers a RenewRequest.
type RenewReply struct {
	OK       bool   `json:"ok"`
	Why      string `json:"why,omitempty"`       // why the lease is not renewed
	StepDown string `json:"step_down,omitempty"` // why the holder must step down; the lease is renewed
	Stay     string `json:"stay,omitempty"`      // why the holder should step down and cannot: nobody can follow
	Receipt  uint64 `json:"receipt,omitempty"`   // identifies this acknowledgement
	Listed   bool   `json:"listed,omitempty"`    // see [lease.Ack]
	Reported bool   `json:"reported,omitempty"`  // the arbiter has taken the request's report
}

// renewalDecision is what the arbiter's state machine decided about a renewal.
type renewalDecision struct {
	ok             bool
	why            string
	stepDown, stay string
	listed         bool
}

// maxWaitingRenewals limits the renewals that wait for the quorum on the arbiter. That is ample: a holder sends one
// every TTL/6, and waits TTL/3 for the answer.
const maxWaitingRenewals = 64

// maxUnanswered limits a holder's renewals in flight, and its rounds of pledges. One is not enough: a slow answer
// must not hold up the next try.
const maxUnanswered = 4

// errBusy means that maxWaitingRenewals is reached.
var errBusy = errors.New("the agent is busy; try again")

// handleRenewal passes a renewal to this host's arbiter state machine, and waits for its decision. from is the sender.
func (c *controller) handleRenewal(ctx context.Context, from string, in RenewRequest) (RenewReply, error) {
	if in.Machine == 0 {
		return RenewReply{Why: "the renewal names no machine: the agent of " + from + " is of another version"}, nil
	}
	decided := make(chan renewalDecision, 1)
	var id uint64
	busy := false
	err := c.runInLoop(ctx, func() {
		if busy = len(c.waitingRenewals) >= maxWaitingRenewals; busy {
			return
		}
		c.lastRenewalID++
		id = c.lastRenewalID
		c.waitingRenewals[id] = decided
		c.disklessSender = ""
		if in.Diskless {
			c.disklessSender = from
		}
		c.step(c.runCtx, in.event(id, from))
	})
	if err != nil {
		return RenewReply{}, err
	}
	if busy {
		return RenewReply{}, errBusy
	}
	select {
	case decision := <-decided:
		reply := RenewReply{
			OK:       decision.ok,
			Why:      decision.why,
			StepDown: decision.stepDown,
			Stay:     decision.stay,
			Listed:   decision.listed,
		}
		if decision.ok {
			reply.Receipt = id
		}
		return reply, nil
	case <-ctx.Done():
		// The state machine answers all the same, and answerRenewal removes the entry.
		return RenewReply{}, ctx.Err()
	}
}

// event converts the request into an event for the arbiter's state machine, whose answer carries id. from is the sender.
func (r RenewRequest) event(id uint64, from string) lease.Renewal {
	return lease.Renewal{
		ID:          id,
		From:        from,
		Term:        r.Term,
		Epoch:       r.Epoch,
		Serving:     r.Serving,
		Synchronous: r.Synchronous,
		Machine:     r.Machine,
		TTL:         r.TTL,
		Trouble:     r.Trouble,
		TroubleFor:  r.TroubleFor,
		Grace:       r.Grace,
		Leaving:     r.Leaving,
		WentDown:    r.WentDown,
		Restarts:    r.Restarts,
		DiskFailed:  r.DiskFailed,
		StalledFor:  r.StalledFor,
	}
}

// answerRenewal hands the decision of the arbiter's state machine to the call of handleRenewal that waits for it.
func (c *controller) answerRenewal(id uint64, decision renewalDecision) {
	if ch, ok := c.waitingRenewals[id]; ok {
		delete(c.waitingRenewals, id)
		ch <- decision // buffered by one
	}
}

// sendRenewal asks the arbiter in the background to renew this host's lease, and posts the result. It sends nothing
// while maxUnanswered is reached, or before a host that has booted has checked that it is still a member.
func (c *controller) sendRenewal(ctx context.Context, action lease.SendRenewal) {
	if c.unansweredRenewals >= maxUnanswered || !c.mayRequestLease() {
		return
	}
	c.unansweredRenewals++
	req := c.newRenewRequest(action)
	req.Report = c.reportForRenewal()
	lastLeader := c.lastLeader
	c.runInBackground(ctx, c.timings.TTL/3, func(ctx context.Context) {
		sent := c.clock() // the lease counts from before the request leaves (S1)
		reply, err := cluster.CallArbiter(ctx, c.remoteArbiter, PathRenew, req, c.handleRenewal)
		if errors.Is(err, cluster.ErrNoArbiter) && lastLeader != "" {
			// After a short network outage raft needs seconds to find the arbiter again, so try the last one.
			// That is safe: a host that is no longer the arbiter refuses (S2).
			var lastLeaderReply RenewReply
			if c.peers.PostJSON(ctx, lastLeader, PathRenew, req, &lastLeaderReply) == nil && lastLeaderReply.OK {
				reply = lastLeaderReply
				err = nil
			}
		}
		c.runInLoop(c.runCtx, func() {
			c.unansweredRenewals--
			if reply.Reported {
				c.carriedReport = req.Report
			}
		})
		switch {
		case err != nil:
			c.postNotRenewed(action.Term, err.Error())
		case !reply.OK:
			c.postNotRenewed(action.Term, reply.Why)
		default:
			c.postAcked(req, sent, reply)
		}
	})
}

// newRenewRequest builds a renewal, with what the arbiter has to know of this host's health.
func (c *controller) newRenewRequest(action lease.SendRenewal) RenewRequest {
	req := RenewRequest{
		Machine:     c.machine,
		Term:        action.Term,
		Epoch:       action.Epoch,
		TTL:         c.timings.TTL,
		Serving:     c.holder.Serving(),
		Synchronous: c.isSynchronous(),
		Leaving:     c.holder.Leaving(),
		WentDown:    c.wentDown,
		Restarts:    c.restartAnnounced && c.holder.MayStart() && c.isFenced(),
	}
	if failure := c.disks.DiskFailure(); failure != nil {
		req.DiskFailed = true
		req.Diskless = failure.State
	}
	if c.holder.Phase() == lease.Master || req.DiskFailed {
		req.StalledFor = c.writesStalledFor()
		req.Trouble, req.TroubleFor, req.Grace = c.masterTrouble()
	}
	return req
}

// postAcked reports to the holder's state machine that the arbiter has accepted req, which left at sent, and follows the
// advice in the reply.
func (c *controller) postAcked(req RenewRequest, sent lease.Time, reply RenewReply) {
	c.post(c.runCtx, lease.Acked{Term: req.Term, SentAt: sent, Epoch: req.Epoch, Listed: reply.Listed})
	c.followAdvice(req.Term, reply)
}

// AnnounceRestart has each further renewal ask the arbiter to wait for this host's next agent. It renews at once, so
// that agent inherits a full lease, and waits up to TTL/3 for the ack.
func (s *Supervisor) AnnounceRestart(ctx context.Context) {
	c := s.controller
	ctx, cancel := context.WithTimeout(ctx, c.timings.TTL/3)
	defer cancel()
	if c.host == nil {
		return
	}
	// A deadline after this one comes from a renewal with the announcement. An equal one may come from the renewal before.
	var announced lease.Time
	for {
		var renewed bool
		err := c.runInLoop(ctx, func() {
			if !c.restartAnnounced {
				c.restartAnnounced = true
				announced = c.clock() + c.timings.TTL
				c.step(c.runCtx, lease.ArbiterKnown{}) // makes the holder renew at once
			}
			renewed = c.holder.Deadline() == 0 || c.holder.Deadline() > announced
		})
		if err != nil || renewed || !wait.For(ctx, 10*time.Millisecond) {
			return
		}
	}
}

// followAdvice acts on the arbiter's answer to a holder that has reported trouble with its API, its disk or its
// hardware: it steps down, or warns that no other host can take over.
func (c *controller) followAdvice(term uint64, reply RenewReply) {
	if reply.StepDown != "" {
		c.log.Error("stepping down: this host should not stay the master, and a standby is ready", "term", term, "why", reply.StepDown)
		c.post(c.runCtx, lease.StepDown{Term: term, Why: reply.StepDown, Automatic: true})
	}
	if reply.Stay != "" {
		c.warnThrottled("this host should not stay the master, but no other can follow", term, reply.Stay)
	}
}

// postNotRenewed reports a failed renewal to the holder's state machine, and logs why.
func (c *controller) postNotRenewed(term uint64, why string) {
	c.post(c.runCtx, lease.NotRenewed{Term: term})
	c.warnThrottled("lease not renewed", term, why)
}

// warnThrottled logs a warning once a minute at most while its reason stays the same: a host without a
// quorum asks for its lease every second, for as long as that lasts.
func (c *controller) warnThrottled(what string, term uint64, why string) {
	withoutDigits := strings.Join(strings.FieldsFunc(why, unicode.IsDigit), "") // a reason may contain a growing duration
	c.runInLoop(c.runCtx, func() {
		if now := c.clock(); withoutDigits != c.lastWarning || now > c.warnedAt+time.Minute {
			c.lastWarning = withoutDigits
			c.warnedAt = now
			c.log.Warn(what, "term", term, "why", why)
			c.recordEvent("%s: %s", what, why)
		}
	})
}
