package api

import "fmt"

// WarnWithout tells what the applications lose if a host leaves the cluster or is removed, and how to prevent it.
func (all Apps) WarnWithout(node string) (warnings []string) {
	for _, app := range all.Apps {
		if warning := app.warnWithout(node); warning != "" {
			warnings = append(warnings, warning)
		}
	}
	return warnings
}

func (a App) warnWithout(node string) string {
	switch {
	case a.Board != node && a.CopyBoard != node:
		return ""
	case a.State == AppRemoved:
		return fmt.Sprintf("%s keeps data of the removed application %s", node, a.Name)
	case a.Board != node && a.State == AppWaiting:
		return fmt.Sprintf("%s has the only reachable copy of the application %s: if %s is off, `sudo relevo lost %[3]s` starts the application from it", node, a.Name, a.Board)
	case a.Board != node:
		return fmt.Sprintf("%s has the copy of the application %s: `sudo relevo app copy %[2]s --copy-on HOST` makes one on another host", node, a.Name)
	case a.State != AppWaiting:
		return fmt.Sprintf("the application %s is on %s, where relevo could no longer copy or move it: `sudo relevo app move %[1]s` moves it first", a.Name, node)
	case a.Folder != "" && a.CopyBoard == "":
		return fmt.Sprintf("%s has the only data of the application %s: bring it back, or restore the application from a backup", node, a.Name)
	}
	return fmt.Sprintf("the application %s waits for %s: if that is off, `sudo relevo lost %[2]s` starts the application on another host first", a.Name, node)
}
