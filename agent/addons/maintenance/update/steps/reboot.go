package steps

import (
	"context"
	"errors"
	"fmt"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/maintenance/update"
	"relevo.dev/relevo/agent/api"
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
		t.reportSkipped(&t.marker.Skipped.Reboot, "the reboot was postponed: "+err.Error())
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
	// These come before a master's switchover, after which the scheduler and the proxies take a while to work again.
	t.ReplacePods(ctx, t.Name, t.Evict)
	if err := t.Yield(ctx, func() error { return t.moveServices(ctx) }); err != nil {
		return err
	}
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

// drain evicts the pods. The data of the services that stay is copied before, so that little is left to copy while they
// are down.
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
