//go:build mutants

package files

import "testing"

// TestNegativeControls: without the check, zeros replace the standby's key.
func TestNegativeControls(t *testing.T) {
	offDamage = true
	defer func() { offDamage = false }()
	_, key := newKey(t)
	if got, err := change(t, "sa.key", key, zeros(len(key))); got == key {
		t.Errorf("the key is kept: %v", err)
	}
}
