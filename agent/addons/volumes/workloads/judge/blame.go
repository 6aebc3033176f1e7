package judge

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
)

// describeOutage tells why no pod serves.
func (w workload) describeOutage(s *api.WorkloadStatus) {
	newest := slices.MaxFunc(w.pods, byAge)
	w = w.of(newest)
	s.State = api.WorkloadDown
	s.Since = cmp.Or(w.lastServed(), newest.Changed)
	s.Explain(api.CausePod, "", cmp.Or(newest.trouble, "its pod is not ready"))
	causes := []func(*api.WorkloadStatus, Pod) bool{w.blameDataDisk, w.blameHost, w.blameShortage, w.blameCordon, w.blameMove, w.blameEarlierLoss}
	if !slices.ContainsFunc(causes, func(blame func(*api.WorkloadStatus, Pod) bool) bool { return blame(s, newest) }) {
		s.State = api.WorkloadUnready
	} else if w.record != nil && w.record.Situation.IsStuck() {
		adviseOn(s, w.record.Situation)
	}
}

// lastServed returns when a workload without a ready pod stopped serving, or the zero time if nothing tells. An
// earlier failure or move cannot be the cause of this outage.
func (w workload) lastServed() (last time.Time) {
	for _, c := range w.Status.Conditions {
		// A pod without a readiness probe is available between its crashes.
		if c.Type == "Available" && c.Status == "False" && !slices.ContainsFunc(w.pods, func(p Pod) bool { return p.restarts > 0 && !p.Terminating }) {
			last = c.LastTransitionTime
		}
	}
	for _, pod := range w.pods {
		if !pod.neverWorked() && w.whyDoubtful(w.hostOf(pod)) == "" && pod.Changed.After(last) {
			last = pod.Changed
		}
	}
	return last
}

// servedAfter reports whether the workload has served well after some time. Kubernetes' controllers report late.
func (w workload) servedAfter(t time.Time) bool { return w.lastServed().After(t.Add(startTime)) }

// blameDataDisk reports whether only the disk with the workload's data has failed, and describes that.
func (w workload) blameDataDisk(s *api.WorkloadStatus, newest Pod) bool {
	h := w.home(newest)
	if !w.lacksDataDisk(h) {
		return false
	}
	s.Incident = h.Name
	w.explainDoubt(s, h)
	if newest.Ready {
		s.State = api.WorkloadImpaired
		s.Since = time.Time{}
	}
	situation := w.recordSituation(newest) // Unlike in the forecast, the host keeps its vote and its control plane.
	situation.Uncopied = w.whyUncopied(newest)
	adviseOn(s, situation)
	return true
}

func (w workload) explainDoubt(s *api.WorkloadStatus, h Host) {
	cause, why := w.diagnose(h)
	s.Explain(cause, h.Name, why)
}

// adviseOn gives a service the remedies for a situation, and those of their values that its cause has not set.
func adviseOn(s *api.WorkloadStatus, situation plan.Situation) {
	s.Advise(situation.SharedWays(plan.DecideRecovery(situation).Remedies)...)
	s.Values.Node = cmp.Or(s.Values.Node, situation.Host.Host)
	s.Values.Other = cmp.Or(s.Values.Other, situation.CopyHost)
	s.Values.Name = situation.Name
}

// blameShortage reports whether the only host that could run the workload keeps pods off, and describes that.
func (w workload) blameShortage(s *api.WorkloadStatus, newest Pod) bool {
	h := w.home(newest)
	situation := plan.Situation{Host: plan.Place{Host: h.Name, Node: h.Node.Name}, Fault: plan.FaultFull, Shortage: h.Node.Pressure}
	switch {
	case w.record != nil && w.record.Situation.Fault == plan.FaultFull:
		situation = w.record.Situation
	case h.Node.Pressure == "" || newest.Spec.NodeName != "":
		return false
	case w.record != nil: // Its worker is about to find out whether it can move. An alarm now would have the wrong advice.
		s.Explain(api.CauseHostFull, h.Name, situation.Evidence())
		return false
	}
	s.Incident = situation.Host.Host
	s.Explain(api.CauseHostFull, s.Incident, situation.Evidence())
	adviseOn(s, situation)
	return true
}

// blameCordon reports whether the only host that could run the workload is cordoned, and describes that. A drain
// raises the alarm when it has lasted for longer than a reboot needs.
func (w workload) blameCordon(s *api.WorkloadStatus, newest Pod) bool {
	h := w.home(newest)
	evicted := newest.Spec.NodeName == "" || (newest.Terminating && w.record != nil)
	if !h.Node.Cordoned || !evicted || (w.record != nil && w.record.Situation.Leaving) {
		return false
	}
	patience := startTime
	s.Explain(api.CauseCordoned, h.Node.Name, "it waits for "+h.Name+", which is cordoned")
	uncordon := api.Way{Remedy: api.RemedyUncordon, Text: "`kubectl uncordon " + h.Node.Name + "` starts it there"}
	s.Advise(uncordon)
	switch {
	case h.Node.InMaintenance:
		patience = plan.ShutdownPatience
		s.Explain(api.CauseDrained, h.Name, "it waits for "+h.Name+", which relevo has drained for a reboot")
		s.Advise(api.Way{Remedy: api.RemedyAwaitUpdate, Text: "`relevo update status` shows how far that is, and `sudo relevo update stop` ends it"})
	case w.record == nil:
	case w.record.Situation.Stays != "":
		s.Why += "; it has not moved: " + w.record.Situation.Stays
	case w.record.Situation.Copy == plan.CopyUsable && w.record.App.Uncopied == nil:
		s.Values.Name = w.record.Record.Name
		s.Advise(uncordon, api.Way{Remedy: api.RemedyMove, Text: api.AppCommand("move", s.Values.Name) + " takes it to another host without loss"})
	}
	if now := w.cluster.Now; now.Sub(s.Since) > patience && now.Sub(h.Changed) > startTime {
		s.Incident = h.Name
	}
	return true
}

// blameHost reports whether the workload ran on a host that has a fault now, and describes that.
func (w workload) blameHost(s *api.WorkloadStatus, newest Pod) bool {
	x := w.cluster
	onFailed := slices.DeleteFunc(slices.Clone(w.pods), func(p Pod) bool { return w.of(p).whyDoubtful(w.home(p)) == "" })
	if len(onFailed) == 0 {
		return false
	}
	pod := slices.MaxFunc(onFailed, func(a, b Pod) int {
		// Of the pods of the host that failed last, the oldest tells how the workload was before.
		return cmp.Or(x.failedAt(w.home(a)).Compare(x.failedAt(w.home(b))), b.Created.Compare(a.Created))
	})
	w = w.of(pod)
	h := w.home(pod)
	failedAt := x.failedAt(h)
	replaced := newest.Spec.NodeName != "" && w.whyDoubtful(w.hostOf(newest)) == ""
	brokenItself := pod.broken && !h.Node.DiskFailed
	left := pod.Terminating && !pod.endsReady && w.whyDoubtful(w.home(newest)) == ""
	ranElsewhere := (replaced && !newest.neverWorked()) || (left && w.servedAfter(pod.Changed))
	if pod.brokenBefore(failedAt) || brokenItself || ranElsewhere {
		return false
	}
	s.Since = cmp.Or(failedAt, s.Since)
	w.explainDoubt(s, h)
	if pod.Ready && (x.fault(h) == "" || !h.Silent) {
		s.State = api.WorkloadImpaired
		s.Since = time.Time{}
	}
	booting := h.Member && !h.Silent && !h.Node.DiskFailed && x.Now.Sub(h.Changed) < startTime
	if booting && (h.Excused || x.recentLoss(h.Name).Node == "") {
		return true
	}
	if !h.Excused {
		s.Incident = h.Name
	}
	situation := w.situationOn(pod, h)
	situation.Booting = booting
	situation.JustFailed = failedAt.IsZero() || x.Now.Sub(failedAt) <= startTime
	situation.Rescheduled = replaced
	recovery := plan.DecideRecovery(situation)
	s.Forecast = w.forecastOn(pod, h)
	if s.Forecast.StartsEmpty {
		s.Why += "; on another host it would start without its data"
	} else if recovery.Outcome == api.OutcomeDataLost { // It is too late to protect it, and too early to give it up.
		s.Forecast.Why = "it returns only with " + h.Name
		s.Forecast.Unprotected = false
	}
	switch recovery.Awaits {
	case plan.AwaitsMove:
		s.Why += "; it will move by itself"
	case plan.AwaitsStraggler:
		s.Why += "; " + plan.ErrStraggler.Error() + "; it moves unless that happens within two minutes"
	case plan.AwaitsNewPod:
		s.Why += "; on " + w.hostOf(newest).Name + ": " + cmp.Or(newest.trouble, "its new pod is not ready")
		w.adviseOnPod(s, newest)
	case plan.AwaitsPerson:
		if recovery.Outcome == api.OutcomeMoves && (w.record == nil || situation.Parked) {
			s.Why += "; it moves by itself unless " + h.Name + " is back soon"
		}
		adviseOn(s, situation)
	}
	return true
}

// adviseOnPod tells what to do about a pod on a sound host, unless it may still be starting.
func (w workload) adviseOnPod(s *api.WorkloadStatus, pod Pod) {
	if !pod.broken && w.cluster.Now.Sub(pod.Started) < startTime {
		return
	}
	way := api.Way{Remedy: api.RemedyInspectPod, Text: "`kubectl -n " + w.Metadata.Namespace + " describe pods` shows why " + w.Metadata.Name + " does not start"}
	if needs := w.whyNeedsDevice(); needs != "" && pod.Spec.NodeName != "" {
		way = api.Way{Remedy: api.RemedyPlugDevice, Text: w.title + " " + needs + ": plug that into " + w.hostOf(pod).Name + "; otherwise " + way.Text}
	}
	s.Advise(way)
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
	deadSince := move.To != "" && newest.neverWorked() && newest.Created.Sub(move.At).Abs() < aftermath && !w.servedAfter(move.At)
	switch {
	case working && !work.Completed(plan.Switch):
		move = api.Move{From: record.Primary.Host, Verb: work.Verb, LastHeard: work.LastHeard}
		s.Explain(api.CauseMoving, move.From, "it is moving to "+work.Target.Host)
		s.Values.Other = work.Target.Host
		if work.YieldsToPrimary() {
			s.Explain(api.CauseParked, move.From, "it has stopped for the shutdown of "+move.From)
		}
		s.Since = cmp.Or(move.LastHeard, s.Since, w.record.App.Copied)
	case working && work.From.Host == move.From, deadSince:
		s.Explain(api.CauseMoved, move.From, "it has moved to "+move.To+", and "+cmp.Or(newest.trouble, "its pod is not ready"))
		s.Values.Other = move.To
		s.Since = cmp.Or(move.LastHeard, move.At)
		newest.Started = move.At
		w.adviseOnPod(s, newest)
		if s.Do != "" {
			w.addWayBack(s, move)
		}
	default:
		return false
	}
	// A restore after a host's failure continues that outage.
	from := w.cluster.hostNamed(move.From)
	recovers := move.Verb == api.VerbAppRestore && (from.Name == "" || w.cluster.fault(from) != "" || (working && work.PrimaryWasOff))
	if recovers {
		s.Since = cmp.Or(from.LastHeard, s.Since)
	}
	if move.Verb == api.VerbLost || recovers || from.Node.Pressure != "" || w.cluster.Now.Sub(s.Since) > startTime {
		s.Incident = move.From
	}
	return true
}

// addWayBack adds to the advice how a workload gets back to the host that it has moved from, if it can.
func (w workload) addWayBack(s *api.WorkloadStatus, move api.Move) {
	record := w.record.Record
	h := w.cluster.hostNamed(cmp.Or(record.ReturnTo.Host, move.From))
	if !h.Member || h.Name == record.Primary.Host {
		return
	}
	when := ""
	if h.Silent || w.cluster.fault(h) != "" {
		when = " once " + h.Name + " is on"
	}
	way := api.Way{Remedy: api.RemedyMoveBack, Text: api.AppCommand("move", record.Name, "--to", h.Name) + " takes it back"}
	if record.ReturnTo.Host != "" {
		way = api.Way{Remedy: api.RemedyAwaitReturn, Text: "it returns by itself"}
	}
	s.Do += "; " + way.Text + when
	s.Remedies = api.JoinRemedies(append(s.Remedies.List(), way.Remedy))
	s.Values.Node = h.Name
	s.Values.Name = record.Name
}

// blameEarlierLoss reports whether the workload has not worked since the loss of a host, although that host is back or
// has none of its pods any more.
func (w workload) blameEarlierLoss(s *api.WorkloadStatus, newest Pod) bool {
	x := w.cluster
	for _, loss := range x.Losses {
		h := x.hostNamed(loss.Node)
		if h.Name == "" || !w.servedAt(loss) || newest.endsReady {
			continue
		}
		replacement := newest.neverWorked() && w.resultsFrom(newest, loss)
		returned := w.home(newest).Name == h.Name && x.Now.Sub(loss.At) < lately && h.Changed.After(loss.At) &&
			cmp.Or(newest.Changed, s.Since, x.Now).Before(h.Changed.Add(startTime))
		if !replacement && !returned {
			continue
		}
		if returned {
			newest.Started = h.Changed
		}
		s.Incident = loss.Node
		s.Since = cmp.Or(loss.LastHeard, loss.At)
		s.Explain(api.CauseSinceLoss, loss.Node, "since the loss of "+loss.Node+", "+s.Why)
		w.adviseOnPod(s, newest)
		return true
	}
	return false
}

// resultsFrom reports whether a pod that has never worked was created as a result of a loss.
func (w workload) resultsFrom(pod Pod, loss api.HostLoss) bool {
	switch delay := pod.Created.Sub(loss.At); {
	case delay < -steadyTime || delay > lately || w.servedAfter(loss.At):
		return false
	case delay < aftermath:
		return true
	}
	// `relevo lost` has pods replaced, and may be typed hours later. But only a Deployment tells that from a restart.
	mayBeRestart := w.lastServed().IsZero() && w.cluster.Now.Sub(pod.Created) < startTime
	node := w.cluster.hostNamed(loss.Node).Node
	return (node.Off || node.FenceTaint) && !mayBeRestart && !w.lastMove().At.After(loss.At)
}

// servedAt reports whether the workload had a ready pod on a host when that was lost.
func (w workload) servedAt(loss api.HostLoss) bool {
	return !w.Metadata.CreationTimestamp.After(loss.At) && slices.ContainsFunc(loss.Serving, w.isNamed)
}

// isNamed reports whether NAMESPACE/NAME is the workload, or one of its ReplicaSets.
func (w workload) isNamed(owner string) bool {
	if i := strings.LastIndex(owner, "-"); w.Kind == Deployment && i >= 0 {
		owner = owner[:i]
	}
	return owner == w.Metadata.Namespace+"/"+w.Metadata.Name
}
