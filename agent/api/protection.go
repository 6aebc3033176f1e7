package api

// VerbWorkloadsProtect gives services copies, and with [AppSpec.AutoFailover] an automatic failover. To lists them
// with commas between, each as NAME or NAMESPACE/NAME; "" = all. It answers with [Done.Protection], and does not wait:
// [Apps] tells how far the work is.
const VerbWorkloadsProtect Verb = "workloads-protect"

// ProtectCommand returns the command that protects a service, in backquotes.
func ProtectCommand(title string) string { return "`sudo relevo workloads protect " + title + "`" }

// FailureNotBegun is the kind of a refusal of [VerbWorkloadsProtect] that another attempt would meet too.
const FailureNotBegun FailureCode = "not-begun"

// NotBegun returns an error of the kind [FailureNotBegun].
func NotBegun(why string) error { return codedError{"nothing was begun: " + why, FailureNotBegun} }

// ProtectionPlan tells what [VerbWorkloadsProtect] does, or has begun.
type ProtectionPlan struct {
	Services []ServicePlan `json:"services"`
	// Digest stands for the plan. An order with it leaves out each service whose plan has changed since.
	Digest string `json:"digest"`
	// Fences means that [Order.Fence] was heeded.
	Fences bool `json:"fences,omitempty"`
	// LeastWait is how long a host is lost before a service can start from a copy by itself. Release 9 reads this,
	// and takes a plan without it for one that ignores the choice of an automatic failover.
	LeastWait float64 `json:"least_wait_seconds,omitempty"`
}

// ProtectAction is what relevo does for one service.
type ProtectAction string

// The actions.
const (
	ProtectNothing  ProtectAction = "none"     // it survives already, or only its [Edit] helps
	ProtectFailover ProtectAction = "failover" // copies, and an automatic failover
	ProtectCopy     ProtectAction = "copy"     // only copies
	ProtectFence    ProtectAction = "fence"    // its host gets a fence; only with [Order.Fence], like the next
	ProtectUnfence  ProtectAction = "unfence"
	ProtectRefused  ProtectAction = "refused"
)

// Changes reports whether the action begins any work.
func (a ProtectAction) Changes() bool {
	return a == ProtectFailover || a == ProtectCopy || a == ProtectFence || a == ProtectUnfence
}

// ServicePlan is the part of a [ProtectionPlan] for one service.
type ServicePlan struct {
	Title  string        `json:"title"` // see [WorkloadStatus.Title]
	Action ProtectAction `json:"action"`
	Why    string        `json:"why,omitempty"`  // it is refused, or gets no automatic failover
	Edit   *Edit         `json:"edit,omitempty"` // what is left to its owner
	// Outcome is what the failure of its host will do to it afterwards.
	Outcome Outcome `json:"outcome,omitempty"`
	// MayFailOver means that it would get an automatic failover with [AppSpec.AutoFailover].
	MayFailOver bool `json:"may_fail_over,omitempty"`
	// BackupGap is [AppPlan.BackupGap].
	BackupGap bool `json:"backup_gap,omitempty"`
	// Postponed means that it is refused only because the order has run out of time. The same order continues.
	Postponed bool `json:"postponed,omitempty"`

	// The rest is set if the action changes something.
	App      string   `json:"app,omitempty"` // the [App.Name] of the work; services that share a claim have the same
	Host     string   `json:"host,omitempty"`
	CopyHost string   `json:"copy_host,omitempty"`
	Bytes    int64    `json:"bytes,omitempty"` // of its data; 0 = unknown
	Price    []string `json:"price,omitempty"` // sentences, most of which other services have too
}

// Edit is the change with which its owner can make a service survive its host.
type Edit struct {
	Code     EditCode `json:"code"`
	Text     string   `json:"text"`
	Commands []string `json:"commands,omitempty"` // for a shell, in this order
}

// EditCode tells what an [Edit] is about.
type EditCode string

// The codes.
const (
	EditPin         EditCode = "pin" // nodeName, nodeSelector or node affinity
	EditDevice      EditCode = "device"
	EditHostPath    EditCode = "host-path"
	EditHostNetwork EditCode = "host-network"
	EditNFS         EditCode = "nfs"
	EditRecreate    EditCode = "recreate"
	EditToleration  EditCode = "toleration"
	EditReplicas    EditCode = "replicas"
	EditVolume      EditCode = "volume"    // relevo cannot take its volume over, or its driver holds it back
	EditCluster     EditCode = "cluster"   // the other hosts have to change
	EditSwitchOn    EditCode = "switch-on" // another host is off
)
