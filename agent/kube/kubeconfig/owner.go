package kubeconfig

import (
	"errors"
	"fmt"
	"os"
	"os/user"
	"runtime"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// Owner is a user of this host who may have a kubeconfig.
type Owner struct {
	UID, GID int
	Home     string
}

// Owners returns the user behind sudo, if there is one, and root.
func Owners(sudoUser string) (out []Owner) {
	for _, name := range slices.Compact([]string{sudoUser, "root"}) {
		u, err := user.Lookup(name)
		if err != nil {
			continue
		}
		uid, uerr := strconv.Atoi(u.Uid)
		gid, gerr := strconv.Atoi(u.Gid)
		if uerr == nil && gerr == nil {
			out = append(out, Owner{uid, gid, u.HomeDir})
		}
	}
	return out
}

// Do runs f with the user's rights on files. So no link in a home directory can lead root to a file that its
// owner could not change, and new files belong to that owner.
func (o Owner) Do(f func() error) error {
	if o.UID == os.Geteuid() {
		return f()
	}
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // these rights are the thread's; it stays locked, so it ends with the goroutine
		err := errors.Join(unix.Setgroups([]int{o.GID}), unix.Setfsgid(o.GID), unix.Setfsuid(o.UID))
		if now, _ := unix.SetfsuidRetUid(-1); err == nil && now != o.UID { // the call reports no failure
			err = fmt.Errorf("cannot act as user %d", o.UID)
		}
		if err == nil {
			err = f()
		}
		done <- err
	}()
	return <-done
}
