package judge

import (
	"cmp"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
)

// Consent is an owner's word that the hosts of a service may fall silent for it.
type Consent string

// The kinds of consent.
const (
	Agreed   Consent = "agreed"
	Insisted Consent = "insisted" // also a host that has the storage of others
)

// Replica is one of a Longhorn volume.
type Replica struct {
	Spec struct{ VolumeName, NodeID, HealthyAt, FailedAt string }
}

// OnLonghorn reports whether [Cluster.Replicas] tell where the volume is.
func (v Volume) OnLonghorn() bool { return v.longhorn != "" }

// whyHasStorage tells how a host has the network storage of a pod, or returns "".
func (x *index) whyHasStorage(namespace string, pod Pod, h Host) string {
	isHost := func(server string) bool {
		name, _, _ := strings.Cut(server, ".")
		return server != "" && (server == h.Node.Address || name == h.Name)
	}
	if slices.ContainsFunc(sourcesOf(pod.Spec, "nfs"), func(s source) bool { return isHost(s.Server) }) {
		return h.Name + " is its NFS server"
	}
	for _, source := range sourcesOf(pod.Spec, "persistentVolumeClaim") {
		switch volume := x.volumes[namespace+"/"+source.ClaimName]; {
		case isHost(volume.server):
			return h.Name + " is its NFS server"
		case isHost(volume.portal):
			return h.Name + " is its iSCSI target"
		case volume.OnLonghorn() && slices.Equal(x.soundReplicas(volume), []string{h.Node.Name}):
			return h.Name + " has the only replica of its Longhorn volume"
		}
	}
	return ""
}

// soundReplicas returns the Nodes that have all data of a Longhorn volume.
func (x *index) soundReplicas(volume Volume) (nodes []string) {
	for _, replica := range x.Replicas {
		if r := replica.Spec; r.VolumeName == volume.longhorn && r.HealthyAt != "" && r.FailedAt == "" && !slices.Contains(nodes, r.NodeID) {
			nodes = append(nodes, r.NodeID)
		}
	}
	return nodes
}

func (w workload) whyLosesStorage(pod Pod, h Host) string {
	return w.cluster.whyHasStorage(w.Metadata.Namespace, pod, h)
}

// whyNeededByOthers tells which pod of another host would lose its storage if a host fell silent, or returns "".
func (x *index) whyNeededByOthers(h Host) string {
	for _, pod := range x.Pods {
		if node := pod.Spec.NodeName; node != "" && node != h.Node.Name {
			if why := x.whyHasStorage(pod.Namespace, pod, h); why != "" {
				service := pod.controller[strings.LastIndex(pod.controller, "_")+1:] // See keyOf.
				return "a fence would also stop " + pod.Namespace + "/" + cmp.Or(service, pod.Name) + ", since " + why
			}
		}
	}
	return ""
}

// FencedHosts returns the members that need a fence. It reads Consents, Hosts, Pods, Volumes and Replicas.
func FencedHosts(c *Cluster) map[string]bool { return newIndex(c).fenced }

func (x *index) findFencedHosts() map[string]bool {
	wanted := map[string]bool{}
	for _, pod := range x.Pods {
		h := x.hosts[pod.Spec.NodeName]
		consent := x.Consents[pod.controller]
		if consent != "" && h.Member && !wanted[h.Name] && x.whyHasStorage(pod.Namespace, pod, h) == "" {
			wanted[h.Name] = consent == Insisted || x.whyNeededByOthers(h) == ""
		}
	}
	return wanted
}

// HasConsent reports whether the owner has asked for a fence for the service of a pod.
func (c *Cluster) HasConsent(pod Pod) bool { return c.Consents[pod.controller] != "" }

func (w workload) consent() Consent { return w.cluster.Consents[w.key()] }

// whyFenceRefused tells why a host gets no fence for the workload, or returns "".
func (w workload) whyFenceRefused(h Host) string {
	if !h.Member {
		return h.Name + " does not run relevo"
	}
	if why := w.cluster.whyNeededByOthers(h); why != "" && w.consent() != Insisted {
		return why + "; " + api.ProtectCommand(w.title+" --fence --force") + " accepts that"
	}
	return ""
}

// withFence corrects the forecast for a pod without local data, if it or a neighbour has a fence.
func (w workload) withFence(f api.Forecast, pod Pod, h Host) api.Forecast {
	if h.Silent && h.Announced { // Its guard takes it for lost at first.
		h.NoFence = h.Name + " has lifted its fence, since its agent was stopped"
	}
	obstacle := cmp.Or(h.NoFence, w.cluster.Outlook.WhyNotLost(h.Node.Name))
	switch {
	case f.Outcome == api.OutcomeReplaced || pod.Spec.ToleratesOutOfService():
	case w.consent() == "" && w.cluster.fenced[h.Name] && obstacle == "":
		return api.Forecast{Outcome: api.OutcomeMoves, Why: h.Name + " has a fence for another service"}
	case w.consent() == "":
	case obstacle == "":
		return api.Forecast{Outcome: api.OutcomeMoves, Why: h.Name + " has a fence"}
	case h.NoFence != "":
		f.Why = cmp.Or(w.whyFenceRefused(h), obstacle)
	default:
		f.Why = obstacle
	}
	return f
}

// describeLostStorage corrects the state of a workload whose ready pods all have their storage on a lost host.
func (w workload) describeLostStorage(s *api.WorkloadStatus, ready []Pod) {
	for _, h := range w.cluster.Hosts {
		fault := w.cluster.fault(h)
		if !h.Silent || fault == "" || slices.ContainsFunc(ready, func(pod Pod) bool { return w.whyLosesStorage(pod, h) == "" }) {
			continue
		}
		tie := w.whyLosesStorage(ready[0], h)
		s.State = api.WorkloadImpaired
		s.Explain(api.CauseStorageLost, h.Name, tie+", and "+fault)
		if !h.Excused {
			s.Incident = h.Name
			adviseOn(s, plan.Situation{Host: plan.Place{Host: h.Name, Node: h.Node.Name}, Fault: plan.FaultSilent, Tied: tie})
		}
	}
}

// usesNetworkStorage reports whether a pod writes to a volume that the kernel reaches over the network.
func (w workload) usesNetworkStorage(pod Pod) bool {
	return len(sourcesOf(pod.Spec, "nfs"))+len(sourcesOf(pod.Spec, "iscsi")) > 0 ||
		slices.ContainsFunc(w.volumesOf(pod.Spec), func(v Volume) bool { return v.Path() == "" })
}

// offerFence returns the end of an edit's text, which names the alternative.
func (w workload) offerFence() string {
	return "; or have its host fenced, with " + api.ProtectCommand(w.title+" --fence")
}

// chooseFence completes the protection of a workload without local data.
func (w workload) chooseFence(p *Protection, pod Pod, h Host) {
	helps := slices.Contains([]api.Outcome{api.OutcomeWaits, api.OutcomeEvicted, api.OutcomeMoves}, p.Outcome)
	switch {
	case !helps || pod.Spec.ToleratesOutOfService():
	case w.consent() == "" && p.Edit != nil && p.Edit.Commands == nil:
		p.Edit.Text += w.offerFence()
	case w.consent() != "":
		p.Fence = true
		p.Edit = nil
		w.checkFence(p, h)
	}
}

// checkFence adds what speaks against the fence of a host.
func (w workload) checkFence(p *Protection, h Host) {
	p.NoFence = cmp.Or(w.whyFenceRefused(h), w.cluster.whyNoFailover())
	p.AlsoStops = w.cluster.whyNeededByOthers(h)
}

// recordHasConsent reports whether any workload that moves with this one has its owner's consent.
func (w workload) recordHasConsent() bool {
	return w.consent() != "" || slices.ContainsFunc(w.cluster.controllers, func(c Controller) bool {
		return w.cluster.Consents[c.key()] != "" && workload{Controller: c, cluster: w.cluster}.findRecord() == w.record
	})
}
