package api

import (
	"net/netip"
	"time"
)

// The verbs that keep the boards up to date. They answer with [Done.Job], as those of a deployment do.
const (
	VerbUpdates Verb = "updates" // plans VerbUpdate, for those who may not order that
	VerbUpdate  Verb = "update"  // installs the packages that wait, board after board
	VerbReboot  Verb = "reboot"  // restarts the board To; "" = all, one after the other
	VerbUpgrade Verb = "upgrade" // brings k3s to the version in [Order.Deploy]
)

// VerbPoweroff shuts all hosts down. It responds when that has begun everywhere, with the results in [Done.Job].
const VerbPoweroff Verb = "poweroff"

// UpdateSpec holds a person's choices for these.
type UpdateSpec struct {
	Evict       float64 `json:"evict_seconds,omitempty"` // how long pods may take to leave a board; 0 = five minutes
	NoBackup    bool    `json:"no_backup,omitempty"`
	NoRehearsal bool    `json:"no_rehearsal,omitempty"`
	NoMove      bool    `json:"no_move,omitempty"` // protected services stay on a host that reboots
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

// PathUpdateNode is the stream by which a host sends a [NodeRequest] to the master, which responds with a [NodeState].
const PathUpdateNode = "/v1/update/node"

// NodeRequest asks for the state of a Node, and optionally changes it.
type NodeRequest struct {
	Name      string   `json:"name"`
	Drain     bool     `json:"drain,omitempty"`     // cordon it, and evict its pods
	Only      []string `json:"only,omitempty"`      // limits Drain to the pods with these UIDs
	Uncordon  bool     `json:"open,omitempty"`      // remove relevo's own cordon
	Workloads bool     `json:"workloads,omitempty"` // list them; not with Drain
	// Address replaces [NodeState.Address]; not with Drain or Uncordon.
	Address netip.Addr `json:"address,omitzero"`
	// Replace moves the stateless pods ahead of a drain.
	Replace ReplacePhase `json:"replace,omitempty"`
	// Evacuate cordons the Node, and moves the protected services of the asking host. It is an ID for this one stop.
	Evacuate string `json:"evacuate,omitempty"`
}

// ReplacePhase is a phase in the replacement of a Node's stateless pods.
type ReplacePhase string

// The phases, in their order.
const (
	// ReplaceStart cordons the Node and starts the replacements. [NodeState.Remaining] has the pods that wait for theirs.
	ReplaceStart ReplacePhase = "start"
	// ReplaceFinish evicts the pods whose replacement is ready, and keeps the others.
	ReplaceFinish ReplacePhase = "finish"
)

// Cordons reports whether the request cordons the Node.
func (r NodeRequest) Cordons() bool { return r.Drain || r.Replace == ReplaceStart || r.Evacuate != "" }

// NodeState is the state of a Node. It is empty if the Node does not exist.
type NodeState struct {
	Ready         bool                `json:"ready,omitempty"`
	Address       netip.Addr          `json:"address,omitzero"` // its internal IPv4 address
	Boot          string              `json:"boot,omitempty"`   // the boot ID that its kubelet last reported
	Remaining     []string            `json:"left,omitempty"`   // pods that a drain still waits for, each with the reason
	RemainingUIDs []string            `json:"left_uids,omitempty"`
	Workloads     map[string]Workload `json:"workloads,omitempty"` // by kind, namespace and name
	Held          bool                `json:"held,omitempty"`      // it has a cordon that is not relevo's
	Evacuation    Evacuation          `json:"evacuation,omitzero"`
}

// Evacuation tells how far the applications and protected volumes of a host that stops have left it.
type Evacuation struct {
	Pending []string `json:"pending,omitempty"` // those that the host should wait for
	Moved   []string `json:"moved,omitempty"`   // those that will return to it
	Failed  []string `json:"failed,omitempty"`  // a sentence for each move that has failed
}

// Departure tells what becomes of an application or a protected volume before its host reboots. Without To and Why
// that could not be checked.
type Departure struct {
	Name string `json:"name"`
	From string `json:"from"`
	To   string `json:"to,omitempty"`  // it moves there, and returns afterwards
	Why  string `json:"why,omitempty"` // it stays
}

// Workload counts the pods of one controller in the whole cluster; for a DaemonSet, on one Node.
type Workload struct {
	Desired int      `json:"desired"`
	Ready   int      `json:"ready"`
	Local   []string `json:"local,omitempty"`  // a container ID for each ready pod on the Node
	Reason  string   `json:"reason,omitempty"` // why a pod is not ready
}

// VerbVIPSet moves the cluster to the virtual IP in [Order.To]. It responds with [Done.Job].
const VerbVIPSet Verb = "vip-set"

// PathVIPPark is the stream by which a step has its own agent stop the control plane and keep the term.
const PathVIPPark = "/v1/vip/park"
