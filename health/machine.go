package health

import "golang.org/x/sys/unix"

// Machine returns the architecture, as `uname -m` does.
func Machine() string {
	var u unix.Utsname
	_ = unix.Uname(&u) // it fails only for an invalid pointer
	return unix.ByteSliceToString(u.Machine[:])
}
