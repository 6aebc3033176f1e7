package pods

import (
	"cmp"
	"encoding/json"
	"path"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/kube"
)

// evidence is what the master knows about a suspected host.
type evidence struct {
	paused  bool // the cluster is paused
	planned bool // the host announced a reboot, or that its agent stops
	deposed bool // it was the master until its lease ran out
	spared  bool // its pods were left to Kubernetes, and its kubelet has not renewed since

	leaseAge      time.Duration // since its kubelet renewed the Node lease
	leaseDuration time.Duration // 0 = not known
	serving       time.Duration // for how long this master could have received a renewal

	voters    int
	witnesses int // voters that reach neither its agent nor its kubelet

	nodes      int // Nodes in service, see countOutage
	othersDown int // other Nodes that a voter or Kubernetes finds unreachable
}

// verdict is the outcome of [decideVerdict], worded for the log.
type verdict string

const (
	lost        verdict = "the host is lost"
	paused      verdict = "the cluster is paused"
	planned     verdict = "the host announced its absence"
	manyDown    verdict = "too many hosts are down"
	spared      verdict = "the host has not been back since its pods were left to Kubernetes"
	renewing    verdict = "the Node lease is not overdue"
	unconfirmed verdict = "no majority of the voters finds the host unreachable"
	noNode      verdict = "the host has no Node with a kubelet"
)

// isFinal reports whether a verdict leaves the host's pods to Kubernetes until the host is back. If such a verdict
// were revised, the slowest host would count as lost when many hosts return, or when a pause ends.
func (v verdict) isFinal() bool {
	return slices.Contains([]verdict{paused, planned, manyDown, spared, noNode}, v)
}

const (
	defaultLeaseDuration = 40 * time.Second
	// renewalSlack covers the kubelet's jitter of 4 %, and timestamps in whole seconds.
	renewalSlack = 2 * time.Second
)

// decideVerdict returns lost if the evidence shows that a host is lost, and otherwise the first reason against that.
func decideVerdict(e evidence) verdict {
	majorityConfirms := 2*e.witnesses > e.voters
	overAThirdDown := e.othersDown > 0 && 3*(e.othersDown+1) > e.nodes // counting the suspect
	switch {
	case e.paused && !isSwitchedOff("pause"):
		return paused
	case e.planned && !isSwitchedOff("planned"):
		return planned
	case e.spared && !isSwitchedOff("spared"):
		return spared
	case !e.isLeaseOverdue() && !isSwitchedOff("lease"):
		return renewing
	case !majorityConfirms && !isSwitchedOff("witnesses"):
		return unconfirmed
	case overAThirdDown && !isSwitchedOff("many"):
		return manyDown
	}
	return lost
}

// outageWindow is the longest time by which one Node may fall silent before another in the same outage.
const outageWindow = 5 * time.Minute

// countOutage returns how many Nodes were in service until a suspect fell silent at since, and how many of the others
// are down. unreachable has the Nodes that a voter cannot reach. A Node that is long dead is not counted: it is no
// sign of a common cause such as a failed switch, and its pods have been replaced already.
func countOutage(nodes []kube.Node, suspect string, unreachable map[string]bool, since time.Time) (inService, othersDown int) {
	for _, node := range nodes {
		if node.Name == suspect && !node.SilentSince.IsZero() && node.SilentSince.Before(since) {
			since = node.SilentSince // An earlier master has seen the outage begin.
		}
	}
	for _, node := range nodes {
		if !node.SilentSince.IsZero() && since.Sub(node.SilentSince) > outageWindow {
			continue
		}
		inService++
		// A Node that is ready again keeps its taint until the controller's next pass, which a lost master never makes.
		downForKubernetes := node.Unheard && node.NotReady != ""
		if node.Name != suspect && (downForKubernetes || unreachable[node.Name]) {
			othersDown++
		}
	}
	return inService, othersDown
}

// isLeaseOverdue reports whether the kubelet has missed a renewal of its Node lease, which is due after a quarter of
// that lease. The time without an API does not count. A deposed master has already missed a whole master lease, so it
// is overdue at once, unless its kubelet has renewed with this master.
func (e evidence) isLeaseOverdue() bool {
	if e.deposed && e.leaseAge >= e.serving {
		return true
	}
	renewalInterval := cmp.Or(e.leaseDuration, defaultLeaseDuration) / 4
	return min(e.leaseAge, e.serving) >= renewalInterval+renewalSlack
}

// statelessVolumes are the keys of a volume whose content does not outlive its pod. Unknown types count as data.
var statelessVolumes = []string{"name", "configMap", "secret", "projected", "downwardAPI", "emptyDir", "image"}

// defaultToleration is how long Kubernetes leaves a pod on an unreachable Node.
const defaultToleration = 5 * time.Minute

// ReasonToKeep returns why a pod of a lost host is left to Kubernetes; "" = it may be replaced now. The host may only
// be cut off, so it must be safe for the pod to run beside its replacement. set is nil if the pod has no ReplicaSet.
func ReasonToKeep(pod kube.NodePod, set *kube.ReplicaSet) string {
	switch {
	case isSwitchedOff("data"):
		return ""
	case pod.Owner.Kind == "":
		return "has no controller"
	case set == nil:
		return "belongs to a " + pod.Owner.Kind
	case set.Strategy == "Recreate":
		return "has the strategy Recreate"
	case set.Owned && set.Strategy != "RollingUpdate":
		return "belongs to an unknown controller"
	case set.Template.NodeName != "":
		return "is pinned to the host"
	case slices.ContainsFunc(set.Template.Tolerations, toleratesLoss), slices.ContainsFunc(pod.Spec.Tolerations, outlastsDefault):
		return "has its own toleration"
	}
	for _, volume := range pod.Spec.Volumes {
		for key := range volume {
			if !slices.Contains(statelessVolumes, key) && !readsTimeZone(pod.Spec, volume) {
				return "has a " + key + " volume"
			}
		}
	}
	return ""
}

// readsTimeZone reports whether a volume is a hostPath with the host's time zone, and all containers mount it read-only.
func readsTimeZone(spec kube.Placement, volume map[string]json.RawMessage) bool {
	var name string
	var hostPath struct{ Path string }
	if json.Unmarshal(volume["name"], &name) != nil || json.Unmarshal(volume["hostPath"], &hostPath) != nil {
		return false
	}
	for _, c := range slices.Concat(spec.Containers, spec.InitContainers) {
		for _, mount := range c.VolumeMounts {
			if mount.Name == name && !mount.ReadOnly {
				return false
			}
		}
	}
	file := path.Clean(hostPath.Path)
	return file == "/etc/localtime" || file == "/etc/timezone" || strings.HasPrefix(file+"/", "/usr/share/zoneinfo/")
}

// toleratesLoss reports whether a toleration covers the taint of an unreachable Node. The effect NoSchedule counts too:
// the replacement of a pod that tolerates it could be scheduled to the lost host.
func toleratesLoss(t kube.Toleration) bool {
	return (t.Key == "" || t.Key == kube.TaintUnreachable) && t.Effect != "PreferNoSchedule"
}

// outlastsDefault reports whether a toleration keeps its pod on an unreachable Node for longer than defaultToleration.
// A webhook, a flag of the API server or an edit of the pod may have extended it.
func outlastsDefault(t kube.Toleration) bool {
	return toleratesLoss(t) && (t.TolerationSeconds == nil || *t.TolerationSeconds > int64(defaultToleration/time.Second))
}
