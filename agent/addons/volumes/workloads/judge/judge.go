// Package judge tells of each service whether it runs, and what the failure of its host would do to
// it. It is pure: no I/O, no clock, no goroutine.
//
//	objects.go   what it reads of Kubernetes' objects
//	state.go     whether a workload runs
//	blame.go     whether a host or a move is to blame if not
//	forecast.go  the facts from which [plan.DecideRecovery] tells what would happen
//	fit.go       whether a pod could start on another Node
//	hostpath.go  whether it has left its data behind
//	earlier.go   whether its claims have replaced deleted ones
//	ingress.go   how clients reach it, and whether they can
//	protect.go   what relevo can do to make it survive
//	fence.go     whether the fence of its host would help, and which hosts have network storage
//	edit.go      what only its owner can do
package judge

import (
	"cmp"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
)

// Cluster is what the master has read at one moment. All times are the cluster's.
type Cluster struct {
	Now         time.Time
	Controllers []Controller
	Pods        []Pod
	Volumes     []Volume
	Attached    []string // the PersistentVolumes that have a VolumeAttachment
	Hosts       []Host
	Records     []storage.Overview
	Losses      []api.HostLoss // newest first
	Outlook     pods.Outlook
	Network     Network
	Homes       map[string]Home    // by [Service.Key]
	Refusals    map[string]string  // likewise: why its protection was refused lately
	Consents    map[string]Consent // likewise
	Replicas    []Replica
	// AutoFailover is the owner's answer in an order to protect. With nil each service stays as it is.
	AutoFailover *bool
}

// hostNamed prefers a member to the Node of its predecessor. It returns the zero value for a host without a Node.
func (c *Cluster) hostNamed(name string) (found Host) {
	for _, h := range c.Hosts {
		if h.Name == name && !found.Member {
			found = h
		}
	}
	return found
}

// Host is a Node, with what relevo knows of its member.
type Host struct {
	Node      kube.Node
	Capacity  Capacity
	Name      string    // of the member, or else of the Node
	Member    bool      // it runs relevo
	Removed   bool      // it was a member
	Silent    bool      // its agent does not answer
	Announced bool      // that agent has said that it stops
	Excused   bool      // it was shut down or reboots, and is not overdue
	Changed   time.Time // when its agent last came or went
	LastHeard time.Time // when its kubelet last renewed its lease; read only if it is in doubt
	NoFence   string    // why it would not be fenced after its loss
}

func (h Host) hostname() string { return cmp.Or(h.Node.Labels[hostnameLabel], h.Node.Name) }

// Service is the judgement of one workload.
type Service struct {
	api.WorkloadStatus
	Key        string
	Home       Home // zero = it needs none
	Waiting    []WaitingPod
	Earlier    Earlier
	Protection Protection

	labels    map[string]string // of its pods
	entrances entrances
}

// LacksHostPath reports whether it runs without the data of its hostPath, or waits for that.
func (s Service) LacksHostPath() bool { return s.DataOn != "" || len(s.Waiting) > 0 }

// workload is a controller with all that belongs to it.
type workload struct {
	Controller
	cluster *index
	title   string
	pods    []Pod
	needs   podspec.Needs
	record  *storage.Overview // nil = relevo copies none of its data
}

// index keeps the work for one workload independent of the number of the others.
type index struct {
	*Cluster
	controllers []Controller                // with those of operators
	hosts       map[string]Host             // by Node
	volumes     map[string]Volume           // by NAMESPACE/CLAIM
	offers      map[string]plan.Offer       // by Node
	running     map[string]claims.Consumers // the controllers with replicas, by namespace
	fenced      map[string]bool             // see [FencedHosts]
}

func newIndex(c *Cluster) *index {
	x := &index{Cluster: c, hosts: map[string]Host{}, volumes: map[string]Volume{}, offers: map[string]plan.Offer{}}
	for _, host := range c.Hosts {
		x.hosts[host.Node.Name] = host
		x.offers[host.Node.Name] = host.Capacity.Status.Offer(host.Name)
	}
	for _, volume := range c.Volumes {
		if ref := volume.Spec.ClaimRef; ref != nil && !volume.released {
			x.volumes[ref.Namespace+"/"+ref.Name] = volume
		}
	}
	for _, view := range c.Records { // Only the record knows the host of a deleted Node, or of one with another name.
		primary := view.Record.Primary
		h, isNode := x.hosts[primary.Node]
		removed := view.Situation.Membership == plan.Removed
		if removed || (!isNode && view.Situation.Fault != plan.NoFault) {
			h.Name = primary.Host
			h.Removed = removed
			h.Node.Name = primary.Node
			if !isNode && view.Situation.Fault.Silences() {
				h.Silent = true
				h.Node.NotReady = "its Node is deleted"
			}
			x.hosts[primary.Node] = h
		}
	}
	x.controllers = slices.Concat(c.Controllers, operatorsOf(c.Pods))
	x.running = map[string]claims.Consumers{}
	for _, c := range x.controllers {
		if c.Spec.Replicas > 0 {
			x.running[c.Metadata.Namespace] = append(x.running[c.Metadata.Namespace], c.consumer)
		}
	}
	x.fenced = x.findFencedHosts()
	return x
}

// Services describes all workloads, those that need attention first.
func Services(c *Cluster) (all []Service) {
	x := newIndex(c)
	owned := map[string][]Pod{}
	for _, pod := range c.Pods {
		owned[pod.controller] = append(owned[pod.controller], pod)
		if offer, placed := x.offers[pod.Spec.NodeName]; placed {
			offer.Requested.Add(pod.requests)
		}
	}
	namesakes := map[string]int{}
	for _, controller := range x.controllers {
		namesakes[controller.Metadata.Name]++
	}
	for _, controller := range x.controllers {
		w := workload{Controller: controller, cluster: x, title: controller.Metadata.Name, pods: owned[controller.key()]}
		if namesakes[w.title] > 1 {
			w.title = w.Metadata.Namespace + "/" + w.title
		}
		w.needs = claims.Consumers{w.consumer}.Templates().Needs()
		w.record = w.findRecord()
		all = append(all, w.describe())
	}
	x.markUnreachable(all)
	slices.SortStableFunc(all, func(a, b Service) int {
		return cmp.Or(urgency(b.WorkloadStatus)-urgency(a.WorkloadStatus), cmp.Compare(a.Title, b.Title), cmp.Compare(a.Kind, b.Kind))
	})
	return all
}

// Statuses returns what the list shows of services.
func Statuses(services []Service) []api.WorkloadStatus {
	all := []api.WorkloadStatus{}
	for _, service := range services {
		all = append(all, service.WorkloadStatus)
	}
	return all
}

func urgency(w api.WorkloadStatus) int {
	switch {
	case w.State == api.WorkloadStopped:
		return 0
	case w.Alarming() && w.Do != "":
		return 6
	case w.Alarming():
		return 5
	case w.State != api.WorkloadRunning:
		return 4
	case w.Incident != "":
		return 3
	case !w.Forecast.Survives():
		return 2
	}
	return 1
}

// maxAffected bounds the size of a status.
const maxAffected = 250

// Summary condenses the result of [Statuses].
func Summary(c *Cluster, all []api.WorkloadStatus) (s api.WorkloadSummary) {
	for _, w := range all {
		if w.State != api.WorkloadStopped {
			s.Total++
		}
		if w.State == api.WorkloadRunning {
			s.Running++
		}
		if w.State == api.WorkloadRunning && w.Forecast.Survives() {
			s.Survives++
		}
		if w.State == api.WorkloadDown && w.Incident == "" && c.Now.Sub(w.Since).Abs() <= startTime {
			s.Returning++
		}
		if w.Incident != "" && len(s.Affected) < maxAffected {
			s.Affected = append(s.Affected, w)
		}
		if w.Interrupted() && len(s.Interrupted) < maxAffected {
			s.Interrupted = append(s.Interrupted, w)
		}
	}
	for _, view := range c.Records {
		if auto := view.App.AutoFailover; auto != nil && !auto.Ready {
			s.NoFailover = append(s.NoFailover, view.Record.Name)
		}
		if name := view.Record.Name; api.AppTitle(name) != api.AppPath(name) {
			s.Titles = append(s.Titles, api.RecordTitle{Name: name, Title: api.AppTitle(name)})
		}
		s.Losses = append(s.Losses, view.Losses...)
	}
	return s
}

// findRecord returns the record that has the workload's data, or nil.
func (w workload) findRecord() *storage.Overview {
	mountsOwn := slices.ContainsFunc(w.volumesOf(w.Spec.Template.Spec), func(v Volume) bool { return v.Path() != "" && !v.Foreign() })
	self := claims.Consumers{w.consumer}
	for i := range w.cluster.Records {
		view := &w.cluster.Records[i]
		if view.Namespace != w.Metadata.Namespace {
			continue
		}
		mountsProtected := len(self.Mounting(view.Record.ClaimNames()...)) > 0
		if mountsProtected || (mountsOwn && view.Record.Namespace() == "") {
			return view
		}
	}
	return nil
}

// of returns the workload with the record of one pod. Replicas with claims of their own have one each.
func (w workload) of(pod Pod) workload {
	if w.Kind == Deployment || w.isApplication() || pod.Created.IsZero() {
		return w
	}
	w.record = nil
	for _, source := range sourcesOf(pod.Spec, "persistentVolumeClaim") {
		for i, view := range w.cluster.Records {
			if view.Namespace == w.Metadata.Namespace && slices.Contains(view.Record.ClaimNames(), source.ClaimName) {
				w.record = &w.cluster.Records[i]
			}
		}
	}
	return w
}

func (w workload) isApplication() bool { return w.record != nil && w.record.Record.Namespace() == "" }

// volumesOf returns the PersistentVolumes that a pod or a template of the workload mounts.
func (w workload) volumesOf(spec kube.Placement) (volumes []Volume) {
	for _, source := range sourcesOf(spec, "persistentVolumeClaim") {
		if volume, bound := w.cluster.volumes[w.Metadata.Namespace+"/"+source.ClaimName]; bound {
			volumes = append(volumes, volume)
		}
	}
	return volumes
}
