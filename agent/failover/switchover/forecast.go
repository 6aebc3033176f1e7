package switchover

import (
	"cmp"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
)

// Forecast tells what the arbiter would do if the master were lost now.
type Forecast struct {
	Possible bool     `json:"possible"`
	To       string   `json:"to"` // the next master
	Why      []string `json:"why"`
	Notes    []string `json:"notes"` // one for each candidate, as "n1: ready, …"
	Evidence []string `json:"evidence"`
	Over     bool     `json:"over"`
	Wait     float64  `json:"wait_seconds"`
	Young    bool     `json:"young,omitempty"`    // the arbiter is new and may not have heard every candidate yet
	Settling bool     `json:"settling,omitempty"` // the standbys may not follow a new master yet
}

// StandbyCheck tells whether the arbiter would choose the standby to.
func StandbyCheck(to string, f Forecast) api.Finding {
	note := lease.NoteOf(f.Notes, to)
	if strings.HasPrefix(note, to+": ready") {
		return api.Finding{Check: "standby", Result: api.FindingOK, What: note}
	}
	return api.Finding{Check: "standby", Result: api.FindingWrong, What: cmp.Or(note, to+": the arbiter does not hear of it as a candidate"),
		Do: "`relevo status` tells what it lacks; name another with --to"}
}
