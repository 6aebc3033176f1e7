package systemd

import (
	"slices"
	"testing"
)

// TestStartEnvironmentIsNoSetting checks that no inspection, rehearsal, backup or edit gets to see the file.
func TestStartEnvironmentIsNoSetting(t *testing.T) {
	e := sharedExecSettings(map[string]any{"EnvironmentFiles": [][]any{{"/etc/default/k3s", true}, {StartEnvironment, true}}})
	if !slices.Equal(e.EnvironmentFiles, []string{"/etc/default/k3s"}) || len(e.Needs) > 0 {
		t.Errorf("%+v", e)
	}
}
