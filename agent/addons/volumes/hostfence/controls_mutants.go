//go:build mutants

package hostfence

var offRule, offRevoke, offAdmit, offReboot bool

// SwitchOff switches one protection off; "" switches all on.
func SwitchOff(what string) {
	offRule = what == "rule"
	offRevoke = what == "revocation"
	offAdmit = what == "admission"
	offReboot = what == "reboot"
}
