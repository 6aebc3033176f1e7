package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/agent/util/sanitize"
)

// confirmDeparture warns, and asks for confirmation, if applications depend on a host that is about to go. An empty
// node means the agent's host. declaredOff leaves out the applications that ran on the host, since the plan for
// declaring it off has covered them.
func confirmDeparture(ctx context.Context, c *api.Client, node string, declaredOff bool, d setup.Dialogue) error {
	apps, err := c.Apps(ctx)
	if err != nil || len(apps.WithNamespaces()) == 0 {
		return nil // an agent without applications, or an error that the request itself reports better
	}
	if apps.Unknown != "" {
		d.Say("Warning: applications on the host cannot be listed: %s", sanitize.Printable(apps.Unknown))
	}
	if node == "" {
		s, err := c.Status(ctx)
		if err != nil {
			return err
		}
		node = s.Node
	}
	warningsOf := func(apps api.Apps) []string {
		covered := func(app api.App) bool { return declaredOff && app.Board == node }
		return api.Apps{Apps: slices.DeleteFunc(apps.WithNamespaces(), covered)}.WarnWithout(node)
	}
	warnings := warningsOf(apps)
	if len(warnings) == 0 {
		return nil
	}
	for _, warning := range warnings {
		d.Say("Warning: %s", sanitize.Printable(warning))
	}
	yes, err := d.Insisted("Continue nevertheless")
	if err != nil {
		return err
	}
	if !yes {
		return errors.New("nothing was changed: move the applications as advised above, or add --yes")
	}
	if d.Yes {
		return nil
	}
	if apps, err = c.Apps(ctx); err != nil {
		return err
	}
	// The owner may have followed the advice meanwhile, so fewer warnings are no change.
	if slices.ContainsFunc(warningsOf(apps), func(warning string) bool { return !slices.Contains(warnings, warning) }) {
		return errPlanChanged
	}
	return nil
}

// errPlanChanged ends a command whose plan has no digest, and no longer holds when its question is answered.
var errPlanChanged = errors.New("nothing was changed, as the cluster has changed since the plan was shown: type the command again")

// checkReplacement warns if a lost member, which a new host is to replace, may have the newest data. It only warns,
// since the same token lets the member itself join again. It reports whether `relevo deploy k3s` can set up the new host.
func (a *App) checkReplacement(ctx context.Context, node string) (deployable bool) {
	s, _ := a.Client().Status(ctx) // the request for the token reports an unreachable agent
	for _, p := range s.Problems {
		if p.Case == api.CaseNeeded && p.Values.Node == node {
			fmt.Fprintf(a.Stderr, "Warning: no master serves, and %s may have the newest data. "+
				"Follow `relevo status` before another host uses this token.\n", node)
		}
	}
	return s.Master != nil && !s.NoDeploy
}
