package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/agent/util/sanitize"
)

// `relevo lost`, `relevo remove` and --replace show the same plan, and restart a dead host's services elsewhere with
// the same request, which declares the host powered off. A partitioned host looks like a dead one, so the operator
// must confirm that request explicitly. Neither --yes nor --force does.

// lossPlan describes what becomes of the services of a host that is declared off.
type lossPlan struct {
	lines        []string
	hasServices  bool // the host has services
	servicesWait bool // some wait for the declaration
	startsEmpty  bool // some would start without their data
}

// planLoss asks the agent which applications and services depend on node, and describes what becomes of each.
func (a *App) planLoss(ctx context.Context, c *api.Client, node string) (plan lossPlan) {
	// An agent without these lists has no such services. The later request reports an agent that does not answer.
	apps, _ := c.Apps(ctx)
	services, _ := c.Workloads(ctx)
	if unknown := cmp.Or(services.Unknown, apps.Unknown); unknown != "" {
		plan.lines = append(plan.lines, "Warning: not all services of "+node+" can be listed: "+unknown)
	}
	for _, app := range apps.WithNamespaces() {
		if !strings.EqualFold(app.Board, node) || app.State == api.AppRemoved {
			continue
		}
		line := api.AppSubject(app.Name) + " has no copy, and waits for " + node
		if app.CopyBoard != "" {
			line = fmt.Sprintf("%s has a copy on %s that is %s old; later writes are only on %s",
				api.AppSubject(app.Name), app.CopyBoard, Duration(a.Now().Sub(app.Copied)), node)
		}
		plan.lines = append(plan.lines, line)
		plan.hasServices = true
		plan.servicesWait = plan.servicesWait || app.State == api.AppWaiting
	}
	for _, w := range services.Workloads {
		plan.addWorkload(w, node)
	}
	return plan
}

// addWorkload adds to the plan what becomes of a workload, if it runs on node or is down because of node.
func (p *lossPlan) addWorkload(w api.WorkloadStatus, node string) {
	dependsOnNode := slices.Contains(w.Hosts, node) || (w.Incident == node && w.Alarming())
	if !dependsOnNode {
		return
	}
	p.hasServices = true
	switch outcome := w.Forecast.Outcome; {
	case w.Forecast.AwaitsData:
		p.lines = append(p.lines, "Warning: "+w.Title+" waits: the data of its hostPath is only on "+node+
			"; afterwards `sudo relevo workloads accept-loss "+w.Title+"` starts it empty")
	case w.Forecast.StartsEmpty:
		p.startsEmpty = true
		p.lines = append(p.lines, "Warning: "+w.Title+" starts empty on another host: the data of its hostPath is only on "+node)
	case outcome == api.OutcomeDataLost:
		p.lines = append(p.lines, "Warning: "+w.Title+" stays down: it has data that is only on "+node)
	case outcome == api.OutcomeStaysDown:
		p.lines = append(p.lines, "Warning: "+w.Title+" stays down: "+w.Forecast.Why)
	case outcome == api.OutcomeWaits && w.App == "":
		p.servicesWait = p.servicesWait || w.State == api.WorkloadDown
		p.lines = append(p.lines, w.Title+" starts on another host")
	}
}

func (p *lossPlan) show(d setup.Dialogue) {
	for _, line := range p.lines {
		d.Say("%s", sanitize.Printable(line))
	}
}

// confirmLost shows the plan of `relevo lost`.
func (a *App) confirmLost(ctx context.Context, c *api.Client, node string, d setup.Dialogue) error {
	plan := a.planLoss(ctx, c, node)
	plan.show(d)
	return plan.confirmEmptyStart(d)
}

// confirmEmptyStart needs the owner's consent if the master has not made a pod wait for its data: it may run release 9, or
// may not have been allowed to change the pod.
func (p *lossPlan) confirmEmptyStart(d setup.Dialogue) error {
	if !p.startsEmpty || d.Yes {
		return nil
	}
	if d.In != nil {
		if yes, err := d.Insisted("Continue nevertheless"); err != nil || yes {
			return err
		}
	}
	return errors.New("nothing was changed: scale to zero what must not start without its data, or add --yes")
}

// departureFlags has the flags of a command that takes a host out, or replaces it.
type departureFlags struct{ off bool }

func (f *departureFlags) addOff(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.off, "off", false, "the dead host is unplugged: start its services elsewhere, as relevo lost does")
}

func (f *departureFlags) addYes(cmd *cobra.Command) {
	cmd.Flags().BoolP("yes", "y", false, "do not ask if services depend on the host")
}

// recoverServices shows what becomes of the services of a host that goes for good. If the operator confirms that the
// host is powered off, with --off or at the prompt, it declares the host off, which restarts the services elsewhere.
// It returns the answer to that declaration, or nil if there was none.
func (a *App) recoverServices(ctx context.Context, c *api.Client, node string, off bool, d setup.Dialogue) (*api.Done, error) {
	plan := a.planLoss(ctx, c, node)
	relevant := off || plan.servicesWait || (plan.hasServices && !isAlive(ctx, c, node))
	if !relevant {
		return nil, nil
	}
	plan.show(d)
	if !off && plan.servicesWait && d.In != nil && !d.Yes {
		d.Say("If %s is only cut off, its services still run, and would then run twice.", node)
		var err error
		if off, err = d.Insisted("Have you pulled the plug of " + node); err != nil {
			return nil, err
		}
	}
	if !off {
		if plan.servicesWait {
			d.Say("Warning: its services wait, since %[1]s may still run them: pull its plug and type `sudo relevo lost %[1]s`", node)
		}
		return nil, nil
	}
	if err := plan.confirmEmptyStart(d); err != nil {
		return nil, err
	}
	done, err := c.Do(ctx, api.Order{Verb: api.VerbLost, To: node, By: a.Env("SUDO_USER")})
	if err != nil && !plan.hasServices { // The host may be no Kubernetes Node, or the cluster may need the new host to get a master.
		d.Say("Warning: %[1]s is not declared off; `sudo relevo lost %[1]s` tells why", node) // The next request may get the same refusal.
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("declare %s off: %w; without --off the command leaves its services as they are", node, err)
	}
	d.Say("%s", sanitize.Printable(done.Text))
	return &done, nil
}

// isAlive reports whether the agent lists node as a live member.
func isAlive(ctx context.Context, c *api.Client, node string) bool {
	all, _ := c.Members(ctx) // The later request reports an agent that does not answer.
	return slices.ContainsFunc(all.Members, func(m api.Member) bool { return m.Node == node && m.Status == "alive" })
}

// prepareReplacement recovers the services of the member node, which a new host is to replace. An empty node means
// that no member is replaced.
func (a *App) prepareReplacement(cmd *cobra.Command, node string, flags departureFlags) error {
	if node == "" && flags.off {
		return errors.New("--off is about the host that is replaced: add --replace")
	}
	if node == "" {
		return nil
	}
	c := a.Client()
	if c.Err != nil {
		return c.Err
	}
	dialogue := a.Dialogue(cmd)
	dialogue.Out = a.Stderr
	_, err := a.recoverServices(cmd.Context(), c, node, flags.off, dialogue)
	return err
}

// prepareDeparture runs before the request of `relevo leave`, `lost` or `remove`. It shows what the request means for
// the host's services and asks for confirmation. For `remove` it also recovers those services, and reports whether
// that has changed something.
func (a *App) prepareDeparture(cmd *cobra.Command, c *api.Client, request api.Order, flags departureFlags) (changed bool, err error) {
	ctx := cmd.Context()
	dialogue := a.Dialogue(cmd)
	dialogue.Yes = dialogue.Yes || request.Force || request.DryRun
	if request.Verb == api.VerbLost {
		return false, a.confirmLost(ctx, c, request.To, dialogue)
	}
	dialogue.Out = a.Stderr
	if request.Verb == api.VerbLeave {
		return false, confirmDeparture(ctx, c, "", false, dialogue)
	}
	declared, err := a.recoverServices(ctx, c, request.To, flags.off, dialogue)
	if err != nil {
		return false, err
	}
	off := declared != nil
	dialogue.Yes = dialogue.Yes || off // A host that is off has no data left to save.
	return off && !declared.Unchanged, confirmDeparture(ctx, c, request.To, off, dialogue)
}
