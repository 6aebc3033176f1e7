package agent

import (
	"maps"

	deploysteps "relevo.dev/relevo/agent/deploy/steps"
	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/agent/poweroff"
	renumbersteps "relevo.dev/relevo/agent/renumber/steps"
	storagesteps "relevo.dev/relevo/agent/storage/steps"
	updatesteps "relevo.dev/relevo/agent/update/steps"
)

// RootSteps returns every step that relevo-step@.service runs as root.
func RootSteps() map[string]step.Step {
	list := deploysteps.List(step.Local)
	maps.Copy(list, updatesteps.List(step.Local))
	maps.Copy(list, storagesteps.Local().Steps())
	maps.Copy(list, poweroff.Steps(step.Local))
	maps.Copy(list, renumbersteps.List(step.Local))
	return list
}
