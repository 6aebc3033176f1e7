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

// RenewRequest asks the arbiter to renew a lease. The sender's name is not in it: the certificate of
// the connection tells it.
type RenewRequest struct {
	Term    uint64        `json:"term"`
	Epoch   uint64        `json:"epoch"`
	Serving bool          `json:"serving"`
	Machine uint64        `json:"machine"` // identifies the sender's hardware
	TTL     time.Duration `json:"ttl"`     // for how long the sender counts its lease
	// Trouble tells what is wrong with the master, TroubleFor for how long it has been, and Grace for
	// how long it may be.
	Trouble    string        `json:"trouble,omitempty"`
	TroubleFor time.Duration `json:"trouble_for,omitempty"`
	Grace      time.Duration `json:"grace,omitempty"`
	Leaving    string        `json:"leaving,omitempty"`   // why the sender stops at a person's order
	WentDown   bool          `json:"went_down,omitempty"` // see [lease.Renewal]
	Restarts   bool          `json:"restarts,omitempty"`  // likewise
	DiskFailed bool          `json:"disk_failed,omitempty"`
	StalledFor time.Duration `json:"stalled_for,omitempty"`
	Diskless   bool          `json:"diskless,omitempty"` // the sender can store no vote, either
}

// RenewReply answers a RenewRequest.
type RenewReply struct {
	OK       bool   `json:"ok"`
	Why      string `json:"why,omitempty"`       // the lease is not renewed
	StepDown string `json:"step_down,omitempty"` // why the holder must step down; the lease is renewed
	Stay     string `json:"stay,omitempty"`      // why the holder should step down and cannot: nobody can follow
	Receipt  uint64 `json:"receipt,omitempty"`   // identifies this acknowledgement
}

// answer is what the arbiter's machine decided about a renewal.
type answer struct {
	ok             bool
	why            string
	stepDown, stay string
}

// maxWaiting limits the renewals that wait for the quorum. A holder sends one in TTL/6 and waits TTL/3
// for it.
const maxWaiting = 64

// maxUnanswered limits the renewals that a holder has on their way. One is not enough: a slow answer
// must not hold up the next try.
const maxUnanswered = 4

// errBusy means that maxWaiting is reached.
var errBusy = errors.New("the agent is busy; try again")

// renew asks the arbiter's machine of this host to renew the lease of from.
func (c *controller) renew(ctx context.Context, from string, in RenewRequest) (RenewReply, error) {
	if in.Machine == 0 {
		return RenewReply{Why: "the renewal names no machine: the agent of " + from + " is of another version"}, nil
	}
	ch := make(chan answer, 1)
	var id uint64
	busy := false
	err := c.runInLoop(ctx, func() {
		if busy = len(c.waiting) >= maxWaiting; busy {
			return
		}
		c.lastID++
		id = c.lastID
		c.waiting[id] = ch
		c.diskless = ""
		if in.Diskless {
			c.diskless = from
		}
		c.step(c.base, lease.Renewal{ID: id, From: from, Term: in.Term, Epoch: in.Epoch, Serving: in.Serving, Machine: in.Machine, TTL: in.TTL,
			Trouble: in.Trouble, TroubleFor: in.TroubleFor, Grace: in.Grace, Leaving: in.Leaving, WentDown: in.WentDown, Restarts: in.Restarts,
			DiskFailed: in.DiskFailed, StalledFor: in.StalledFor})
	})
	if err != nil {
		return RenewReply{}, err
	}
	if busy {
		return RenewReply{}, errBusy
	}
	select {
	case a := <-ch:
		rep := RenewReply{OK: a.ok, Why: a.why, StepDown: a.stepDown, Stay: a.stay}
		if a.ok {
			rep.Receipt = id
		}
		return rep, nil
	case <-ctx.Done():
		// The machine answers all the same, and reply removes the entry.
		return RenewReply{}, ctx.Err()
	}
}

// reply hands the decision of the arbiter's machine to the call of renew that waits for it.
func (c *controller) reply(id uint64, a answer) {
	if ch, ok := c.waiting[id]; ok {
		delete(c.waiting, id)
		ch <- a // buffered by one
	}
}

// sendRenewal asks the arbiter to renew this host's lease, and posts what came of it.
func (c *controller) sendRenewal(ctx context.Context, a lease.SendRenewal) {
	if c.unanswered >= maxUnanswered || !c.mayRequestLease() {
		return
	}
	c.unanswered++
	req, last := c.renewRequest(a), c.lastLeader
	c.background(ctx, c.timings.TTL/3, func(ctx context.Context) {
		sent := c.clock() // the lease counts from before the request leaves (S1)
		rep, err := cluster.CallArbiter(ctx, c.remoteArbiter, PathRenew, req, c.renew)
		if errors.Is(err, cluster.ErrNoArbiter) && last != "" {
			// After a moment without a network raft hears of the arbiter seconds later. A host that is
			// no longer the arbiter refuses (S2).
			var again RenewReply
			if c.peers.PostJSON(ctx, last, PathRenew, req, &again) == nil && again.OK {
				rep, err = again, nil
			}
		}
		c.runInLoop(c.base, func() { c.unanswered-- })
		switch {
		case err != nil:
			c.notRenewed(a.Term, err.Error())
		case !rep.OK:
			c.notRenewed(a.Term, rep.Why)
		default:
			c.acked(req, sent, rep)
		}
	})
}

func (c *controller) renewRequest(a lease.SendRenewal) RenewRequest {
	req := RenewRequest{Machine: c.machine, Term: a.Term, Epoch: a.Epoch, TTL: c.timings.TTL, Serving: c.holder.Phase() == lease.Master,
		Leaving: c.holder.Leaving(), WentDown: c.wentDown, Restarts: c.restarts && c.holder.MayStart() && c.isFenced()}
	if failure := c.disks.DiskFailure(); failure != nil {
		req.DiskFailed = true
		req.Diskless = failure.State
	}
	if req.Serving || req.DiskFailed {
		req.StalledFor = c.writesStalledFor()
		req.Trouble, req.TroubleFor, req.Grace = c.masterTrouble()
	}
	return req
}

// acked takes the arbiter's consent to a request that left at sent.
func (c *controller) acked(req RenewRequest, sent lease.Time, rep RenewReply) {
	c.post(c.base, lease.Acked{Term: req.Term, SentAt: sent, Epoch: req.Epoch})
	c.followAdvice(req.Term, rep)
}

// AnnounceRestart has each further renewal ask the arbiter to wait for this host's next agent. It returns after one
// of them, which also leaves that agent the most time.
func (s *Supervisor) AnnounceRestart(ctx context.Context) {
	c := s.controller
	ctx, cancel := context.WithTimeout(ctx, c.timings.TTL/3)
	defer cancel()
	var announced lease.Time // A later deadline is from such a renewal. An equal one may be from the one before.
	for renewed := c.host == nil; !renewed; {
		err := c.runInLoop(ctx, func() {
			if !c.restarts {
				c.restarts, announced = true, c.clock()+c.timings.TTL
				c.step(c.base, lease.ArbiterKnown{})
			}
			renewed = c.holder.Deadline() == 0 || c.holder.Deadline() > announced
		})
		if err != nil || !renewed && !wait.For(ctx, 10*time.Millisecond) {
			return
		}
	}
}

// followAdvice does what the arbiter asks of a holder that reported trouble: with its API, its disk or its
// board.
func (c *controller) followAdvice(term uint64, rep RenewReply) {
	if rep.StepDown != "" {
		c.log.Error("stepping down: this host should not stay the master, and a standby is ready", "term", term, "why", rep.StepDown)
		c.post(c.base, lease.StepDown{Term: term, Why: rep.StepDown, Automatic: true})
	}
	if rep.Stay != "" {
		c.warnSeldom("this host should not stay the master, but no other can follow", term, rep.Stay)
	}
}

func (c *controller) notRenewed(term uint64, why string) {
	c.post(c.base, lease.NotRenewed{Term: term})
	c.warnSeldom("lease not renewed", term, why)
}

// warnSeldom logs a warning once a minute at most while its reason stays the same: a host without a
// quorum asks for its lease every second, for as long as that lasts.
func (c *controller) warnSeldom(what string, term uint64, why string) {
	words := strings.Join(strings.FieldsFunc(why, unicode.IsDigit), "") // a reason may tell for how long it has held
	c.runInLoop(c.base, func() {
		if now := c.clock(); words != c.warned || now > c.warnedAt+time.Minute {
			c.warned, c.warnedAt = words, now
			c.log.Warn(what, "term", term, "why", why)
			c.note("%s: %s", what, why)
		}
	})
}
