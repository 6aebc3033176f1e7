package cli

import (
	"errors"
	"io/fs"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/config"
)

// TestJudgeHere checks what `relevo config check` makes of a file with which the agent here could not start.
func TestJudgeHere(t *testing.T) {
	other := errors.New("the configuration names this host pi2, its certificate pi1")
	for _, c := range []struct {
		path  string
		why   error
		note  string
		fails bool
	}{
		{config.DefaultPath, nil, "", false},
		{config.DefaultPath, other, "", true},
		{config.DefaultPath, fs.ErrPermission, "Only root", false},
		{config.DefaultPath, fs.ErrNotExist, "could not start with it", false},
		{"pi2.yaml", other, "could not start with it: the configuration names this host pi2", false},
		{"pi2.yaml", fs.ErrNotExist, "", false},
	} {
		note, err := explainHostCheck(c.path, c.why)
		if (err != nil) != c.fails || !strings.Contains(note, c.note) || (c.note == "") != (note == "") {
			t.Errorf("%s, %v: %q, %v", c.path, c.why, note, err)
		}
	}
}
