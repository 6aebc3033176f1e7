package judge

import (
	"cmp"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
)

// Nothing ties a pod to the data of its hostPath, so Kubernetes starts it anywhere, and keeps no trace of where it ran.
// The master therefore stores that host.

// Home is the host on which a workload has written to a hostPath.
type Home struct {
	Host    string `json:"host"`
	Machine string `json:"machine,omitempty"` // tells it from a replacement of the same name
	// Vacant comes alone. The owner has given the data up, and the next host on which the workload serves is its home.
	Vacant bool `json:"vacant,omitempty"`
}

// WaitingPod does not start until its host is back, or the owner gives the data of its hostPath up.
type WaitingPod struct {
	Name, Host    string
	OnReplacement bool // another host runs under that name
}

func (h Host) asHome() Home { return Home{Host: h.Name, Machine: h.Capacity.Status.NodeInfo.MachineID} }

func (w workload) hostPaths() []string { return claims.Consumers{w.consumer}.Templates().HostPaths() }

// loosePaths returns the directories with data that do not tie a pod to their host.
func (w workload) loosePaths() []string {
	paths := w.hostPaths()
	for _, volume := range w.volumesOf(w.Spec.Template.Spec) {
		if volume.Foreign() && volume.Spec.NodeAffinity == nil {
			paths = append(paths, volume.Path())
		}
	}
	return paths
}

// mayStray reports whether the workload's only pod can leave its data behind unasked. With a record, that takes
// --without-host-paths.
func (w workload) mayStray() bool {
	return w.record == nil && w.Spec.Replicas <= 1 && len(w.loosePaths()) > 0
}

// dataHome returns the stored home, or else the earliest one of which there is a trace. It may be the zero value.
func (w workload) dataHome() Home {
	x := w.cluster
	if !w.mayStray() {
		return Home{}
	}
	if home, stored := x.Homes[w.key()]; stored {
		if i := slices.IndexFunc(w.pods, w.serves); home.Vacant && i >= 0 {
			return w.hostOf(w.pods[i]).asHome()
		}
		return home
	}
	for _, loss := range slices.Backward(x.Losses) {
		if x.Now.Sub(loss.At) < lately && w.servedAt(loss) {
			return Home{Host: loss.Node}
		}
	}
	ran := slices.DeleteFunc(slices.Clone(w.pods), func(p Pod) bool { return !p.Ready && x.fault(w.hostOf(p)) == "" })
	if len(ran) == 0 {
		return Home{}
	}
	return w.hostOf(slices.MinFunc(ran, byAge)).asHome()
}

// describeWaiting adds the pods that wait for the data of a host which is declared off, removed or replaced.
func (w workload) describeWaiting(s *Service) {
	if w.record != nil || len(w.loosePaths()) == 0 {
		return
	}
	mayReturn := false
	for _, pod := range w.pods {
		h := w.hostOf(pod)
		fault := w.cluster.fault(h)
		stays := pod.Spec.ToleratesOutOfService() && fault != "" && (h.Node.Off || h.Removed)
		if pod.Terminating || (!pod.held && !stays) {
			continue
		}
		s.Waiting = append(s.Waiting, WaitingPod{Name: pod.Name, Host: cmp.Or(h.Name, pod.Spec.NodeName), OnReplacement: pod.held && h.Name != "" && fault == ""})
		mayReturn = mayReturn || (!pod.held && !h.Removed)
	}
	if len(s.Waiting) == 0 {
		return
	}
	host := s.Waiting[0].Host
	where := "the former " + host
	ways := []api.Way{w.acceptLoss(host)}
	if mayReturn {
		where = host
		ways = slices.Insert(ways, 0, api.Way{Remedy: api.RemedySwitchOn, Text: "switch " + host + " on"})
	}
	subject := "a replica"
	if s.Ready == 0 {
		subject = "it"
		s.State = api.WorkloadDown
	}
	s.Incident = host
	s.Explain(api.CauseAwaitsData, host, subject+" waits for the data of its hostPath, which is on "+where)
	s.Advise(ways...)
}

func (w workload) acceptLoss(host string) api.Way {
	return api.Way{
		Remedy: api.RemedyAcceptStray,
		Text:   "`sudo relevo workloads accept-loss " + w.title + "` goes on without what " + host + " had in " + strings.Join(w.loosePaths(), ", "),
	}
}

// describeStray adds that a running workload has left its data behind, if so.
func (w workload) describeStray(s *Service) {
	h := w.cluster.hostNamed(s.Home.Host)
	replaced := s.Home.Machine != "" && h.asHome() != s.Home
	atHome := func(name string) bool { // A host keeps its machine ID when it is renamed, but clones share one.
		return (name == s.Home.Host && !replaced) || (h.Name == "" && replaced && w.cluster.HomeOn(name).Machine == s.Home.Machine)
	}
	if s.Home.Host == "" || len(s.Hosts) == 0 || slices.ContainsFunc(s.Hosts, atHome) {
		return
	}
	s.State = api.WorkloadImpaired
	s.Incident = s.Home.Host
	s.DataOn = s.Home.Host
	s.Explain(api.CauseStray, s.DataOn, "it runs without its data, which is on "+s.DataOn)
	accept := w.acceptLoss(s.DataOn)
	switch {
	case h.Name == "" || h.Removed || replaced:
		s.Why = "it runs without its data, which is on the former " + s.DataOn
		s.Advise(accept)
	case w.cluster.fault(h) == "" && h.Node.Cordoned:
		s.Values.Other = h.Node.Name
		s.Advise(api.Way{Remedy: api.RemedyUncordonHome, Text: "first `kubectl uncordon " + h.Node.Name + "`, so that " + s.Title + " can return to its data"}, accept)
	case w.cluster.fault(h) != "" || h.Node.Closed != "" || w.byOperator():
		s.Advise(api.Way{Remedy: api.RemedyReopenHost, Text: "bring " + h.Name + " back into use, so that " + s.Title + " can return to its data"}, accept)
	default:
		pin := object{"nodeSelector": object{hostnameLabel: h.hostname()}}
		s.Advise(api.Way{Remedy: api.RemedyPinToData, Text: "`" + w.patchCommand(podPatch(pin)) + "` takes it back to its data"}, accept)
	}
}

// HomeOn returns the home for a workload whose owner has accepted its data on a host.
func (c *Cluster) HomeOn(host string) Home { return c.hostNamed(host).asHome() }
