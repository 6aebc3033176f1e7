package agent

import (
	deploysteps "relevo.dev/relevo/agent/addons/maintenance/deploy/steps"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/maintenance/poweroff"
	renumbersteps "relevo.dev/relevo/agent/addons/maintenance/renumber/steps"
	updatesteps "relevo.dev/relevo/agent/addons/maintenance/update/steps"
	storagesteps "relevo.dev/relevo/agent/addons/volumes/storage/steps"
)

// RootSteps is the table of all that relevo-step@.service runs as root. Whole agents can begin no other step, so
// the tests of a feature fail if its row is missing.
func RootSteps() map[string]step.Step {
	all := map[string]step.Step{}
	for _, feature := range []map[string]step.Step{
		deploysteps.List(step.Local),
		updatesteps.List(step.Local),
		storagesteps.Local().Steps(),
		poweroff.Steps(step.Local),
		renumbersteps.List(step.Local),
	} {
		for name, s := range feature {
			if _, taken := all[name]; taken {
				panic("two features have the root step " + name)
			}
			all[name] = s
		}
	}
	return all
}
