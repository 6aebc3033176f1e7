package controlplane

import (
	"os"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/systemd"
)

func TestGone(t *testing.T) {
	for name, tt := range map[string]struct {
		state    systemd.State
		noBinary bool
		advice   string // "" = it is not gone
	}{
		"stopped":                  {systemd.State{Load: "loaded", Active: "failed"}, false, ""},
		"uninstalled":              {systemd.State{Load: "not-found", Active: "inactive"}, false, RedeployAdvice},
		"masked":                   {systemd.State{Load: "masked", Active: "failed"}, false, "systemctl unmask k3s.service"},
		"unreadable":               {systemd.State{Load: "bad-setting", Active: "inactive"}, false, "systemctl status k3s.service"},
		"deleted and still loaded": {systemd.State{Load: "loaded", Active: "inactive", File: "/nowhere/k3s.service"}, false, "daemon-reload"},
		"restarts without binary":  {systemd.State{Load: "loaded", Active: "activating", Sub: "auto-restart"}, true, RedeployAdvice},
		"runs without binary":      {systemd.State{Load: "loaded", Active: "active"}, true, ""},
		"the installer is at work": {systemd.State{Load: "not-found", Active: "active"}, false, ""},
	} {
		t.Run(name, func(t *testing.T) {
			h := newK3sHost(t)
			h.state["k3s.service"] = tt.state
			if tt.noBinary {
				if err := os.Remove(h.units["k3s.service"].Path); err != nil {
					t.Fatal(err)
				}
			}
			inspector := NewInspector(h.cfg)
			gone := inspector.Gone(t.Context())
			if (gone == nil) != (tt.advice == "") || gone != nil && !strings.Contains(gone.Do, tt.advice) {
				t.Errorf("got %+v, want the advice %q", gone, tt.advice)
			}
			_, found := inspector.Look(t.Context())
			if slices.ContainsFunc(found, func(f Obstacle) bool { return f.Gone && f.Blocks }) != (gone != nil) {
				t.Errorf("the inspection disagrees: %+v", found)
			}
		})
	}
}
