package api

import "time"

// Move tells that an application or a protected namespace has changed its host.
type Move struct {
	Name      string    `json:"name,omitempty"` // see [App.Name]
	At        time.Time `json:"at"`
	From      string    `json:"from"`
	To        string    `json:"to"`
	Verb      Verb      `json:"verb"`
	Kind      MoveKind  `json:"kind,omitempty"`      // see [Move.WithKind]
	Copied    time.Time `json:"copied,omitzero"`     // of the copy or backup that it started from; zero = it took none
	LastHeard time.Time `json:"last_heard,omitzero"` // of From, if the move was an automatic failover
}

// MoveKind tells why data has changed its host. Only [MoveFailover] and [MoveLost] say that the former host had failed.
type MoveKind string

// The kinds.
const (
	MovePlanned  MoveKind = "planned"  // without loss
	MoveFailover MoveKind = "failover" // from its copy, automatically
	MoveLost     MoveKind = "lost"     // from its copy, after `relevo lost` or a fence device had declared the host off
	MoveRestore  MoveKind = "restore"  // from a copy, on an order
	MoveBackup   MoveKind = "backup"   // from a backup
	MoveAside    MoveKind = "aside"    // from data that had been set aside
	MoveReturn   MoveKind = "return"   // back by itself, since its pods did not start after a failover
)

// WithKind gives a move of release 8 or older the kind that its other fields tell. They do not tell a backup from a
// copy, nor a return from an order.
func (m Move) WithKind() Move {
	switch {
	case m.Kind != "":
	case m.Verb == VerbLost && !m.LastHeard.IsZero():
		m.Kind = MoveFailover
	case m.Verb == VerbLost:
		m.Kind = MoveLost
	case m.Verb != VerbAppRestore:
		m.Kind = MovePlanned
	case m.Copied.IsZero():
		m.Kind = MoveAside
	default:
		m.Kind = MoveRestore
	}
	return m
}
