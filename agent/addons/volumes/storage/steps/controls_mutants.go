//go:build mutants

package steps

var offRecent, offOffers, offDispute bool

// SwitchOff disables one of the protections that controls.go describes, and "" enables all again.
func SwitchOff(protection string) {
	offRecent = protection == "recent copies"
	offOffers = protection == "offers"
	offDispute = protection == "dispute"
}
