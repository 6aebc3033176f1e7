package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/agent/util/sanitize"
)

// confirmDeparture warns and asks if applications depend on a host that is about to go; "" = the agent's host.
func confirmDeparture(ctx context.Context, c *api.Client, node string, d setup.Dialogue) error {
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
	warnings := apps.WarnWithout(node)
	if len(warnings) == 0 {
		return nil
	}
	for _, warning := range warnings {
		d.Say("Warning: %s", sanitize.Printable(warning))
	}
	if d.In == nil { // Scripts have never needed --yes here.
		return nil
	}
	yes, err := d.Insisted("Continue nevertheless")
	if err != nil || yes {
		return err
	}
	return errors.New("nothing was changed: move the applications as advised above, or add --yes")
}

// describeCopies tells from which copy each application and protected namespace of a lost host would start.
func (a *App) describeCopies(ctx context.Context, c *api.Client, node string) (lines []string) {
	all, _ := c.Apps(ctx) // The order itself reports an agent that does not answer.
	for _, x := range all.WithNamespaces() {
		switch {
		case !strings.EqualFold(x.Board, node) || x.State == api.AppRemoved:
		case x.CopyBoard == "":
			lines = append(lines, api.AppSubject(x.Name)+" has no copy, and waits for "+node)
		default:
			lines = append(lines, fmt.Sprintf("%s has a copy on %s that is %s old; later writes are only on %s", api.AppSubject(x.Name), x.CopyBoard, Duration(a.Now().Sub(x.Copied)), node))
		}
	}
	return lines
}

// warnOfReplacement warns if a lost member, which a new host is to replace, may have the newest data. It does not
// refuse: the same token lets the member itself join again.
func (a *App) warnOfReplacement(ctx context.Context, node string) {
	c, err := a.Client()
	if err != nil {
		return
	}
	defer c.Close()
	s, _ := c.Status(ctx) // the request for the token reports an unreachable agent
	for _, p := range s.Problems {
		if p.Case == api.CaseNeeded && p.Values.Node == node {
			fmt.Fprintf(a.Stderr, "Warning: no master serves, and %s may have the newest data. Follow `relevo status` before another host uses this token.\n", node)
		}
	}
}
