package doctor

import (
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/events/hooks"
)

// checkHooks names the hooks that are not run because they are not executable.
func checkHooks(dir string) (out []api.Finding) {
	for _, path := range hooks.SwitchedOff(dir) {
		out = append(out, api.Finding{
			Check:  "hooks",
			Result: api.FindingWarning,
			What:   path + " is not run, since it is not executable",
			Do:     "unless it is switched off on purpose: sudo chmod +x " + path,
		})
	}
	return out
}
