package main

import "relevo.dev/relevo/agent/events/hooks"

// checkHooks names the hooks that are not run because they are not executable.
func checkHooks(dir string) (out []finding) {
	for _, path := range hooks.SwitchedOff(dir) {
		out = append(out, finding{"hooks", resultWarning, path + " is not run, since it is not executable", "unless it is switched off on purpose: sudo chmod +x " + path})
	}
	return out
}
