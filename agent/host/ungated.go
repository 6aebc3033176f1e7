package host

import (
	"os"
	"strconv"

	"relevo.dev/relevo/agent/host/gate"
)

// ungatedPath is a file with the term whose control plane had no gate when the fence stopped it. If the firewall is
// flushed while no agent runs, the API acknowledges writes at once, although the voters believe that standbys confirm
// each.
const ungatedPath = "/run/relevo/ungated"

// NoteIfUngated records term in ungatedPath if the gate, the firewall rule that holds the API's responses for the
// standbys, is missing. The next agent then knows that the API may have acknowledged writes that no standby has.
func NoteIfUngated(term uint64) error {
	if gate.New().IsShut() {
		return nil
	}
	return os.WriteFile(ungatedPath, strconv.AppendUint(nil, term, 10), 0o600)
}

// ungatedTerm returns the term in which the API was found running without the gate's firewall rule, as [NoteIfUngated]
// has recorded it, or 0 if there is none.
func ungatedTerm() uint64 {
	text, _ := os.ReadFile(ungatedPath)
	term, _ := strconv.ParseUint(string(text), 10, 64)
	return term
}
