// Package judge tells of each Deployment and StatefulSet whether it runs, and what the failure of its host would do to
// it. It is pure: no I/O, no clock, no goroutine.
//
//	objects.go   what it reads of Kubernetes' objects
//	state.go     whether a workload runs, and whether a host or a move is to blame if not
//	forecast.go  the facts from which [plan.DecideRecovery] tells what would happen
//	fit.go       whether a pod could start on another Node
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
}

// Host is a Node, with what relevo knows of its member.
type Host struct {
	Node      kube.Node
	Capacity  Capacity
	Name      string    // of the member, or else of the Node
	Member    bool      // it runs relevo
	Silent    bool      // its agent does not answer
	Announced bool      // that agent has said that it stops
	Excused   bool      // it was shut down or reboots, and is not overdue
	Changed   time.Time // when its agent last came or went
	LastHeard time.Time // when its kubelet last renewed its lease; read only if it is in doubt
}

// workload is a controller with all that belongs to it.
type workload struct {
	Controller
	cluster *index
	pods    []Pod
	needs   podspec.Needs
	record  *storage.Overview // nil = relevo copies none of its data
}

// index keeps the work for one workload independent of the number of the others.
type index struct {
	*Cluster
	hosts   map[string]Host       // by Node
	volumes map[string]Volume     // by NAMESPACE/CLAIM
	offers  map[string]plan.Offer // by Node
}

// Workloads describes all workloads, those that need attention first.
func Workloads(c *Cluster) []api.WorkloadStatus {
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
	owned := map[string][]Pod{}
	for _, pod := range c.Pods {
		owned[pod.controller] = append(owned[pod.controller], pod)
		if offer, placed := x.offers[pod.Spec.NodeName]; placed {
			offer.Requested.Add(pod.requests)
		}
	}
	namesakes := map[string]int{}
	for _, controller := range c.Controllers {
		namesakes[controller.Metadata.Name]++
	}
	all := []api.WorkloadStatus{}
	for _, controller := range c.Controllers {
		w := workload{Controller: controller, cluster: x, pods: owned[controller.key()]}
		w.needs = claims.Consumers{w.consumer}.Templates().Needs()
		w.record = w.findRecord()
		status := w.describe()
		if namesakes[status.Name] > 1 {
			status.Title = status.Namespace + "/" + status.Name
		}
		all = append(all, status)
	}
	slices.SortFunc(all, func(a, b api.WorkloadStatus) int {
		return cmp.Or(urgency(b)-urgency(a), cmp.Compare(a.Title, b.Title), cmp.Compare(a.Kind, b.Kind))
	})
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
const maxAffected = 100

// Summary condenses the result of [Workloads].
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
	}
	for _, view := range c.Records {
		if auto := view.App.AutoFailover; auto != nil && !auto.Ready {
			s.NoFailover = append(s.NoFailover, view.Record.Name)
		}
	}
	return s
}

// findRecord returns the record that has the workload's data, or nil.
func (w workload) findRecord() *storage.Overview {
	for i, view := range w.cluster.Records {
		if view.Namespace != w.Metadata.Namespace {
			continue
		}
		mountsProtected := len(claims.Consumers{w.consumer}.Mounting(view.Record.ClaimNames()...)) > 0
		mountsOwn := slices.ContainsFunc(w.volumesOf(w.Spec.Template.Spec), func(v Volume) bool { return v.Path() != "" && !v.Foreign() })
		if mountsProtected || mountsOwn {
			return &w.cluster.Records[i]
		}
	}
	return nil
}

// volumesOf returns the PersistentVolumes that a pod or a template of the workload mounts.
func (w workload) volumesOf(spec kube.Placement) (volumes []Volume) {
	for _, source := range sourcesOf(spec, "persistentVolumeClaim") {
		if volume, bound := w.cluster.volumes[w.Metadata.Namespace+"/"+source.ClaimName]; bound {
			volumes = append(volumes, volume)
		}
	}
	return volumes
}
