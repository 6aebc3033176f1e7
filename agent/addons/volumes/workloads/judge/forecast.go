package judge

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
)

// forecast tells what the failure of the host of some pods would do. spread means that they serve on several.
func (w workload) forecast(relevant []Pod, spread bool) api.Forecast {
	if !spread {
		if h := w.home(relevant[0]); h.Name != "" {
			return w.forecastOn(relevant[0], h)
		}
		return api.Forecast{}
	}
	f := api.Forecast{Outcome: api.OutcomeContinues}
	for _, pod := range relevant {
		h := w.hostOf(pod)
		if why := w.whyLosesStorage(pod, h); why != "" && !slices.ContainsFunc(relevant, func(other Pod) bool { return w.whyLosesStorage(other, h) == "" }) {
			return staysDown(why)
		}
		if why := w.cluster.Outlook.WhyNoMaster(h.Name); why != "" && f.Risks == nil {
			f.Risks = []string{why + ", so requests would still be sent to its pod on that host"}
		}
		switch {
		case w.forecastOn(pod, h).Outcome != api.OutcomeDataLost:
		case w.byOperator():
			f.Why = "replication is up to its operator"
		default:
			f.Why = "the data of that pod has no copy"
		}
	}
	return f
}

func staysDown(why string) api.Forecast { return api.Forecast{Outcome: api.OutcomeStaysDown, Why: why} }

// forecastOn tells what becomes of one pod if its host fails, or now that it has.
func (w workload) forecastOn(pod Pod, h Host) api.Forecast {
	w = w.of(pod)
	situation := w.situationOn(pod, h)
	recovery := plan.DecideRecovery(situation)
	f := api.Forecast{Outcome: recovery.Outcome, Why: recovery.Why, StartsEmpty: recovery.StartsEmpty}
	f.AwaitsData = f.StartsEmpty && pod.Spec.ToleratesOutOfService()
	if recovery.NeedsHost() {
		return f
	}
	f.Minutes = situation.Replacement.Minutes
	f.Risks = w.risks()
	if w.record != nil {
		f.To = w.record.App.CopyBoard
		f.Copied = w.record.App.Copied
		if auto := w.record.App.AutoFailover; auto != nil {
			f.Risks = auto.Risks
		}
	}
	return f
}

// situationOn adds what Kubernetes' objects tell of a pod and its host to what is known of its record.
func (w workload) situationOn(pod Pod, h Host) (s plan.Situation) {
	if w.record != nil {
		s = w.recordSituation(pod)
	} else if why := cmp.Or(w.whyNeedsDevice(), w.whyNowhereElse(pod, h)); why != "" {
		s.Replacement = staysDown(why)
	} else {
		s.Replacement = w.withFence(w.forecastReplacement(pod, h), pod, h)
	}
	if s.Fault == plan.NoFault { // Otherwise the record's view counts, as in the other outputs.
		if s.Failover != nil && s.Host.Node != h.Node.Name { // Its data has left that host already.
			s.Failover.Possible = false
		}
		s.Host.Host = h.Name
		s.Host.Node = h.Node.Name
		s.Fault = w.faultOf(h)
		if h.Removed && s.Fault != plan.NoFault {
			s.Membership = plan.Removed
		} else if !h.Member {
			s.Membership = plan.Stranger
		}
	}
	s.SecondNode = h.Node.SecondNode
	s.Uncopied = w.whyUncopied(pod)
	s.Strays = w.mayStray() && w.whyNowhereElse(pod, h) == ""
	s.Tied = w.whyLosesStorage(pod, h)
	s.NoMaster = w.cluster.Outlook.WhyNoMaster(h.Name)
	return s
}

// faultOf returns the kind of fault that [workload.whyDoubtful] describes.
func (w workload) faultOf(h Host) plan.Fault {
	switch {
	case w.whyDoubtful(h) == "":
		return plan.NoFault
	case h.Node.DiskFailed && !h.Silent:
		return plan.FaultDisk
	case h.Member && !h.Silent:
		return plan.FaultKubelet
	case w.cluster.fault(h) == "":
		return plan.FaultAgent
	case h.Node.Off:
		return plan.FaultOff
	}
	return plan.FaultSilent
}

// whyUncopied names the data of a pod that exists only on its host, or returns "".
func (w workload) whyUncopied(pod Pod) string {
	for _, volume := range w.volumesOf(pod.Spec) {
		if volume.Foreign() && !volume.IsProtected() {
			return "its claim " + volume.Spec.ClaimRef.Name + " is not protected"
		}
	}
	if paths := w.hostPaths(); len(paths) > 0 {
		return "no copy has the hostPath " + strings.Join(paths, ", ")
	}
	return ""
}

// recordSituation returns the situation of the workload's record. Until the host with the copy has been examined,
// Kubernetes' objects have to tell whether the pods would start there.
func (w workload) recordSituation(pod Pod) plan.Situation {
	s := w.record.Situation
	if s.Failover != nil {
		s.Failover = new(*s.Failover) // The other workloads of the record share the original.
	}
	if s.Failover != nil && s.Failover.Lacks != "" && len(w.claimUsers()) > 1 {
		s.Failover.Lacks = w.unitName() + " moves only as a whole, and " + s.Failover.Lacks
	}
	if s.Copy == plan.CopyUsable && !w.record.Examined {
		s.Obstacle.Why = w.whyUnfitForCopyHost(pod)
	}
	return s
}

// whyUnfitForCopyHost tells what keeps a pod, or one that moves with it, off the host with its copy, or returns "".
func (w workload) whyUnfitForCopyHost(pod Pod) string {
	looksForDevices := w.record.Situation.Failover != nil // Its guard asks that host every minute.
	if why := w.whyNeedsDevice(); why != "" && !looksForDevices {
		return why
	}
	target, isNode := w.cluster.hosts[w.record.Record.Copy.Place.Node]
	if !isNode || target.Silent || w.cluster.fault(target) != "" {
		return plan.WhyCopyHostIdle(w.record.Situation.CopyHost)
	}
	if why := w.whyUnfit(pod, target); why != "" {
		return why
	}
	users := w.claimUsers()
	for _, path := range users.Templates().Needs().Paths {
		if path.Device && !looksForDevices {
			return w.unitName() + " needs " + path.Path
		}
	}
	if paths := users.Templates().HostPaths(); len(paths) > 0 {
		return w.unitName() + " needs the hostPath " + strings.Join(paths, ", ")
	}
	return users.WhyUnfit(target.Node)
}

// unitName returns what a reason calls all that shares the workload's record.
func (w workload) unitName() string {
	if name := w.record.Record.Name; api.AppService(name) != "" {
		return api.AppSubject(name)
	}
	return "its namespace"
}

// claimUsers returns the workloads that mount the claims of the record. They move only together.
func (w workload) claimUsers() claims.Consumers {
	return w.cluster.running[w.record.Record.Namespace()].Mounting(w.record.Record.ClaimNames()...)
}

// forecastReplacement is for a pod that could start on another host, and has no data on its own.
func (w workload) forecastReplacement(pod Pod, h Host) api.Forecast {
	tolerated, evicted := pods.EvictedAfter(pod.NodePod)
	whyStuck := ""
	switch {
	case slices.ContainsFunc(w.volumesOf(pod.Spec), w.cluster.isExclusive):
		whyStuck = "its volume stays attached, unless its driver deletes the pod"
	case w.Kind == StatefulSet:
		whyStuck = "a StatefulSet replaces no pod that may still run"
	case w.byOperator():
		whyStuck = "its operator may wait for the old pod"
	case !evicted:
		whyStuck = "it tolerates an unreachable Node"
	}
	switch {
	case whyStuck != "" && h.Member:
		return api.Forecast{Outcome: api.OutcomeWaits, Why: whyStuck}
	case whyStuck != "":
		return staysDown(whyStuck)
	}
	whySlow := ""
	if why := pods.ReasonToKeep(pod.NodePod, &kube.ReplicaSet{Template: w.Spec.Template.Spec, Owned: true, Strategy: w.Spec.Strategy.Type}); why != "" {
		whySlow = "it " + why
	} else if !h.Member {
		whySlow = h.Name + " does not run relevo"
	}
	if whySlow = cmp.Or(whySlow, w.cluster.Outlook.WhyNotLost(h.Node.Name)); whySlow == "" {
		return api.Forecast{Outcome: api.OutcomeReplaced}
	}
	// Kubernetes takes most of a minute to find a Node unreachable.
	return api.Forecast{Outcome: api.OutcomeEvicted, Minutes: int(tolerated/time.Minute) + 1, Why: whySlow}
}

// isExclusive reports whether no other Node can use a volume as long as the old pod exists, as with Longhorn or Ceph RBD.
func (x *index) isExclusive(v Volume) bool {
	modes := v.Spec.AccessModes
	shared := slices.Contains(modes, "ReadWriteMany") || slices.Contains(modes, "ReadOnlyMany")
	return slices.Contains(modes, "ReadWriteOncePod") || (!shared && slices.Contains(x.Attached, v.Metadata.Name))
}
