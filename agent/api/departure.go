package api

import "fmt"

// WarnWithout tells what the applications lose if a host leaves the cluster or is removed, and how to prevent it.
func (all Apps) WarnWithout(node string) (warnings []string) {
	for _, app := range all.WithNamespaces() {
		if warning := app.warnWithout(node); warning != "" {
			warnings = append(warnings, warning)
		}
	}
	return warnings
}

func (a App) warnWithout(node string) string {
	subject := AppSubject(a.Name)
	switch {
	case a.Board != node && a.CopyBoard != node:
		return ""
	case a.State == AppRemoved:
		return fmt.Sprintf("%s keeps data of the removed application %s", node, a.Name)
	case a.Board != node && a.State == AppWaiting && !a.Remedies.lostSuffices():
		return fmt.Sprintf("%s has the only reachable copy of %s: %s", node, subject, a.Why)
	case a.Board != node && a.State == AppWaiting:
		return fmt.Sprintf("%s has the only reachable copy of %s: if %s is off, `sudo relevo lost %[3]s` starts the application from it", node, subject, a.Board)
	case a.Board != node:
		return fmt.Sprintf("%s has the copy of %s: %s makes one on another host", node, subject, AppCommand("copy", a.Name, "--copy-on HOST"))
	case a.State != AppWaiting:
		return fmt.Sprintf("%s is on %s, where relevo could no longer copy or move it: %s moves it first", subject, node, AppCommand("move", a.Name))
	case a.Folder != "" && a.CopyBoard == "":
		return fmt.Sprintf("%s has the only data of %s: bring it back, or restore the application from a backup", node, subject)
	case !a.Remedies.lostSuffices():
		return fmt.Sprintf("%s waits for %s: %s", subject, node, a.Why)
	}
	return fmt.Sprintf("%s waits for %s: if that is off, `sudo relevo lost %[2]s` starts the application on another host first", subject, node)
}
