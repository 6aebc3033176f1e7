package steps

import (
	"errors"
	"fmt"
	"io/fs"
)

// ErrOwner is the failure for an invalid owner.
var ErrOwner = errors.New(`give the owner by numbers, such as "1000:1000"`)

// Layout tells how the directory for an application's data is made.
type Layout struct {
	UID     int      `json:"uid"`
	GID     int      `json:"gid"`
	Folders []string `json:"folders,omitempty"`
}

// Check refuses a negative owner, and directories that lead out of the data. Root creates them, so they must be safe.
func (l Layout) Check() error {
	if l.UID < 0 || l.GID < 0 {
		return ErrOwner
	}
	for _, name := range l.Folders {
		if !fs.ValidPath(name) || name == "." {
			return fmt.Errorf("%.50q is not a folder inside the data, such as config or files/photos", name)
		}
	}
	return nil
}

// VolumeName returns the name of an application's PersistentVolume.
func VolumeName(name string) string { return "relevo-app-" + name }
