package steps

import (
	"fmt"

	"relevo.dev/relevo/agent/api"
)

// CheckRename returns an error if the directory root has live data, since the records know a host by its name.
func CheckRename(root string) error {
	if apps := Kept(root); len(apps) > 0 {
		return fmt.Errorf("this host has the data of %s: %s takes it to another host", api.AppSubject(apps[0]), api.AppCommand("move", apps[0]))
	}
	return nil
}
