package command

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	maintenancecmd "relevo.dev/relevo/agent/addons/maintenance/command"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
)

// progressPause lies between two lines of progress.
const progressPause = 3 * time.Second

// carryOutProtection gives an order whose plan is agreed on, and shows how far the work is until all has ended. In the
// result, what has failed is marked as refused.
func (j *appCommand) carryOutProtection(ctx context.Context, c *api.Client, order api.Order, agreed *api.ProtectionPlan) (*api.ProtectionPlan, error) {
	type answer struct {
		plan *api.ProtectionPlan
		err  error
	}
	answered := make(chan answer, 1)
	go func() { // It ends with ctx.
		plan, err := beginProtection(ctx, c, order, agreed)
		answered <- answer{plan, err}
	}()
	progress := j.NewProgress()
	defer progress.End()
	plan := agreed
	pause := time.Second/2 + time.Duration(len(agreed.Services))*20*time.Millisecond // A long list costs the master more.
	var shown string
	var shownAt, heard time.Time
	for begun := false; ; {
		select {
		case a := <-answered:
			if a.err != nil {
				return nil, a.err
			}
			plan = a.plan
			begun = true
			heard = j.Now()
		case <-time.After(pause):
		case <-ctx.Done():
			return nil, errors.New("the work goes on without this command: type it again to see how far it is")
		}
		all, err := c.Apps(ctx)
		if err != nil || all.Unknown != "" {
			if begun && j.Now().Sub(heard) > maintenancecmd.AgentPatience {
				return nil, fmt.Errorf("nobody has told of the work for %v: see `relevo status`; the next master goes on with it", maintenancecmd.AgentPatience)
			}
			continue
		}
		heard = j.Now()
		text, working := describeProtection(plan, all.WithNamespaces())
		if begun && !working {
			markFailures(plan, all.WithNamespaces())
			return plan, nil
		}
		if text != shown && j.Now().Sub(shownAt) >= progressPause {
			shown = text
			shownAt = j.Now()
			progress.Step(text)
		}
	}
}

// beginProtection repeats an order until all of it has begun, also through a change of the master. The digest keeps
// that to what was agreed on.
func beginProtection(ctx context.Context, c *api.Client, order api.Order, agreed *api.ProtectionPlan) (*api.ProtectionPlan, error) {
	// The records will tell whether these have begun.
	earlier := slices.DeleteFunc(slices.Clone(agreed.Services), func(s api.ServicePlan) bool { return s.App == "" })
	for before := len(agreed.Services); ; {
		var plan *api.ProtectionPlan
		err := wait.Retry(ctx, maintenancecmd.AgentPatience, func() (err error) {
			if plan, err = orderProtection(ctx, c, order); api.FailureOf(err) == api.FailureNotBegun {
				return wait.Permanent(err)
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		plan.Services = withEarlier(plan.Services, earlier)
		earlier = plan.Services
		postponed := 0
		for _, s := range plan.Services {
			if s.Postponed {
				postponed++
			}
		}
		if postponed == 0 || postponed >= before {
			return plan, nil
		}
		before = postponed
	}
}

// withEarlier gives each service for which nothing is left to do the changes that an earlier order has begun.
func withEarlier(lines, earlier []api.ServicePlan) (all []api.ServicePlan) {
	for _, line := range lines {
		count := len(all)
		for _, old := range earlier {
			if line.Action == api.ProtectNothing && old.Title == line.Title && old.Action.Changes() {
				all = append(all, old)
			}
		}
		if len(all) == count {
			all = append(all, line)
		}
	}
	return all
}

// describeProtection returns a line of progress, with the step of the first service that has work.
func describeProtection(plan *api.ProtectionPlan, all []api.App) (text string, working bool) {
	var total, protected int
	for _, s := range plan.Services {
		if !s.Action.Changes() || s.App == "" {
			continue
		}
		total++
		switch x := recordNamed(all, s.App); {
		case x != nil && x.Work != nil && !working:
			working = true
			text = "; " + s.Title + ": " + describeWork(x.Work)
		case whyUnprotected(s, x) == "" && x.Work == nil:
			protected++
		}
	}
	return fmt.Sprintf("%d of %d are protected%s", protected, total, text), working
}

// whyUnprotected returns why a service lacks what its plan has, once its work has ended; or "".
func whyUnprotected(s api.ServicePlan, x *api.App) string {
	switch {
	case x == nil:
		return "its protection was rolled back: `relevo status` may show why"
	case x.Failed != nil:
		return x.Failed.Why
	case x.CopyBoard == "":
		return "it has no copy yet: " + api.AppCommand("", s.App) + " shows why"
	case s.Action == api.ProtectFailover && x.AutoFailover == nil:
		return "it has got no automatic failover: type the command again"
	}
	return ""
}

func markFailures(plan *api.ProtectionPlan, all []api.App) {
	for i, s := range plan.Services {
		if !s.Action.Changes() || s.App == "" {
			continue
		}
		x := recordNamed(all, s.App)
		if why := whyUnprotected(s, x); why != "" {
			plan.Services[i] = api.ServicePlan{Title: s.Title, Action: api.ProtectRefused, Why: why, Edit: s.Edit}
		} else {
			plan.Services[i].CopyHost = x.CopyBoard
		}
	}
}
