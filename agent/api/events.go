package api

import "time"

// PathEvents is the question that [Happenings] answers. Whoever may read the history may ask it.
const PathEvents = "/v1/history/events"

// Happenings lists the boards and services that went and came, as far as running agents remember.
type Happenings struct {
	Events []Happening `json:"events"` // newest first
}

// Happening is a board or a service that went or came.
type Happening struct {
	At      time.Time `json:"at"` // when it was noticed
	Up      bool      `json:"up"`
	Node    string    `json:"node,omitempty"`    // "" for a Service of Kubernetes, which belongs to no board
	Service string    `json:"service,omitempty"` // "" = it is about the board
	Planned bool      `json:"planned,omitempty"` // the board went down for a restart that relevo began
}
