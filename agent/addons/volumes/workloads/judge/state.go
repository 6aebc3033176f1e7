package judge

import (
	"cmp"
	"slices"
	"strings"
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

// fault tells what keeps the pods on a host from serving; "" = nothing does. Pods outlive their host's agent, so its
// silence counts only together with the kubelet's.
func (x *index) fault(h Host) string {
	kubeletSilent := h.Node.NotReady != "" || (!h.LastHeard.IsZero() && x.Now.Sub(h.LastHeard) > kubeletSilence)
	switch {
	case h.Node.Off && (h.Silent || !h.Member):
		return h.Name + " is off"
	case h.Silent && kubeletSilent && h.Excused:
		return h.Name + " was shut down"
	case h.Silent && kubeletSilent:
		return h.Name + " does not answer"
	case h.Node.DiskFailed:
		return "the disk of " + h.Name + " has failed"
	case h.Node.NotReady != "":
		return "the kubelet of " + h.Name + " is not ready"
	}
	return ""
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
	return p.Changed.Sub(p.Started) <= steadyTime+time.Duration(p.restarts)*crashPeriod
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
	if w.record != nil && w.record.Record.NeedsLease() && h.Silent && !h.Announced {
		return cmp.Or(w.cluster.fault(h), "the agent of "+h.Name+" does not answer, so its pods may be suspended")
	}
	if w.lacksDataDisk(h) && w.record.Situation.Fault == plan.FaultDeadMount {
		return "it has a dead mount of its data disk on " + h.Name
	}
	if w.lacksDataDisk(h) {
		return "its data disk on " + h.Name + " has failed"
	}
	return w.cluster.fault(h)
}

// lacksDataDisk reports whether the pods cannot use the disk with their data, on a host that is otherwise sound.
func (w workload) lacksDataDisk(h Host) bool {
	if w.record == nil || w.record.Record.Primary.Host != h.Name || h.Silent || w.cluster.fault(h) != "" {
		return false
	}
	return w.record.Situation.Fault == plan.FaultDataDisk || w.record.Situation.Fault == plan.FaultDeadMount
}

func (w workload) serves(pod Pod) bool {
	betweenCrashes := pod.restarts > 1 && w.cluster.Now.Sub(pod.Changed).Abs() < steadyTime
	return pod.Ready && !betweenCrashes && w.whyDoubtful(w.hostOf(pod)) == ""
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

func (w workload) describe() api.WorkloadStatus {
	s := api.WorkloadStatus{Namespace: w.Metadata.Namespace, Name: w.Metadata.Name, Title: w.Metadata.Name, Kind: w.Kind, Desired: w.Spec.Replicas}
	wanted := s.Desired > 0
	if view := w.record; view != nil {
		s.App = view.Record.Name
		wanted = wanted || (api.AppNamespace(s.App) == "" && view.Record.ShouldRun()) // A move scales an application to zero.
	}
	if !wanted {
		s.State = api.WorkloadStopped
		return s
	}
	if len(w.pods) == 0 { // The template stands in for the pod to come.
		pod := Pod{trouble: "it has no pod"}
		pod.Spec = w.Spec.Template.Spec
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
		w.describeRunning(&s, relevant[0])
	} else {
		w.describeOutage(&s)
	}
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
	}
	if w.record != nil && w.record.Record.LostWritesHost() != "" {
		s.Incident = w.record.Record.LostWritesHost()
		s.LacksWrites = true
	}
}

// describeOutage tells why no pod serves.
func (w workload) describeOutage(s *api.WorkloadStatus) {
	newest := slices.MaxFunc(w.pods, func(a, b Pod) int { return a.Created.Compare(b.Created) })
	s.State = api.WorkloadDown
	s.Since = newest.Changed
	s.Why = cmp.Or(newest.trouble, "its pod is not ready")
	if !w.blameDataDisk(s, newest) && !w.blameHost(s, newest) && !w.blameMove(s, newest) && !w.blameEarlierLoss(s, newest) {
		s.State = api.WorkloadUnready
	}
}

// blameDataDisk reports whether only the disk with the workload's data has failed, and describes that.
func (w workload) blameDataDisk(s *api.WorkloadStatus, newest Pod) bool {
	h := w.home(newest)
	if !w.lacksDataDisk(h) {
		return false
	}
	s.Incident = h.Name
	s.Why = w.whyDoubtful(h)
	if newest.Ready {
		s.State = api.WorkloadImpaired
		s.Since = time.Time{}
	}
	situation := w.recordSituation(newest) // Unlike in the forecast, the host keeps its vote and its control plane.
	situation.Uncopied = w.whyUncopied(newest)
	s.Do = situation.SharedAdvice(plan.DecideRecovery(situation).Remedies)
	return true
}

// blameHost reports whether the workload ran on a host that has a fault now, and describes that.
func (w workload) blameHost(s *api.WorkloadStatus, newest Pod) bool {
	x := w.cluster
	onFailed := slices.DeleteFunc(slices.Clone(w.pods), func(p Pod) bool { return w.whyDoubtful(w.home(p)) == "" })
	if len(onFailed) == 0 {
		return false
	}
	pod := slices.MaxFunc(onFailed, func(a, b Pod) int {
		// Of the pods of the host that failed last, the oldest tells how the workload was before.
		return cmp.Or(x.failedAt(w.home(a)).Compare(x.failedAt(w.home(b))), b.Created.Compare(a.Created))
	})
	h := w.home(pod)
	failedAt := x.failedAt(h)
	replaced := newest.Spec.NodeName != "" && w.whyDoubtful(w.hostOf(newest)) == ""
	brokenItself := pod.broken && !h.Node.DiskFailed
	ranElsewhere := replaced && !newest.neverWorked()
	if pod.brokenBefore(failedAt) || brokenItself || ranElsewhere {
		return false
	}
	s.Since = failedAt
	s.Why = w.whyDoubtful(h)
	if pod.Ready && (x.fault(h) == "" || !h.Silent) {
		s.State = api.WorkloadImpaired
		s.Since = time.Time{}
	}
	booting := h.Member && !h.Silent && !h.Node.DiskFailed && x.Now.Sub(h.Changed) < startTime
	if h.Excused || (booting && x.recentLoss(h.Name).Node == "") {
		return true
	}
	s.Incident = h.Name
	situation := w.situationOn(pod, h)
	recovery := plan.DecideRecovery(situation)
	s.Forecast = w.forecastOn(pod, h)
	if recovery.Outcome == api.OutcomeDataLost { // It is too late to protect it, and too early to give it up.
		s.Forecast.Why = "it returns only with " + h.Name
	}
	switch overdue := x.Now.Sub(failedAt) > startTime && !failedAt.IsZero(); {
	case booting:
	case recovery.Moving:
		s.Why += "; it is about to move"
	case recovery.Outcome == api.OutcomeReplaced && !overdue, recovery.Outcome == api.OutcomeMoves && !overdue:
	case replaced && recovery.Outcome != api.OutcomeWaits:
		s.Why += "; on " + w.hostOf(newest).Name + ": " + cmp.Or(newest.trouble, "its new pod is not ready")
		s.Do = w.adviseOnPod(newest)
	default:
		s.Do = situation.SharedAdvice(recovery.Remedies)
	}
	return true
}

// adviseOnPod tells what to do about a pod on a sound host, or returns "" while it may still be starting.
func (w workload) adviseOnPod(pod Pod) string {
	if !pod.broken && w.cluster.Now.Sub(pod.Started) < startTime {
		return ""
	}
	return "`kubectl -n " + w.Metadata.Namespace + " describe pods` shows why " + w.Metadata.Name + " does not start"
}

// blameMove reports whether the workload is being moved, or has not worked since, and describes that.
func (w workload) blameMove(s *api.WorkloadStatus, newest Pod) bool {
	if w.record == nil {
		return false
	}
	record := w.record.Record
	work := record.Work
	move := w.lastMove()
	working := work != nil && slices.Contains(work.Steps, plan.Switch) && work.Reached(plan.Stop)
	switch {
	case working && !work.Completed(plan.Switch):
		move = api.Move{From: record.Primary.Host, Verb: work.Verb, LastHeard: work.LastHeard}
		s.Why = "it is moving to " + work.Target.Host
		s.Since = cmp.Or(move.LastHeard, s.Since, w.record.App.Copied)
	case working && work.From.Host == move.From, newest.neverWorked() && newest.Created.Sub(move.At).Abs() < aftermath && move.To != "":
		s.Why = "it has moved to " + move.To + ", and " + cmp.Or(newest.trouble, "its pod is not ready")
		s.Since = cmp.Or(move.LastHeard, move.At)
		newest.Started = move.At
		s.Do = w.adviseOnPod(newest)
		if s.Do != "" {
			s.Do += "; " + wayBack(record, move.From)
		}
	default:
		return false
	}
	if move.Verb == api.VerbLost || w.cluster.Now.Sub(s.Since) > startTime {
		s.Incident = move.From
	}
	return true
}

// wayBack tells how a workload gets back to the host that it has moved from.
func wayBack(record *plan.Record, from string) string {
	if record.ReturnTo.Host != "" {
		return "it returns by itself once " + record.ReturnTo.Host + " is on"
	}
	return api.AppCommand("move", record.Name, "--to", from) + " takes it back, once " + from + " is on"
}

// blameEarlierLoss reports whether the workload has not worked since the loss of a host, although that host is back or
// has none of its pods any more.
func (w workload) blameEarlierLoss(s *api.WorkloadStatus, newest Pod) bool {
	x := w.cluster
	for _, loss := range x.Losses {
		i := slices.IndexFunc(x.Hosts, func(h Host) bool { return h.Name == loss.Node })
		if i < 0 || w.Metadata.CreationTimestamp.After(loss.At) || !slices.ContainsFunc(loss.Serving, w.isNamed) {
			continue
		}
		h := x.Hosts[i]
		window := aftermath
		if h.Node.Off { // `relevo lost` has pods replaced, and may be typed hours later.
			window = lately
		}
		replacement := newest.neverWorked() && newest.Created.After(loss.At.Add(-steadyTime)) && newest.Created.Sub(loss.At) < window
		returned := w.home(newest).Name == h.Name && x.Now.Sub(loss.At) < lately && h.Changed.After(loss.At) &&
			newest.Changed.Before(h.Changed.Add(startTime))
		if !replacement && !returned {
			continue
		}
		if returned {
			newest.Started = h.Changed
		}
		s.Incident = loss.Node
		s.Since = cmp.Or(loss.LastHeard, loss.At)
		s.Why = "since the loss of " + loss.Node + ", " + s.Why
		s.Do = w.adviseOnPod(newest)
		return true
	}
	return false
}

// isNamed reports whether NAMESPACE/NAME is the workload, or one of its ReplicaSets.
func (w workload) isNamed(owner string) bool {
	if i := strings.LastIndex(owner, "-"); w.Kind == Deployment && i >= 0 {
		owner = owner[:i]
	}
	return owner == w.Metadata.Namespace+"/"+w.Metadata.Name
}
