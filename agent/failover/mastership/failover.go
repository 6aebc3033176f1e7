package mastership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
)

// Failover carries out an operator's request to promote a standby. This host must be the arbiter. It returns done
// with a text that says who is promoted and when.
func (s *Supervisor) Failover(ctx context.Context, request api.Order, done api.Done) (api.Done, error) {
	c := s.controller
	var err error
	loopErr := c.runInLoop(ctx, func() { err = c.startFailover(request, &done) })
	return done, errors.Join(loopErr, err)
}

// startFailover gives an operator's request to the arbiter's state machine, and describes the outcome in done.Text. It
// withdraws a request that cannot be carried out. It runs in the controller's loop.
func (c *controller) startFailover(request api.Order, done *api.Done) error {
	now := c.clock()
	if err := c.checkFailoverAllowed(now); err != nil {
		return err
	}
	c.step(c.runCtx, lease.Failover{To: request.To, By: request.By, Why: cmp.Or(request.Why, "no reason given"), Force: request.Force})
	judgement := c.arbiter.Judge(now)
	remaining := judgement.WaitUntil - now
	note := lease.NoteOn(judgement.To, judgement.Verdicts, judgement.Notes)
	switch {
	case request.Force && judgement.Blockers.Has(lease.ReasonJustReady): // not recorded as in sync, and the term is not over
		c.arbiter.CancelFailover()
		return fmt.Errorf("the lease of %s has not run out yet: try again in %v", c.fact.Holder, max(time.Second, remaining).Round(time.Second))
	case !judgement.Possible && !judgement.Due:
		c.arbiter.CancelFailover()
		return failoverRefusal(judgement)
	case now < judgement.WaitUntil && !judgement.Over:
		done.Text = fmt.Sprintf("%s is promoted in %v, when the old lease has surely run out; %s",
			judgement.To, remaining.Round(100*time.Millisecond), note)
	default:
		done.Text = fmt.Sprintf("%s is being promoted; %s", judgement.To, note)
	}
	if !judgement.Lasting {
		done.Text += "; writes that its replica lacks are lost"
	}
	return nil
}

// checkFailoverAllowed returns an error if the arbiter is too new to judge, the master is alive, or the cluster is paused.
func (c *controller) checkFailoverAllowed(now lease.Time) error {
	alive, known := c.arbiter.HolderAlive(now)
	state := c.quorum.State()
	switch {
	case !c.arbiter.Leading() || (!known && !state.Released):
		return errors.New("the arbiter has just changed and has not heard everybody yet: try again in some seconds")
	case alive && !state.Released:
		return fmt.Errorf("%s is alive and renews its lease: "+
			"`relevo switchover` moves the mastership without loss as soon as a standby is ready", state.Holder)
	case state.Pause.Phase == quorum.Resuming:
		return fmt.Errorf("the cluster is resuming, and %s has not confirmed that: "+
			"if it is certainly off, `sudo relevo resume --force` first", state.Holder)
	case state.Pause.Phase != quorum.Running:
		return fmt.Errorf("the cluster is %s: `relevo resume` first (--force, if the holder is surely off)", state.Pause.Phase)
	}
	return nil
}

// failoverRefusal returns the error that explains why no standby can be promoted, and what the operator can do.
func failoverRefusal(judgement lease.Judgement) error {
	f := Forecast{Verdicts: judgement.Verdicts}
	advice := "`relevo status` shows what each standby needs; --force with --to skips readiness, lag, the flap limit and the number of voters"
	node := cmp.Or(f.LastResort(), judgement.To)
	for _, v := range judgement.Verdicts {
		if v.Reason == lease.ReasonAwaitsStorer {
			node = cmp.Or(node, v.Node)
		}
	}
	if node != "" {
		advice = ForceAdvice(node)
	}
	return fmt.Errorf("nobody can be promoted: %s; %s", strings.Join(judgement.Why, "; "), advice)
}
