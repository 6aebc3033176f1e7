package api

import (
	"context"
	"time"
)

// Event reports a change that somebody made or asked for.
type Event struct {
	Who            Who
	Action, Target string
	Outcome        string // Carried, Refused or Denied
	Why            string // the person's reason, or why it was refused
}

// Outcomes of an event.
const (
	Carried = "done"    // it was carried out
	Refused = "refused" // it is not possible now
	Denied  = "denied"  // the sender may not do it
)

// Audit lists who changed what, newest first.
type Audit struct {
	Records []AuditRecord `json:"records"`
	Failed  []string      `json:"members_without_answer,omitempty"` // with the reason
}

// AuditRecord is one event as a member recorded it.
type AuditRecord struct {
	At      time.Time `json:"at"`
	Node    string    `json:"node"` // the member that recorded it
	Term    uint64    `json:"term"`
	By      string    `json:"by,omitempty"`
	From    string    `json:"from,omitempty"` // the socket with a user id, or an address
	Action  string    `json:"action"`
	Target  string    `json:"target,omitempty"`
	Outcome string    `json:"outcome"` // done, refused, denied
	Why     string    `json:"why,omitempty"`
}

// Audit returns who changed what.
func (c *Client) Audit(ctx context.Context) (Audit, error) { return get[Audit](ctx, c, "audit") }
