package api

import "time"

// The verbs that keep the boards up to date. They answer with [Done.Job], as those of a deployment do.
const (
	VerbUpdates Verb = "updates" // plans VerbUpdate, for those who may not order that
	VerbUpdate  Verb = "update"  // installs the packages that wait, board after board
	VerbReboot  Verb = "reboot"  // restarts the board To; "" = all, one after the other
	VerbUpgrade Verb = "upgrade" // brings k3s to the version in [Order.Deploy]
)

// UpdateSpec holds a person's choices for these.
type UpdateSpec struct {
	Evict       float64 `json:"evict_seconds,omitempty"` // how long pods may take to leave a board; 0 = five minutes
	NoBackup    bool    `json:"no_backup,omitempty"`
	NoRehearsal bool    `json:"no_rehearsal,omitempty"`
}

// Waiting tells what waits on a board.
type Waiting struct {
	Count    int       `json:"package_count"`
	Packages []string  `json:"packages,omitempty"`         // the first of them
	Kept     []string  `json:"kept_back,omitempty"`        // on hold, or they need another removed
	Unknown  string    `json:"packages_unknown,omitempty"` // why apt cannot tell
	Lists    time.Time `json:"lists,omitzero"`             // when apt last asked its sources
	Reboot   bool      `json:"reboot,omitempty"`           // a package has asked for one
	K3s      string    `json:"k3s,omitempty"`              // the version that is installed
	Expiry   time.Time `json:"certificates,omitzero"`      // when the first of k3s's ends
	// Unfinished means that an earlier run has stopped in the turn of this board.
	Unfinished bool `json:"unfinished,omitempty"`
}

// PathUpdateNode is the stream by which a board has the master look at its Node. It takes a [NodeOrder], and answers
// with a [NodeState].
const PathUpdateNode = "/v1/update/node"

// NodeOrder without Drain and Open changes nothing.
type NodeOrder struct {
	Name  string `json:"name"`
	Drain bool   `json:"drain,omitempty"` // cordon it, and ask its pods to leave
	Open  bool   `json:"open,omitempty"`  // take relevo's own cordon back
}

// NodeState tells how a Node is. It is empty for one that is not there.
type NodeState struct {
	Ready bool     `json:"ready,omitempty"`
	Boot  string   `json:"boot,omitempty"` // as its kubelet has last told
	Left  []string `json:"left,omitempty"` // pods that have not left yet, each with the reason
}
