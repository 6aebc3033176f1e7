package command

import (
	"fmt"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/setup"
)

// patientWait outlasts a crash and the following boot.
const patientWait = "5m"

// mayFailOver returns the services of a plan whose owner has the choice of an automatic failover.
func mayFailOver(plan *api.ProtectionPlan) (titles []string) {
	for _, s := range plan.Services {
		if s.MayFailOver {
			titles = append(titles, s.Title)
		}
	}
	return slices.Compact(titles)
}

// askAutoFailover asks whether services start from a copy by themselves, and puts a yes into spec. A no leaves spec as it
// is, so that other services keep the automatic failover that they have.
func askAutoFailover(d setup.Dialogue, plan *api.ProtectionPlan, spec *api.AppSpec) error {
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
		switch answer {
		case "", "1":
		case "2":
			spec.AutoFailover = new(true)
			spec.FailoverWait = patientWait
		case "3":
			spec.AutoFailover = new(true)
		default:
			continue
		}
		fmt.Fprintln(d.Out)
		return nil
	}
}
