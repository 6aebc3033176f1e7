//go:build mutants

package backup

var offKeySharing bool

// SwitchOff keeps the candidates from collecting the keys of backups, so that a test can prove that this is noticed.
// "" lets them again.
func SwitchOff(step string) { offKeySharing = step == "key sharing" }
