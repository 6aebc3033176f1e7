// Package podspec reads from pod templates what a copy or a move has to respect. It has no I/O.
package podspec

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"
)

// HostPathsShared, as "true" on a pod template, says that its hostPath volumes have the same content on every host.
const HostPathsShared = "relevo.dev/host-paths-shared"

// HeldImage begins each image of a pod that must not start. No kubelet pulls a name with spaces.
const HeldImage = "waits for its data: "

// IsHeld reports whether a pod has [HeldImage].
func (t Template) IsHeld() bool {
	return len(t.Spec.Containers) > 0 && strings.HasPrefix(t.Spec.Containers[0].Image, HeldImage)
}

// Template has the fields of a pod template that matter for copies and moves.
type Template struct {
	// Idle marks the template of a CronJob, or of a workload that is scaled to zero.
	Idle bool `json:"-"`

	Metadata struct {
		Name, Namespace, UID string // of a pod
		Annotations          map[string]string
	}
	Spec struct {
		Containers, InitContainers []Container
		NodeName                   string
		HostNetwork                bool
		Affinity                   struct {
			PodAffinity, PodAntiAffinity struct{ RequiredDuringSchedulingIgnoredDuringExecution []struct{} }
		}
		TopologySpreadConstraints []spreadConstraint
		ImagePullSecrets          []struct{ Name string }
		Volumes                   []struct {
			Name                  string
			HostPath              *struct{ Path, Type string }
			PersistentVolumeClaim struct{ ClaimName string }
		}
	}
}

// Container has the fields of a container that matter for copies and moves.
type Container struct {
	Image, ImagePullPolicy                      string
	LivenessProbe, ReadinessProbe, StartupProbe *probe
	VolumeMounts                                []volumeMount
	RestartPolicy                               string // "Always" makes an init container a sidecar
	Resources                                   struct{ Requests map[string]string }
	Ports                                       []struct {
		HostPort int
		Protocol string
	}
}

type spreadConstraint struct{ WhenUnsatisfiable string }

type volumeMount struct {
	Name     string
	ReadOnly bool
}

type probe struct {
	TCPSocket                                       any
	PeriodSeconds, TimeoutSeconds, FailureThreshold int
}

// Kubernetes' defaults for the unset fields of a probe.
const (
	defaultFailureThreshold = 3
	defaultPeriodSeconds    = 10
	defaultTimeoutSeconds   = 1
)

// Templates holds the templates of all pods that use one set of directories.
type Templates []Template

// PauseLimit returns how long the pods can be frozen for a copy before a liveness, readiness or startup probe reaches
// its failure threshold, or 0 if there is no limit. Unset fields of a probe have Kubernetes' defaults.
func (all Templates) PauseLimit() (limit time.Duration) {
	for _, template := range all {
		for _, c := range template.containers() {
			for _, p := range []*probe{c.LivenessProbe, c.ReadinessProbe, c.StartupProbe} {
				if p == nil || p.TCPSocket != nil { // A TCP probe passes: the kernel accepts connections for a frozen process.
					continue
				}
				// The first failing probe may begin with the pause. A fifth is left for the pod to catch up.
				toleratedFailures := cmp.Or(p.FailureThreshold, defaultFailureThreshold) - 1
				seconds := toleratedFailures*cmp.Or(p.PeriodSeconds, defaultPeriodSeconds) + cmp.Or(p.TimeoutSeconds, defaultTimeoutSeconds)
				allowed := time.Duration(seconds) * time.Second * 4 / 5
				limit = min(cmp.Or(limit, allowed), allowed) // The strictest probe wins; limit is 0 before the first.
			}
		}
	}
	return limit
}

// systemPaths have no data of an application.
var systemPaths = []string{"/dev", "/proc", "/sys", "/run", "/var/run", "/lib/modules", "/etc/localtime", "/etc/timezone"}

// HostPaths returns the hostPath volumes that the pods can write data to, which no copy includes. It leaves out
// sockets, system paths, and the templates annotated with [HostPathsShared].
func (all Templates) HostPaths() (paths []string) {
	for _, template := range all {
		pod := template.Spec
		for _, v := range pod.Volumes {
			if v.HostPath == nil || template.Metadata.Annotations[HostPathsShared] == "true" {
				continue
			}
			hostPath := path.Clean(v.HostPath.Path)
			if template.WritesTo(v.Name) && holdsData(hostPath, v.HostPath.Type) && !slices.Contains(paths, hostPath) {
				paths = append(paths, hostPath)
			}
		}
	}
	return paths
}

// holdsData reports whether a hostPath of some type may have files of an application.
func holdsData(hostPath, kind string) bool {
	system := kind == "Socket" ||
		slices.ContainsFunc(systemPaths, func(dir string) bool { return strings.HasPrefix(hostPath+"/", dir+"/") })
	removableDisk := strings.HasPrefix(hostPath, "/run/media/")
	return !system || removableDisk
}

// containers returns the init containers and the others.
func (t Template) containers() []Container {
	return slices.Concat(t.Spec.InitContainers, t.Spec.Containers)
}

// WritesTo reports whether a container mounts a volume for writing.
func (t Template) WritesTo(volume string) bool {
	return slices.ContainsFunc(t.containers(), func(c Container) bool {
		return slices.Contains(c.VolumeMounts, volumeMount{Name: volume, ReadOnly: false})
	})
}

// HostPathWarning returns a warning about [Templates.HostPaths], or "" if there are none.
func (all Templates) HostPathWarning() string {
	paths := all.HostPaths()
	if len(paths) == 0 {
		return ""
	}
	return "the data in the hostPath " + strings.Join(paths, ", ") + " is in no copy and no backup, and does not move"
}

// multusNetworks is the annotation that gives a pod further network interfaces.
const multusNetworks = "k8s.v1.cni.cncf.io/networks"

// WhyUnfenceable tells why the host's firewall cannot silence one of the pods, or "" if it can silence all.
func (all Templates) WhyUnfenceable() string {
	for _, template := range slices.Backward(all) { // Actual pods come last. Prefer them, since the message can name them.
		pod := "a pod"
		if template.Metadata.Name != "" {
			pod = "the pod " + template.Metadata.Name
		}
		switch {
		case template.Spec.HostNetwork:
			return pod + " has hostNetwork, so its packets cannot be told from the host's: give it a Service or a hostPort in its place"
		case template.Metadata.Annotations[multusNetworks] != "":
			return pod + " has a further network by " + multusNetworks + ", whose packets do not pass the host's firewall"
		}
	}
	return ""
}

// PullSecrets returns the names of the Secrets with which the images are pulled.
func (all Templates) PullSecrets() (names []string) {
	for _, template := range all {
		for _, s := range template.Spec.ImagePullSecrets {
			if !slices.Contains(names, s.Name) {
				names = append(names, s.Name)
			}
		}
	}
	return names
}

// commonDevices has the devices that do not depend on what is plugged in.
var commonDevices = []string{"/dev/null", "/dev/zero", "/dev/random", "/dev/urandom", "/dev/shm", "/dev/fuse", "/dev/kmsg", "/dev/log", "/dev/net", "/dev/net/tun"}

// DeviceWarning returns a warning about the devices that the pods mount, or "" if there are none.
func (all Templates) DeviceWarning() string {
	var devices []string
	for _, needed := range all.Needs().Paths {
		if needed.Device {
			devices = append(devices, needed.Path)
		}
	}
	if len(devices) == 0 {
		return ""
	}
	return "its pods use " + strings.Join(devices, ", ") + ", and work only on a host that has the same"
}
