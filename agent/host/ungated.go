package host

import (
	"os"
	"strconv"

	"relevo.dev/relevo/agent/host/gate"
)

// ungatedPath names the term whose control plane had no gate when the fence stopped it. A firewall that is flushed
// while no agent runs lets writes be acknowledged, although the voters believe that standbys confirm each.
const ungatedPath = "/run/relevo/ungated"

// NoteIfUngated records a term if the gate is not in force.
func NoteIfUngated(term uint64) error {
	if gate.New().IsShut() {
		return nil
	}
	return os.WriteFile(ungatedPath, strconv.AppendUint(nil, term, 10), 0o600)
}

// ungatedTerm returns the recorded term; 0 = there is none.
func ungatedTerm() uint64 {
	text, _ := os.ReadFile(ungatedPath)
	term, _ := strconv.ParseUint(string(text), 10, 64)
	return term
}
