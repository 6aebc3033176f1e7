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

// Failover has the arbiter, which this host must be, promote a standby for an order. It returns d with
// a text that says who is promoted and when.
func (s *Supervisor) Failover(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	return s.controller.failover(ctx, o, d)
}

func (c *controller) failover(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	var err error
	viewErr := c.runInLoop(ctx, func() {
		now := c.clock()
		alive, known := c.arbiter.Alive(now)
		switch s := c.quorum.State(); {
		case !c.arbiter.Leading() || !known && !s.Released:
			err = errors.New("the arbiter has just changed and has not heard everybody yet: try again in some seconds")
			return
		case alive && !s.Released:
			err = fmt.Errorf("%s is alive and renews its lease: `relevo switchover` moves the mastership without loss as soon as a standby is ready", s.Holder)
			return
		case s.Pause.Phase == quorum.Resuming:
			err = fmt.Errorf("the cluster is resuming, and %s has not confirmed that: if it is certainly off, `sudo relevo resume --force` first", s.Holder)
			return
		case s.Pause.Phase != quorum.Running:
			err = fmt.Errorf("the cluster is %s: `relevo resume` first (--force, if the holder is surely off)", s.Pause.Phase)
			return
		}
		c.step(c.base, lease.Failover{To: o.To, By: o.By, Why: cmp.Or(o.Why, "no reason given"), Force: o.Force})
		j := c.arbiter.Judge(now)
		switch {
		case o.Force && j.Blockers.Has(lease.ReasonJustReady):
			c.arbiter.Withdraw()
			err = fmt.Errorf("the lease of %s has not run out yet: try again in %v", c.fact.Holder, max(time.Second, j.WaitUntil-now).Round(time.Second))
			return
		case !j.Possible && !j.Due:
			c.arbiter.Withdraw()
			err = failoverRefusal(j)
			return
		case now < j.WaitUntil && !j.Over:
			d.Text = fmt.Sprintf("%s is promoted in %v, when the old lease has surely run out; %s", j.To, (j.WaitUntil - now).Round(100*time.Millisecond), lease.NoteOf(j.Notes, j.To))
		default:
			d.Text = fmt.Sprintf("%s is being promoted; %s", j.To, lease.NoteOf(j.Notes, j.To))
		}
		if !j.Lossless {
			d.Text += "; writes that its replica lacks are lost"
		}
	})
	return d, errors.Join(viewErr, err)
}

func failoverRefusal(j lease.Judgement) error {
	f := Forecast{Verdicts: j.Verdicts}
	advice := "`relevo status` shows what each standby needs; --force with --to skips readiness, lag, the flap limit and the number of voters"
	if node := cmp.Or(f.LastResort(), j.To); node != "" {
		advice = ForceAdvice(node)
	}
	return fmt.Errorf("nobody can be promoted: %s; %s", strings.Join(j.Why, "; "), advice)
}
