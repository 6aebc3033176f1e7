package cli

import (
	"errors"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/systemd"
)

// TestWhyAbsent checks that nobody is told to start an agent that is starting, or that cannot start.
func TestWhyAbsent(t *testing.T) {
	root := systemd.State{Unit: "-.mount", Active: "active"}
	for name, c := range map[string]struct {
		unit     systemd.State
		required []systemd.State
		want     string // "" = the general message
		down     bool
	}{
		"it waits":              {systemd.State{Active: "activating", Sub: "start"}, nil, "the agent is starting, and waits: `journalctl -u relevo -e` tells for what", false},
		"it says for what":      {systemd.State{Active: "activating", Sub: "start", Text: "waits for its disk: no space"}, nil, "starting, and cannot answer yet. It says: waits for its disk: no space.", false},
		"it ends again":         {systemd.State{Active: "activating", Sub: "auto-restart", Text: "waits for its disk"}, nil, "the agent has ended, and systemd starts it again", false},
		"its disk is missing":   {systemd.State{Active: "inactive"}, []systemd.State{root, {Unit: "var-lib-relevo.mount", Active: "inactive"}}, "`systemctl status var-lib-relevo.mount`", true},
		"its disk is broken":    {systemd.State{Active: "failed"}, []systemd.State{{Unit: "var-lib-relevo.mount", Active: "failed"}}, "it needs var-lib-relevo.mount, which is failed, and `systemctl start relevo` fails", true},
		"it was stopped":        {systemd.State{Active: "inactive"}, []systemd.State{root}, "", false},
		"it runs":               {systemd.State{Active: "active"}, nil, "", false},
		"systemd says nothing":  {systemd.State{}, nil, "", false},
		"its disk is in motion": {systemd.State{Active: "inactive"}, []systemd.State{{Unit: "var-lib-relevo.mount", Active: "activating"}}, "", false},
	} {
		err := explainUnitStates(c.unit, c.required)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) || errors.Is(err, api.ErrNotRunning) != c.down {
			t.Errorf("%s: %v", name, err)
		}
	}
}
