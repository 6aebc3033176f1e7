package command

import (
	"context"
	"fmt"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/setup"
)

// patientWait outlasts a crash and the following boot.
const patientWait = "5m"

// mayFailOver returns the services of a plan whose owner has the choice of an automatic failover.
func mayFailOver(plan *api.ProtectionPlan) []string {
	return titlesOf(plan, func(s api.ServicePlan) bool { return s.MayFailOver })
}

// askBeforeVolumeProtect asks the question of `workloads protect` for the orders of `volume protect`, as far as they
// could get an automatic failover and have none.
func askBeforeVolumeProtect(ctx context.Context, d setup.Dialogue, c *api.Client, orders []api.Order) error {
	records, err := c.Apps(ctx)
	if err != nil {
		return err
	}
	var asked api.ProtectionPlan
	var specs []*api.AppSpec
	for _, order := range orders {
		trial := *order.App
		trial.AutoFailover = new(true)
		plan, err := planAppOrder(ctx, c, api.Order{Verb: order.Verb, To: order.To, App: &trial})
		if err != nil {
			return err
		}
		record := recordNamed(records.Namespaces, order.To)
		if len(plan.Obstacles) == 0 && plan.AutoFailover != nil && (record == nil || record.AutoFailover == nil) {
			asked.Services = append(asked.Services, api.ServicePlan{Title: api.AppTitle(order.To), MayFailOver: true})
			asked.LeastWait = plan.AutoFailover.Wait
			specs = append(specs, order.App)
		}
	}
	if len(specs) == 0 {
		return nil
	}
	return askAutoFailover(d, &asked, specs...)
}

// askAutoFailover asks whether services start from a copy by themselves, and puts a yes into specs. A no leaves them as
// they are, so that other services keep the automatic failover that they have.
func askAutoFailover(d setup.Dialogue, plan *api.ProtectionPlan, specs ...*api.AppSpec) error {
	fmt.Fprintf(d.Out, `When the host of %s is lost, start from the copy without asking you?
A copy lacks the last writes, normally those of a minute and at most those of ten.
  1  no: wait for the host, or for my command. Nothing is lost unless I say so
  2  after five minutes: a crash and a boot lose nothing, a longer outage loses those writes
  3  after %.0f s: a crash and a boot lose those writes too
`, api.SomeOf(mayFailOver(plan)), plan.LeastWait)
	for {
		answer, err := d.Prompt("Your choice [1]")
		if err != nil {
			return fmt.Errorf("nothing was changed: %w", err)
		}
		wait, yes := map[string]string{"2": patientWait, "3": ""}[answer]
		if !yes && answer != "" && answer != "1" {
			continue
		}
		for _, spec := range specs {
			if yes {
				spec.AutoFailover = new(true)
				spec.FailoverWait = wait
			}
		}
		fmt.Fprintln(d.Out)
		return nil
	}
}
