package health

import "time"

// Type names a condition.
type Type string

// The conditions, the most serious first. Each names what is wrong with the host.
const (
	ReadOnlyRoot            Type = "ReadOnlyRoot"            // the root or the agent's file system refuses writes
	FilesystemErrorsGrowing Type = "FilesystemErrorsGrowing" // ext4 has new errors
	DiskErrors              Type = "DiskErrors"              // a drive answers with errors
	DiskFull                Type = "DiskFull"
	InodesFull              Type = "InodesFull" // no more files, though there is space
	DiskSlow                Type = "DiskSlow"   // writes take very long to reach the disk
	ClockImplausible        Type = "ClockImplausible"
	FilesystemErrors        Type = "FilesystemErrors" // ext4 has old errors that were not repaired
	CardWornOut             Type = "CardWornOut"      // an eMMC at the end of its life
	DiskHot                 Type = "DiskHot"          // an NVMe at its own critical temperature
	UnderVoltage            Type = "UnderVoltage"
	Throttled               Type = "Throttled"
	Hot                     Type = "Hot"
	FanStopped              Type = "FanStopped"
	MemoryPressure          Type = "MemoryPressure"
	ClockNotSynchronized    Type = "ClockNotSynchronized"
	ClockJumped             Type = "ClockJumped"
	LinkFlapping            Type = "LinkFlapping"
	LinkErrors              Type = "LinkErrors"
	WeakSignal              Type = "WeakSignal"
	UnitFailed              Type = "UnitFailed"
)

// Types returns all conditions, in the order in which they are shown.
func Types() []Type {
	types := make([]Type, len(conditionKinds))
	for i, kind := range conditionKinds {
		types[i] = kind.typ
	}
	return types
}

// Condition is a fact about this host that a person, or the failover, should know.
type Condition struct {
	Type   Type  `json:"type"`
	Status Truth `json:"status"` // true = the host has this problem
	// Reason is one word for machines, Message a sentence for people.
	Reason  string `json:"reason,omitempty"`
	Message string `json:"message,omitempty"`
	Advice  string `json:"advice,omitempty"` // what to do
	// Since is when the status last changed, by the wall clock. For is how long ago that was,
	// by a clock that nobody sets.
	Since time.Time `json:"since,omitzero"`
	For   float64   `json:"for_seconds"`
}

// Change is a condition with a new status.
type Change struct {
	Condition
	Was Truth `json:"was"`
}
