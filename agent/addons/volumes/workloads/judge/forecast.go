package judge

import (
	"cmp"
	"slices"
	"strings"
	"time"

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
		if w.mountsNFSOf(pod, h) {
			return staysDown(h.Name + " is its NFS server")
		}
		if why := w.cluster.Outlook.WhyNoMaster(h.Name); why != "" && f.Risks == nil {
			f.Risks = []string{why + ", so requests would still be sent there"}
		}
		if w.whyUncopied(pod) != "" {
			f.Why = "the data of that pod has no copy"
		}
	}
	return f
}

func staysDown(why string) api.Forecast { return api.Forecast{Outcome: api.OutcomeStaysDown, Why: why} }

// forecastOn tells what becomes of one pod if its host fails, or now that it has.
func (w workload) forecastOn(pod Pod, h Host) api.Forecast {
	if why := w.whyUncopied(pod); why != "" {
		return api.Forecast{Outcome: api.OutcomeDataLost, Why: why}
	}
	if w.mountsNFSOf(pod, h) {
		return staysDown(h.Name + " is its NFS server")
	}
	if why := w.cluster.Outlook.WhyNoMaster(h.Name); why != "" {
		return staysDown(why)
	}
	if w.record != nil {
		return w.forecastMove(pod)
	}
	if why := cmp.Or(w.whyNeedsDevice(), w.whyNowhereElse(pod, h)); why != "" {
		return staysDown(why)
	}
	f := w.forecastReplacement(pod, h)
	f.Risks = w.risks()
	return f
}

// whyUncopied names the data of a pod that exists only on its host, or the remedy. It returns "" if there is none.
func (w workload) whyUncopied(pod Pod) string {
	for _, volume := range w.volumesOf(pod.Spec) {
		switch {
		case volume.Foreign() && !volume.IsProtected() && w.record != nil:
			return "its claim " + volume.Spec.ClaimRef.Name + " is not protected"
		case volume.Foreign() && !volume.IsProtected():
			return api.AppCommand("protect", api.NamespaceApp(w.Metadata.Namespace))
		}
	}
	if paths := (claims.Consumers{w.consumer}).Templates().HostPaths(); len(paths) > 0 {
		return "no copy has the hostPath " + strings.Join(paths, ", ")
	}
	if w.record != nil && w.record.App.CopyBoard == "" {
		return "it has no copy yet"
	}
	return ""
}

// mountsNFSOf reports whether a pod mounts a directory that a host exports.
func (w workload) mountsNFSOf(pod Pod, h Host) bool {
	isHost := func(server string) bool {
		name, _, _ := strings.Cut(server, ".")
		return server != "" && (server == h.Node.Address || name == h.Name)
	}
	return slices.ContainsFunc(w.volumesOf(pod.Spec), func(v Volume) bool { return isHost(v.server) }) ||
		slices.ContainsFunc(sourcesOf(pod.Spec, "nfs"), func(s source) bool { return isHost(s.Server) })
}

// forecastMove is for a workload whose data has a copy. [api.AutoFailover] has the verdict of the function that moves it.
func (w workload) forecastMove(pod Pod) api.Forecast {
	app := w.record.App
	auto := app.AutoFailover
	f := api.Forecast{Outcome: api.OutcomeWaits, To: app.CopyBoard, Copied: app.Copied}
	f.Risks = w.risks()
	if auto != nil {
		f.Risks = auto.Risks
	}
	switch {
	case w.record.Unfit != "" && len(w.claimUsers()) > 1:
		return staysDown("its namespace moves only as a whole, and " + w.record.Unfit)
	case w.record.Unfit != "":
		return staysDown(w.record.Unfit)
	case w.record.Moving, auto != nil && auto.Ready:
		f.Outcome = api.OutcomeMoves
		return f
	case auto != nil:
		f.Why = auto.Why
	case w.whyNeedsDevice() != "": // Only an automatic failover looks for it on the second host.
		return staysDown(w.whyNeedsDevice())
	}
	target, isNode := w.cluster.hosts[w.record.Record.Copy.Place.Node]
	if !isNode || target.Silent || w.cluster.fault(target) != "" {
		return staysDown(app.CopyBoard + ", which has its copy, cannot run pods now")
	}
	if why := cmp.Or(w.whyUnfit(pod, target), w.whyNamespaceStays(target)); why != "" {
		return staysDown(why)
	}
	return f
}

// claimUsers returns the workloads that mount the protected claims of the namespace. They move only together.
func (w workload) claimUsers() claims.Consumers {
	var users claims.Consumers
	for _, other := range w.cluster.Controllers {
		if other.Metadata.Namespace == w.record.Record.Namespace() && other.Spec.Replicas > 0 {
			users = append(users, other.consumer)
		}
	}
	return users.Mounting(w.record.Record.ClaimNames()...)
}

// whyNamespaceStays tells what keeps any user of the protected claims off a host, or returns "".
func (w workload) whyNamespaceStays(target Host) string {
	users := w.claimUsers()
	for _, path := range users.Templates().Needs().Paths {
		if path.Device && w.record.App.AutoFailover == nil {
			return "its namespace needs " + path.Path
		}
	}
	if paths := users.Templates().HostPaths(); len(paths) > 0 {
		return "its namespace needs the hostPath " + strings.Join(paths, ", ")
	}
	return users.WhyUnfit(target.Node)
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
	return slices.Contains(modes, "ReadWriteOncePod") || !shared && slices.Contains(x.Attached, v.Metadata.Name)
}
