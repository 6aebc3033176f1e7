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

// `lost`, `remove` and a replacement show one plan, and bring the services back by one order. A host that is cut off
// looks like a dead one, so that order needs a person's word. Neither --yes nor --force gives it.

// lossPlan tells what becomes of the services of a host that is declared off.
type lossPlan struct {
	lines    []string
	concerns bool // the host has services
	waits    bool // some wait for the declaration
	uncopied bool // some would start without their data
}

func (a *App) planLoss(ctx context.Context, c *api.Client, node string) (plan lossPlan) {
	// An agent without these lists has no such services. The order itself reports one that does not answer.
	apps, _ := c.Apps(ctx)
	services, _ := c.Workloads(ctx)
	if unknown := cmp.Or(services.Unknown, apps.Unknown); unknown != "" {
		plan.lines = append(plan.lines, "Warning: not all services of "+node+" can be listed: "+unknown)
	}
	for _, x := range apps.WithNamespaces() {
		if !strings.EqualFold(x.Board, node) || x.State == api.AppRemoved {
			continue
		}
		line := api.AppSubject(x.Name) + " has no copy, and waits for " + node
		if x.CopyBoard != "" {
			line = fmt.Sprintf("%s has a copy on %s that is %s old; later writes are only on %s", api.AppSubject(x.Name), x.CopyBoard, Duration(a.Now().Sub(x.Copied)), node)
		}
		plan.lines = append(plan.lines, line)
		plan.concerns = true
		plan.waits = plan.waits || x.State == api.AppWaiting
	}
	for _, w := range services.Workloads {
		plan.add(w, node)
	}
	return plan
}

// add describes a service if it depends on the host.
func (p *lossPlan) add(w api.WorkloadStatus, node string) {
	if !slices.Contains(w.Hosts, node) && (w.Incident != node || !w.Alarming()) {
		return
	}
	p.concerns = true
	switch outcome := w.Forecast.Outcome; {
	case w.Forecast.StartsEmpty:
		p.uncopied = true
		p.lines = append(p.lines, "Warning: "+w.Title+" starts empty on another host: the data of its hostPath is only on "+node)
	case outcome == api.OutcomeDataLost:
		p.lines = append(p.lines, "Warning: "+w.Title+" stays down: it has data that is only on "+node)
	case outcome == api.OutcomeStaysDown:
		p.lines = append(p.lines, "Warning: "+w.Title+" stays down: "+w.Forecast.Why)
	case outcome == api.OutcomeWaits && w.App == "":
		p.waits = p.waits || w.State == api.WorkloadDown
		p.lines = append(p.lines, w.Title+" starts on another host")
	}
}

func (p *lossPlan) show(d setup.Dialogue) {
	for _, line := range p.lines {
		d.Say("%s", sanitize.Printable(line))
	}
}

// confirmLost shows the plan of `relevo lost`. On a terminal it asks before a service may start without its data.
func (a *App) confirmLost(ctx context.Context, c *api.Client, node string, d setup.Dialogue) error {
	plan := a.planLoss(ctx, c, node)
	plan.show(d)
	if !plan.uncopied || d.In == nil {
		return nil
	}
	yes, err := d.Insisted("Continue nevertheless")
	if err != nil || yes {
		return err
	}
	return errors.New("nothing was changed: scale to zero what must not start without its data, or add --yes")
}

// departure has the flags of a command that takes a host out, or replaces it.
type departure struct{ off, yes bool }

func (f *departure) addOff(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.off, "off", false, "you have pulled the dead host's plug: start its services elsewhere, as relevo lost does")
}

func (f *departure) addYes(cmd *cobra.Command) {
	cmd.Flags().BoolVarP(&f.yes, "yes", "y", false, "do not ask if services depend on the host")
}

// recoverServices shows the plan for a host that goes for good, and declares it off if the person says that it is. It
// reports whether it has done so.
func (a *App) recoverServices(ctx context.Context, c *api.Client, node string, off bool, d setup.Dialogue) (bool, error) {
	plan := a.planLoss(ctx, c, node)
	if !off && !plan.waits && (!plan.concerns || isAlive(ctx, c, node)) {
		return false, nil
	}
	plan.show(d)
	if !off && plan.waits && d.In != nil && !d.Yes {
		d.Say("If %s is only cut off, its services still run, and would then run twice.", node)
		var err error
		if off, err = d.Insisted("Have you pulled the plug of " + node); err != nil {
			return false, err
		}
	}
	if !off {
		if plan.waits {
			d.Say("Warning: its services wait, since %[1]s may still run them: pull its plug and type `sudo relevo lost %[1]s`", node)
		}
		return false, nil
	}
	done, err := c.Do(ctx, api.Order{Verb: api.VerbLost, To: node, By: a.Env("SUDO_USER")})
	if err != nil && !plan.concerns { // It may be no Node, or the cluster may need the new host to get a master.
		d.Say("Warning: %s is not declared off: %s", node, sanitize.Printable(err.Error()))
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("declare %s off: %w; without --off the command leaves its services as they are", node, err)
	}
	d.Say("%s", sanitize.Printable(done.Text))
	return true, nil
}

func isAlive(ctx context.Context, c *api.Client, node string) bool {
	all, _ := c.Members(ctx) // The order itself reports an agent that does not answer.
	return slices.ContainsFunc(all.Members, func(m api.Member) bool { return m.Node == node && m.Status == "alive" })
}

// prepareReplacement recovers the services of a member that a new host is to replace; "" = none is.
func (a *App) prepareReplacement(cmd *cobra.Command, node string, f departure) error {
	if node == "" && f.off {
		return errors.New("--off is about the host that is replaced: add --replace")
	}
	if node == "" {
		return nil
	}
	c, err := a.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = a.recoverServices(cmd.Context(), c, node, f.off, setup.Dialogue{In: Interactive(cmd.InOrStdin()), Out: a.Stderr, Yes: f.yes})
	return err
}

// prepareOrder shows what an order about a host means for its services, asks, and recovers those of a removed host.
func (a *App) prepareOrder(cmd *cobra.Command, c *api.Client, order api.Order, f departure) error {
	ctx := cmd.Context()
	d := setup.Dialogue{In: Interactive(cmd.InOrStdin()), Out: a.Stderr, Yes: f.yes || order.Force || order.DryRun}
	switch order.Verb {
	case api.VerbLost:
		d.Out = a.Stdout
		return a.confirmLost(ctx, c, order.To, d)
	case api.VerbRemove:
		off, err := a.recoverServices(ctx, c, order.To, f.off, d)
		if err != nil {
			return err
		}
		d.Yes = d.Yes || off // A host that is off has no copy to save.
		return confirmDeparture(ctx, c, order.To, off, d)
	}
	return confirmDeparture(ctx, c, "", false, d)
}
