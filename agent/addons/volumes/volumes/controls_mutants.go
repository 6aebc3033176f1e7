//go:build mutants

package volumes

var offBackupCheck, offFreshRead bool

// SwitchOff disables the search for the owner's backups, or the fresh read before a plan begins, so that a test can
// prove that its absence is noticed. "" enables them again.
func SwitchOff(step string) {
	offBackupCheck = step == "backup check"
	offFreshRead = step == "fresh read"
}

func ignoresBackups() bool { return offBackupCheck }

func trustsView() bool { return offFreshRead }
