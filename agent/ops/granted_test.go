package ops

import (
	"fmt"
	"testing"
)

// TestLookups checks that a flood of unknown accesses leads to few questions to the arbiter.
func TestLookups(t *testing.T) {
	var l lookups
	asked := 0
	for range 1000 {
		if l.begin() {
			asked++
		}
	}
	if asked != maxLookups {
		t.Errorf("%d questions at once", asked)
	}
	for i := range asked {
		l.end(fmt.Sprint(i), i > 0)
	}
	if l.isRevoked("0") || !l.isRevoked("1") {
		t.Error("0 is called revoked, or 1 is not")
	}
	for i := range 1000 {
		if l.begin() {
			l.end(fmt.Sprint("more", i), true)
		}
	}
	if len(l.Revoked) < maxRevoked/2 || len(l.Revoked) > maxRevoked {
		t.Errorf("%d are remembered", len(l.Revoked))
	}
}
