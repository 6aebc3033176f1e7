package steps

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/maintenance/update"
	storagesteps "relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
)

// blockedError is an obstacle to the reboot of this host that says nothing about the update or the cluster.
type blockedError struct{ error }

// reboot reboots the host if that is required or forced. The leader sends the step again after the boot, and it ends then.
func (t *task) reboot(ctx context.Context) error {
	rebooted := t.marker.RebootStep == t.ID && t.marker.OldBoot != t.BootID()
	if rebooted || !t.Force && !step.Exists(t.Root+update.RebootRequired) {
		t.marker.Skipped.Reboot = ""
		return nil
	}
	if t.missedWindow() {
		return nil
	}
	turnWasOpen := t.marker.Baseline != nil
	err := t.drainAndReboot(ctx)
	if ctx.Err() != nil && t.marker.RebootStep == t.ID {
		return err // the shutdown; if it was `relevo update stop` instead, the agent uncordons
	}
	t.AbortDrain(ctx, t.Name)
	if !t.Force && ctx.Err() == nil && errors.As(err, new(blockedError)) {
		t.skip(&t.marker.Skipped.Reboot, "the reboot was postponed: "+err.Error())
		return nil
	}
	if !turnWasOpen { // the host is unchanged, and the baseline would be out of date by the next run
		t.closeTurn()
	}
	return fmt.Errorf("%s does not restart, since %w", t.Config.Node, err)
}

// drainAndReboot always returns an error; see [step.Host.Reboot].
func (t *task) drainAndReboot(ctx context.Context) error {
	if broken := t.newlyBroken(ctx); len(broken) > 0 {
		return broken[0]
	}
	for _, p := range t.brokenPackages(ctx) {
		if p.critical {
			return blockedError{p}
		}
	}
	if err := t.Within(ctx, t.Evict, func() error { return t.CheckInhibitors(ctx) }); err != nil {
		return blockedError{err}
	}
	if _, err := t.openTurn(ctx); err != nil {
		return err
	}
	// This comes before a master's switchover, after which proxies take a while to follow the endpoints again.
	t.ReplacePods(ctx, t.Name, t.Evict)
	if err := t.beginTurn(ctx); err != nil {
		return err
	}
	if err := t.drain(ctx); err != nil {
		return blockedError{err}
	}
	node, err := t.Node(ctx, api.NodeRequest{Name: t.Name, Workloads: true})
	if err != nil {
		return err
	}
	if err := t.beginTurn(ctx); err != nil { // a voter or the master may have failed during the drain
		return err
	}
	t.marker.RebootStep = t.ID
	t.marker.OldBoot = t.BootID()
	t.marker.OldContainers = nil
	for _, w := range node.Workloads {
		t.marker.OldContainers = append(t.marker.OldContainers, w.Local...)
	}
	if err := t.saveMarker(); err != nil {
		return err
	}
	return t.Reboot(ctx)
}

// drain evicts the pods. Application data is copied before, so that little is left to copy while the application is down.
func (t *task) drain(ctx context.Context) error {
	var copied []string
	for _, app := range t.localApps(ctx) {
		if app.CopyBoard == "" || app.State == api.AppRemoved {
			continue
		}
		// This fault is older than the turn, and would block every reboot. The data stays on this host.
		if err := t.copyApp(ctx, app.Name); err != nil {
			t.Warn(fmt.Sprintf("%s reboots without a fresh copy of %s: %v", t.Config.Node, app.Name, err))
			continue
		}
		copied = append(copied, app.Name)
	}
	if err := t.Drain(ctx, t.Name, t.Evict); err != nil {
		return fmt.Errorf("%w; --evict-limit sets the timeout", err)
	}
	for _, name := range copied {
		if err := t.copyApp(ctx, name); err != nil {
			return fmt.Errorf("the data of %s was not copied: %w", name, err)
		}
	}
	return nil
}

// localApps returns the applications on this host.
func (t *task) localApps(ctx context.Context) []api.App {
	if len(storagesteps.Kept(t.Root+storagesteps.Root)) == 0 {
		return nil
	}
	var all api.Apps
	err := t.Within(ctx, time.Minute, func() (err error) {
		all, err = t.Agent.Apps(ctx)
		if all.Unknown != "" {
			return errors.New(all.Unknown)
		}
		return err
	})
	if err != nil && ctx.Err() == nil { // As a failure, it would block the update that mends the master.
		t.Warn(fmt.Sprintf("the applications and volumes on %s were perhaps neither copied nor checked, since the master has not listed them: %v", t.Config.Node, err))
	}
	return slices.DeleteFunc(all.WithNamespaces(), func(a api.App) bool { return a.Board != t.Config.Node })
}

func (t *task) copyApp(ctx context.Context, name string) error {
	err := t.Within(ctx, step.ClusterTimeout, func() error {
		_, err := t.Agent.Do(ctx, api.Order{Verb: api.VerbAppCopy, To: name, By: t.By})
		return err
	})
	if err != nil {
		return err
	}
	return t.Until(ctx, func() error {
		apps := t.localApps(ctx)
		i := slices.IndexFunc(apps, func(a api.App) bool { return a.Name == name && a.Work == nil })
		if i < 0 {
			return errors.New("copying the data of " + name)
		}
		if failed := apps[i].Failed; failed != nil {
			return wait.Permanent(errors.New(failed.Why))
		}
		return nil
	})
}
