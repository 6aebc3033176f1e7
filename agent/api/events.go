package api

import "time"

// PathEvents is the question that [Happenings] answers. Whoever may read the history may ask it.
const PathEvents = "/v1/history/events"

// Happenings lists the boards and services that went and came, as far as running agents remember.
type Happenings struct {
	Events []Happening `json:"events"` // newest first
	// Since is how far back they remember: a restart clears an agent's notes, and new ones push the oldest out.
	Since time.Time `json:"since,omitzero"`
	Gaps  []Gap     `json:"gaps,omitempty"`
}

// Gap names a part of [History] or [Happenings] that is not known now, so that it is not taken for empty.
type Gap struct {
	Part Part   `json:"part"`
	Why  string `json:"why"`
}

// Part is the key of a list in [History] or [Happenings].
type Part string

// The parts that can have a [Gap].
const (
	PartChanges Part = "changes" // there is no quorum, so the newest may be missing
	PartEvents  Part = "events"  // likewise
	PartLosses  Part = "losses"  // no master serves and answers, so all are missing
	PartMoves   Part = "moves"   // likewise
)

// Happening is a board or a service that went or came.
type Happening struct {
	At      time.Time `json:"at"` // when it was noticed
	Up      bool      `json:"up"`
	Node    string    `json:"node,omitempty"`    // "" for a Service of Kubernetes, which belongs to no board
	Service string    `json:"service,omitempty"` // "" = it is about the board
	Planned bool      `json:"planned,omitempty"` // the board went down for a restart that relevo began
}
