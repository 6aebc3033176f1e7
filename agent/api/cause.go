package api

// Cause is the code of the main reason for the state of a service. The web UI has a text for each.
type Cause string

// The faults of the host [Values.Node].
const (
	CauseHostRemoved  Cause = "host-removed"
	CauseHostOff      Cause = "host-off"
	CauseHostShutDown Cause = "host-shut-down"
	CauseHostSilent   Cause = "host-silent"
	CauseHostFull     Cause = "host-full"
	CauseAgentSilent  Cause = "agent-silent"
	CauseKubeletDown  Cause = "kubelet-down"
	CauseDiskFailed   Cause = "disk-failed"
	CauseDataDisk     Cause = "data-disk"
	CauseDeadMount    Cause = "dead-mount"
	CauseDataGone     Cause = "data-gone"
	CauseStorageLost  Cause = "storage-lost" // it runs elsewhere, and that host has its network storage
	CauseSinceLoss    Cause = "since-loss"   // that fault may be over, but the service has not worked since
)

// The other causes.
const (
	CauseCordoned    Cause = "cordoned" // [Values.Node] is the name of the Node
	CauseDrained     Cause = "drained"  // by relevo, for a reboot
	CauseParked      Cause = "parked"   // it has stopped for the shutdown of its host
	CauseMoving      Cause = "moving"   // to [Values.Other]
	CauseMoved       Cause = "moved"    // likewise, and its pod is not ready there
	CausePod         Cause = "pod"
	CauseStray       Cause = "stray"        // see [WorkloadStatus.DataOn]
	CauseAwaitsData  Cause = "awaits-data"  // of a hostPath on [Values.Node], which is declared off, removed or replaced
	CauseIngress     Cause = "ingress"      // see [WorkloadStatus.Behind]
	CauseEarlierData Cause = "earlier-data" // see [WorkloadStatus.LacksEarlierData]
)
