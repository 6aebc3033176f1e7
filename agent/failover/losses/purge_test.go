package losses

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestPurgeFindsOpenEntries holds the package's script, which depends on the order of the keys, to the real entries.
func TestPurgeFindsOpenEntries(t *testing.T) {
	script, errScript := os.ReadFile("../../../packaging/postrm")
	ledger, errLedger := json.Marshal([]entry{
		{Path: "open", Term: 2, Objects: 1},
		{Path: "acknowledged", Term: 3, Objects: 2, Acknowledged: true},
		{Path: "noise", Term: 4},
		{Path: "rewound", Term: 5, Rewound: true, Objects: 10},
	})
	dir := t.TempDir()
	if err := errors.Join(errScript, errLedger, os.WriteFile(filepath.Join(dir, "losses.json"), ledger, 0o600)); err != nil {
		t.Fatal(err)
	}
	functions, _, _ := strings.Cut(string(script), `case "$1" in`)
	cmd := exec.Command("sh", "-ec", functions+"touch open acknowledged noise rewound; lost_writes .")
	cmd.Dir = dir
	if named, err := cmd.Output(); err != nil || string(named) != "open\nrewound\n" {
		t.Errorf("of %s it names %q: %v", ledger, named, err)
	}
}
