//go:build mutants

package volumes

import "testing"

func TestNegativeControls(t *testing.T) {
	defer SwitchOff("")
	SwitchOff("fresh read")
	if !beginsOnDeletedClaim(t) {
		t.Error("the view is not outdated, so the test proves nothing")
	}
}
