package pods

import (
	"slices"
	"time"

	"relevo.dev/relevo/agent/kube"
)

// Outlook holds the facts that determine what the cluster could do after the loss of any one host. Every forecast for
// a workload or a volume is based on it.
type Outlook struct {
	At         time.Time
	Master     string
	NoStandby  string // why no standby would take over; "" = one would
	Voters     int
	Voting     []string // the voters that could vote now
	Tiebreaker bool     // stands in for a third voter
	Paused     bool
	Disabled   bool // candidate.pod_failover is off
	Nodes      []kube.Node
}

// WhyNoMaster returns why the loss of a host would leave the cluster without a master, so that no pod starts anywhere.
// It returns "" if there would be one.
func (o Outlook) WhyNoMaster(host string) string {
	switch {
	case host == o.Master && o.NoStandby != "":
		return host + " is the master, and " + o.NoStandby
	case o.Paused && host != o.Master: // A paused master needs no quorum.
	case o.Tiebreaker && host == o.Master: // The standby takes its vote, too.
	case slices.Contains(o.Voting, host) && 2*(len(o.Voting)-1) <= o.Voters:
		return "without " + host + " the voters have no majority"
	}
	return ""
}

// WhyNotLost returns why the master would leave a Node's pods to Kubernetes if its host failed now. It returns "" if
// the master would declare the host lost.
func (o Outlook) WhyNotLost(node string) string {
	if o.Disabled {
		return "candidate.pod_failover is off on the master"
	}
	// Made-up evidence of a host that has really failed: a long overdue lease, and all voters as witnesses.
	e := evidence{
		paused:    o.Paused,
		leaseAge:  time.Hour,
		serving:   time.Hour,
		voters:    1,
		witnesses: 1,
	}
	e.nodes, e.othersDown = countOutage(o.Nodes, node, nil, o.At)
	switch v := decideVerdict(e); v {
	case lost:
		return ""
	case manyDown:
		return "too many hosts would be down"
	default:
		return string(v)
	}
}

// EvictedAfter returns how long Kubernetes leaves a pod on an unreachable Node, and false if it does so for ever.
func EvictedAfter(pod kube.NodePod) (time.Duration, bool) {
	for _, t := range pod.Spec.Tolerations { // The first that matches counts.
		switch {
		case !toleratesLoss(t) || t.Effect == "NoSchedule":
		case t.TolerationSeconds == nil:
			return 0, false
		default:
			const maxSeconds = 1 << 31 // keeps the Duration from overflowing
			return time.Duration(min(max(0, *t.TolerationSeconds), maxSeconds)) * time.Second, true
		}
	}
	return 0, true
}
