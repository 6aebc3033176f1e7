package podspec

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/kube"
)

// Needs is what pods need of a host in order to start there.
type Needs struct {
	Requests Resources
	Paths    []Path
	Images   []Image
	// Neighbours means that the scheduler also goes by the other pods on the host.
	Neighbours bool
}

// Path is a hostPath that has to exist.
type Path struct {
	Path   string
	Device bool // it depends on what is plugged in
	Data   bool // the pods read files there, which may differ from host to host
}

// Image is a container image, and when the kubelet pulls it.
type Image struct{ Name, Policy string }

// The pull policies.
const (
	PullAlways       = "Always"
	PullIfNotPresent = "IfNotPresent"
	PullNever        = "Never"
)

// Resources has amounts by Kubernetes' names, with cpu in thousandths. A hostPort counts as a resource, whose name
// begins with [PortPrefix].
type Resources map[string]int64

// PortPrefix begins the name of a hostPort in [Resources].
const PortPrefix = "port "

// ParseResources reads the requests of a container, or what a Node can allocate.
func ParseResources(quantities map[string]string) Resources {
	all := Resources{}
	for name, text := range quantities {
		if name == "cpu" {
			all[name] = kube.MilliQuantity(text)
		} else {
			all[name] = kube.Quantity(text)
		}
	}
	return all
}

// Add adds the amounts of other.
func (r Resources) Add(other Resources) {
	for name, amount := range other {
		r[name] += amount
	}
}

// Requests returns what the scheduler reserves for one pod: the sum of its containers and sidecars, or what an init
// container needs if that is more.
func (t Template) Requests() Resources {
	sum := Resources{}
	peak := Resources{}
	for i, container := range t.containers() {
		requests := ParseResources(container.Resources.Requests)
		if i < len(t.Spec.InitContainers) && container.RestartPolicy != "Always" {
			for name, amount := range requests {
				peak[name] = max(peak[name], sum[name]+amount)
			}
			continue
		}
		sum.Add(requests)
		for _, port := range container.Ports {
			if port.HostPort != 0 {
				sum[fmt.Sprintf("%s%d/%s", PortPrefix, port.HostPort, cmp.Or(port.Protocol, "TCP"))] = 1
			}
		}
	}
	for name, amount := range peak {
		sum[name] = max(sum[name], amount)
	}
	return sum
}

func (t Template) isPod() bool { return t.Metadata.UID != "" }

// Needs returns what the pods need together. If there are actual pods, only their requests count, since the other
// templates describe the same pods.
func (all Templates) Needs() Needs {
	needs := Needs{Requests: Resources{}}
	hasPods := slices.ContainsFunc(all, Template.isPod)
	for _, template := range all {
		if template.isPod() == hasPods && !template.Idle {
			needs.Requests.Add(template.Requests())
		}
		for _, container := range template.containers() {
			needs.Images = appendNew(needs.Images, Image{container.Image, cmp.Or(container.ImagePullPolicy, PullIfNotPresent)})
		}
		for _, needed := range template.neededPaths() {
			needs.Paths = appendNew(needs.Paths, needed)
		}
		spec := template.Spec
		needs.Neighbours = needs.Neighbours ||
			len(spec.Affinity.PodAffinity.RequiredDuringSchedulingIgnoredDuringExecution) > 0 ||
			len(spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution) > 0 ||
			slices.Contains(spec.TopologySpreadConstraints, spreadConstraint{"DoNotSchedule"})
	}
	return needs
}

// neededPaths returns the hostPath volumes without which a pod would not start, or would start without its device or
// its files.
func (t Template) neededPaths() (paths []Path) {
	for _, volume := range t.Spec.Volumes {
		if volume.HostPath == nil {
			continue
		}
		kind := volume.HostPath.Type
		needed := Path{Path: path.Clean(volume.HostPath.Path)}
		needed.Device = strings.HasPrefix(needed.Path, "/dev/") && !slices.Contains(commonDevices, needed.Path)
		needed.Data = holdsData(needed.Path, kind) && !t.WritesTo(volume.Name) && t.Metadata.Annotations[HostPathsShared] != "true"
		kubeletChecks := kind != "" && !strings.HasSuffix(kind, "OrCreate")
		if needed.Device || needed.Data || kubeletChecks {
			paths = append(paths, needed)
		}
	}
	return paths
}

func appendNew[T comparable](list []T, item T) []T {
	if slices.Contains(list, item) {
		return list
	}
	return append(list, item)
}

// In reports whether the image is among those that a Node lists. A runtime completes a name, and a pod may leave out
// the registry and the tag.
func (i Image) In(listed []string) bool {
	return slices.ContainsFunc(listed, func(name string) bool { return shortImageName(name) == shortImageName(i.Name) })
}

func shortImageName(name string) string {
	name = strings.TrimPrefix(strings.TrimPrefix(name, "docker.io/"), "library/")
	if _, digest, pinned := strings.Cut(name, "@"); pinned {
		return digest
	}
	return strings.TrimSuffix(name, ":latest")
}
