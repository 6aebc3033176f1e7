package judge

import (
	"cmp"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

const (
	// kubeletSilence is one renewal of a Node's lease, and some slack.
	kubeletSilence = 15 * time.Second
	// startTime is how long a pod may take to return before a person should look.
	startTime = 90 * time.Second
	// aftermath is how long after a failure or a move a new pod is taken for its result. An eviction takes six minutes.
	aftermath = 8 * time.Minute
	// crashPeriod is the kubelet's longest back-off, and some slack.
	crashPeriod = 6 * time.Minute
	// steadyTime tells a pod that has recovered from one that is between two crashes, and has no readiness probe.
	steadyTime = 10 * time.Second
	// lately is how long a move is mentioned.
	lately = 24 * time.Hour
	maxWhy = 300 // bytes
)

// fault tells what keeps the pods on a host from serving; "" = nothing does.
func (x *index) fault(h Host) string {
	_, why := x.diagnoseHost(h)
	return why
}

// diagnoseHost is [index.fault] with its code. Pods outlive their host's agent, so its silence counts only together
// with the kubelet's.
func (x *index) diagnoseHost(h Host) (api.Cause, string) {
	kubeletSilent := h.Node.NotReady != "" || (!h.LastHeard.IsZero() && x.Now.Sub(h.LastHeard) > kubeletSilence)
	switch {
	case h.Removed && (kubeletSilent || h.Node.Off):
		return api.CauseHostRemoved, h.Name + " was removed"
	case h.Node.Off && (h.Silent || !h.Member):
		return api.CauseHostOff, h.Name + " is off"
	case h.Silent && kubeletSilent && h.Excused:
		return api.CauseHostShutDown, h.Name + " was shut down"
	case h.Silent && kubeletSilent:
		return api.CauseHostSilent, h.Name + " does not answer"
	case h.Node.DiskFailed:
		return api.CauseDiskFailed, "the disk of " + h.Name + " has failed"
	case h.Node.SecondNode != "":
		return api.CauseKubeletDown, "the kubelet of " + h.Name + " runs as the Node " + h.Node.SecondNode
	case h.Node.NotReady != "":
		return api.CauseKubeletDown, "the kubelet of " + h.Name + " is not ready"
	}
	return "", ""
}

// failedAt returns the last sign of life of a host with a fault, which is earlier than its detection.
func (x *index) failedAt(h Host) time.Time {
	if h.Node.DiskFailed && h.Node.NotReady == "" { // Its kubelet may go on from memory.
		return x.recentLoss(h.Name).At
	}
	return cmp.Or(h.LastHeard, h.Changed)
}

// recentLoss returns the record of a host's last loss if that was lately, and otherwise the zero value.
func (x *index) recentLoss(host string) api.HostLoss {
	for _, loss := range x.Losses {
		if loss.Node == host && x.Now.Sub(loss.At) < lately {
			return loss
		}
	}
	return api.HostLoss{}
}

// neverWorked reports whether an unready pod has been so since its start, or has crashed all along.
func (p Pod) neverWorked() bool {
	return !p.endsReady && p.Changed.Sub(p.Started) <= steadyTime+time.Duration(p.restarts)*crashPeriod
}

// brokenBefore reports whether a pod had long been unready, or was crashing, at its host's last heartbeat. The pods of a
// lost host are marked as unready later than steadyTime after that.
func (p Pod) brokenBefore(heartbeat time.Time) bool {
	if p.Ready || p.Changed.IsZero() {
		return false
	}
	crashing := p.restarts > 1 && p.Changed.Before(heartbeat.Add(steadyTime))
	return crashing || p.Changed.Before(heartbeat.Add(-startTime))
}

func (w workload) hostOf(pod Pod) Host { return w.cluster.hosts[pod.Spec.NodeName] }

// whyDoubtful tells why a pod that Kubernetes finds ready may not serve, or returns "".
func (w workload) whyDoubtful(h Host) string {
	_, why := w.diagnose(h)
	return why
}

// diagnose is [workload.whyDoubtful] with its code.
func (w workload) diagnose(h Host) (api.Cause, string) {
	cause, why := w.cluster.diagnoseHost(h)
	switch {
	case cause != "" || w.record == nil:
		return cause, why
	case w.record.Record.NeedsLease() && h.Silent && !h.Announced:
		return api.CauseAgentSilent, "the agent of " + h.Name + " does not answer, so its pods may be suspended"
	case !w.lacksDataDisk(h):
		return "", ""
	case w.record.Situation.Fault == plan.FaultDeadMount:
		return api.CauseDeadMount, "it has a dead mount of its data disk on " + h.Name
	case w.record.Situation.Fault == plan.FaultDataGone:
		return api.CauseDataGone, w.record.Situation.Evidence()
	}
	return api.CauseDataDisk, "its data disk on " + h.Name + " has failed"
}

// lacksDataDisk reports whether the pods cannot use their data or its disk, on a host that is otherwise sound.
func (w workload) lacksDataDisk(h Host) bool {
	if w.record == nil || w.record.Record.Primary.Host != h.Name || h.Silent || w.cluster.fault(h) != "" {
		return false
	}
	return slices.Contains([]plan.Fault{plan.FaultDataDisk, plan.FaultDeadMount, plan.FaultDataGone}, w.record.Situation.Fault)
}

func (w workload) serves(pod Pod) bool {
	betweenCrashes := pod.restarts > 1 && w.cluster.Now.Sub(pod.Changed).Abs() < steadyTime
	return pod.Ready && !betweenCrashes && w.of(pod).whyDoubtful(w.hostOf(pod)) == ""
}

// relevantPods returns the pods that serve, or else those that have a Node and are meant to stay, or else all.
func (w workload) relevantPods() []Pod {
	for _, counts := range []func(Pod) bool{w.serves, func(p Pod) bool { return !p.Terminating && p.Spec.NodeName != "" }} {
		if some := slices.DeleteFunc(slices.Clone(w.pods), func(p Pod) bool { return !counts(p) }); len(some) > 0 {
			return some
		}
	}
	return w.pods
}

// home returns the host of a pod, or for one that waits the only host that could take it. It may be the zero value.
func (w workload) home(pod Pod) Host {
	w = w.of(pod)
	switch {
	case pod.Spec.NodeName != "":
		return w.hostOf(pod)
	case w.record != nil:
		return w.cluster.hosts[w.record.Record.Primary.Node]
	}
	allowed := slices.DeleteFunc(slices.Clone(w.cluster.Hosts), func(h Host) bool { return w.whyPinned(pod, h) != "" })
	if len(allowed) != 1 {
		return Host{}
	}
	return allowed[0]
}

func (w workload) describe() Service {
	s := Service{Key: w.key(), Home: w.dataHome(), labels: w.Spec.Template.Metadata.Labels, entrances: w.findEntrances(),
		WorkloadStatus: api.WorkloadStatus{
			Namespace: w.Metadata.Namespace,
			Name:      w.Metadata.Name,
			Title:     w.title,
			Kind:      w.Kind,
			Desired:   w.Spec.Replicas,
		}}
	hasUncopied := func(pod Pod) bool { return w.whyUncopied(pod) != "" }
	s.Uncopied = hasUncopied(Pod{Spec: w.Spec.Template.Spec}) || slices.ContainsFunc(w.pods, hasUncopied)
	wanted := s.Desired > 0
	if view := w.record; view != nil {
		s.App = view.Record.Name
		wanted = wanted || (api.AppNamespace(s.App) == "" && view.Record.ShouldRun()) // A move scales an application to zero.
	}
	if !wanted {
		s.State = api.WorkloadStopped
		s.Protection = Protection{Action: api.ProtectNothing, Why: "it is scaled to zero"}
		return s
	}
	if len(w.pods) == 0 { // The template stands in for the pod to come.
		pod := Pod{trouble: "it has no pod",
			Spec: w.Spec.Template.Spec}
		w.pods = []Pod{pod}
	}
	relevant := w.relevantPods()
	for _, pod := range relevant {
		if w.serves(pod) {
			s.Ready++
		}
		if host := w.home(pod).Name; host != "" && !slices.Contains(s.Hosts, host) {
			s.Hosts = append(s.Hosts, host)
		}
	}
	slices.Sort(s.Hosts)
	s.Forecast = w.forecast(relevant, s.Ready > 0 && len(s.Hosts) > 1)
	if s.Ready > 0 {
		w.of(relevant[0]).describeRunning(&s.WorkloadStatus, relevant[0])
		w.describeLostStorage(&s.WorkloadStatus, relevant)
		w.describeStray(&s)
	} else {
		w.describeOutage(&s.WorkloadStatus)
	}
	w.describeWaiting(&s)
	w.addProtection(&s, relevant[0])
	w.describeEarlier(&s)
	s.Why = sanitize.Text(s.Why, maxWhy)
	s.Forecast.Why = sanitize.Text(s.Forecast.Why, maxWhy)
	return s
}

// lastMove returns the move that has brought the workload's data to its present host, or the zero value.
func (w workload) lastMove() api.Move {
	if w.record == nil || len(w.record.Record.Moves) == 0 {
		return api.Move{}
	}
	return w.record.Record.Moves[0]
}

// describeRunning adds whether the workload has been displaced. serving is one of its pods.
func (w workload) describeRunning(s *api.WorkloadStatus, serving Pod) {
	s.State = api.WorkloadRunning
	for _, pod := range w.pods { // A pod on a failed host stays listed, since no kubelet confirms its end.
		if h := w.hostOf(pod); w.cluster.fault(h) != "" && !h.Excused {
			s.Incident = h.Name
			if s.Desired == 1 && w.cluster.Now.Sub(serving.Created) < lately {
				s.Moved = serving.Created
			}
		}
	}
	if move := w.lastMove(); w.cluster.Now.Sub(move.At) < lately {
		s.Moved = move.At
		s.Restored = slices.Contains([]api.MoveKind{api.MoveRestore, api.MoveBackup, api.MoveAside}, move.WithKind().Kind)
	}
	if w.record != nil && w.record.Record.LostWritesHost() != "" {
		s.Incident = w.record.Record.LostWritesHost()
		s.LacksWrites = true
	}
	if w.record != nil && w.record.Situation.Fault == plan.FaultAgent {
		host := w.record.Situation.Host.Host
		s.Explain(api.CauseAgentSilent, host, "the agent of "+host+" does not answer, so it gets no copies")
		adviseOn(s, w.record.Situation)
	}
}
