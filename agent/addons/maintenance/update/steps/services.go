package steps

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	storagesteps "relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
)

// This file has what a turn does for the applications and protected volumes of its host.

// protectionLimit is how long a service that is back may take to be able to fail over again.
const protectionLimit = 90 * time.Second

func (t *task) hasData() bool { return len(storagesteps.Kept(t.Root+storagesteps.Root)) > 0 }

// moveServices has the master move the services that can move to their second hosts. It returns them by itself once the
// cordon is gone. Whatever fails or takes too long is left to the drain.
func (t *task) moveServices(ctx context.Context) error {
	if t.NoMove || !t.hasData() {
		return nil
	}
	var last api.Evacuation
	err := t.Within(ctx, t.Evict, func() error {
		state, err := t.Node(ctx, api.NodeRequest{Name: t.Name, Evacuate: t.ID})
		if err != nil {
			return err
		}
		last = state.Evacuation
		if len(last.Pending) > 0 {
			return errors.New("moving " + api.SomeAppTitles(last.Pending))
		}
		return nil
	})
	if ctx.Err() != nil || wait.IsPermanent(err) {
		return err
	}
	if err != nil {
		t.Warn(fmt.Sprintf("%s was drained while relevo was still %v; --evict-limit sets the timeout", t.Config.Node, err))
	}
	for _, failure := range last.Failed {
		t.Warn(failure)
	}
	t.marker.Moved = slices.Concat(last.Moved, last.Pending)
	return nil
}

// awaitReturns waits until the services that have left this host are back, or have given that up. They serve elsewhere
// meanwhile, so a delay fails nothing.
func (t *task) awaitReturns(ctx context.Context) {
	t.awaitMoved(ctx, step.ClusterTimeout, func(app api.App) error {
		if app.Home == t.Config.Node {
			return errors.New(api.AppSubject(app.Name) + " has not returned to " + t.Config.Node + " yet")
		}
		if app.Board != t.Config.Node && app.Home == "" {
			t.Warn(api.AppSubject(app.Name) + " stays on " + app.Board + ": " + api.AppCommand("", app.Name) + " tells why")
		}
		return nil
	})
}

// awaitProtection waits until the services that have moved run, and would fail over if they would before the turn.
func (t *task) awaitProtection(ctx context.Context) {
	before := t.marker.Baseline
	t.awaitMoved(ctx, protectionLimit, func(app api.App) error {
		switch auto := app.AutoFailover; {
		case app.Work != nil && app.Work.Verb == api.VerbAppMove && slices.Contains(before.Apps, app.Name):
			return errors.New("the move of " + api.AppSubject(app.Name) + " has not ended")
		case auto != nil && !auto.Ready && slices.Contains(before.Protected, app.Name):
			return errors.New(api.AppSubject(app.Name) + " would not fail over by itself yet: " + auto.Why)
		}
		return nil
	})
}

// awaitMoved repeats a check of each service that has moved in this turn, and warns if one does not pass in time.
func (t *task) awaitMoved(ctx context.Context, limit time.Duration, check func(api.App) error) {
	if len(t.marker.Moved) == 0 {
		return
	}
	err := t.Within(ctx, limit, func() error {
		apps, err := t.listApps(ctx)
		for _, app := range apps {
			if err == nil && slices.Contains(t.marker.Moved, app.Name) {
				err = check(app)
			}
		}
		return err
	})
	if err != nil && ctx.Err() == nil {
		t.Warn(err.Error())
	}
}

// listApps returns the applications and protected volumes of all hosts.
func (t *task) listApps(ctx context.Context) ([]api.App, error) {
	all, err := t.Agent.Apps(ctx)
	if all.Unknown != "" {
		err = errors.New(all.Unknown)
	}
	return all.WithNamespaces(), err
}

// localApps returns those of this host.
func (t *task) localApps(ctx context.Context) (apps []api.App) {
	if !t.hasData() {
		return nil
	}
	err := t.Within(ctx, time.Minute, func() (err error) {
		apps, err = t.listApps(ctx)
		return err
	})
	if err != nil && ctx.Err() == nil { // As a failure, it would block the update that mends the master.
		t.Warn(fmt.Sprintf("the applications and volumes on %s were perhaps neither copied nor checked, since the master has not listed them: %v", t.Config.Node, err))
	}
	return slices.DeleteFunc(apps, func(a api.App) bool { return a.Board != t.Config.Node })
}

// copyApp returns when the second host has the present data of a service.
func (t *task) copyApp(ctx context.Context, name string) error {
	return t.Within(ctx, step.ClusterTimeout, func() error {
		term := t.term(ctx)
		if _, err := t.Agent.Do(ctx, api.Order{Verb: api.VerbAppCopy, To: name, By: t.By}); err != nil {
			return err
		}
		t.Note("copying the data of " + name)
		list := func(ctx context.Context, _ string) ([]api.App, error) { return t.listApps(ctx) }
		err := storage.AwaitCopy(ctx, name, list, func() bool { return term != 0 && t.term(ctx) == term })
		if errors.Is(err, storage.ErrMasterChanged) {
			return err
		}
		return wait.Permanent(err)
	})
}

// term returns the master's term, or 0 if it is not known.
func (t *task) term(ctx context.Context) uint64 {
	s, err := t.Status(ctx)
	if err != nil || s.Master == nil {
		return 0
	}
	return s.Master.Term
}
