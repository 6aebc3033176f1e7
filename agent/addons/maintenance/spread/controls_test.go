//go:build mutants

package spread

import "testing"

func TestNegativeControls(t *testing.T) {
	switchedOff = "state"
	defer func() { switchedOff = "" }()
	if reason := traefikWith(t, withACME).whyNotSpread(); reason != "" {
		t.Errorf("without the protection Traefik is still left alone: it %s", reason)
	}
}
