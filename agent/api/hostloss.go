package api

import "time"

// HostLoss tells what relevo did about the pods of a lost host.
type HostLoss struct {
	Node string `json:"node"`
	// At is when its pods were marked as not ready, which takes them out of the endpoints.
	At time.Time `json:"at"`
	// LastHeard is when its kubelet last renewed its lease; zero = not known.
	LastHeard time.Time `json:"last_heard,omitzero"`
	// Serving lists, as NAMESPACE/NAME, the controllers that had a ready pod there. It has 100 at most.
	Serving []string `json:"serving,omitempty"`
	// Replaced counts the pods that relevo deleted, so that they start on other hosts.
	Replaced int `json:"replaced"`
	// Kept lists the pods that were left to Kubernetes, apart from DaemonSets and static pods. It has 20 at most.
	Kept []KeptPod `json:"kept,omitempty"`
	// BackAt is when each workload with a replaced pod had a ready pod; zero = that was not seen, or none was replaced.
	BackAt time.Time `json:"back_at,omitzero"`
	// DiskFailed is set if the host still answered. Then only the replaced pods left the endpoints.
	DiskFailed bool `json:"disk_failed,omitempty"`
	// FencedAt is when the lease of the whole host was revoked, and the pods in Kept were deleted too.
	FencedAt time.Time `json:"fenced_at,omitzero"`
}

// KeptPod is a pod of a lost host that relevo did not replace.
type KeptPod struct {
	Pod string `json:"pod"` // NAMESPACE/NAME
	Why string `json:"why"`
}

// Fate tells what is known of a host that has failed, and has an incident.
type Fate struct {
	Node     string    `json:"node"`
	State    FateState `json:"state"`
	FailedAt time.Time `json:"failed_at,omitzero"` // zero = not known
	BackAt   time.Time `json:"back_at,omitzero"`   // with FateBack; zero = not known
}

// FateState is how a host that has failed is now.
type FateState string

// The states.
const (
	FateSilent     FateState = "silent"      // it does not answer, and the others have not given it up yet
	FateLost       FateState = "lost"        // they have
	FateDiskFailed FateState = "disk-failed" // it is on
	FateBack       FateState = "back"        // it has answered this status
)
