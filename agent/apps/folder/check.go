package folder

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"relevo.dev/relevo/agent/api"
)

// Object is a manifest, as JSON decodes it.
type Object map[string]any

// manifest has the fields of Deployments and Services that relevo reads.
type manifest struct {
	Spec struct {
		Type     string
		Ports    []Port
		Replicas *int
		Strategy struct{ Type string }
		Selector map[string]any // of a Service
		Template struct {
			Metadata struct{ Labels map[string]string }
			Spec     podSpec
		}
	}
}

// Port is a port of a Service.
type Port struct {
	Name           string
	Port, NodePort int
}

type podSpec struct {
	Containers, InitContainers    []Container
	SecurityContext               security
	HostNetwork, HostPID, HostIPC bool
	ImagePullSecrets              []struct{ Name string }
	Volumes                       []struct {
		Name                  string
		HostPath              any
		PersistentVolumeClaim *struct{ ClaimName string }
	}
}

// Container is a container of a Deployment.
type Container struct {
	Name, Image, ImagePullPolicy string
	ReadinessProbe               any
	VolumeMounts                 []struct{ Name string }
	SecurityContext              security
	Resources                    struct{ Requests, Limits map[string]json.RawMessage }
	Env                          []struct {
		ValueFrom struct{ ConfigMapKeyRef, SecretKeyRef struct{ Name, Key string } }
	}
}

type security struct {
	RunAsNonRoot, AllowPrivilegeEscalation *bool
	SeccompProfile                         struct{ Type string }
	Capabilities                           struct{ Drop []string }
}

// Kind, Name and Ref name an object; the last as kubectl does.
func (o Object) Kind() string { s, _ := o["kind"].(string); return s }
func (o Object) Ref() string  { return strings.ToLower(o.Kind()) + "/" + o.Name() }
func (o Object) Name() string {
	meta, _ := o["metadata"].(map[string]any)
	s, _ := meta["name"].(string)
	return s
}

// APIVersion returns its group and version.
func (o Object) APIVersion() string { s, _ := o["apiVersion"].(string); return s }

// Runs reports whether it is a Deployment.
func (o Object) Runs() bool { return o.Kind() == "Deployment" && o.APIVersion() == "apps/v1" }

func (o Object) isService() bool { return o.Kind() == "Service" && o.APIVersion() == "v1" }

func (o Object) decode() (m manifest, err error) {
	if !o.Runs() && !o.isService() {
		return m, nil
	}
	text, _ := json.Marshal(o) // it came from JSON
	err = json.Unmarshal(text, &m)
	return m, err
}

// Containers returns those of a Deployment, and the names of the Secrets with which their images are pulled.
func (o Object) Containers() (all []Container, secrets []string) {
	m, _ := o.decode() // the check has passed
	pod := m.Spec.Template.Spec
	for _, s := range pod.ImagePullSecrets {
		secrets = append(secrets, s.Name)
	}
	return append(pod.InitContainers, pod.Containers...), secrets
}

// NodePorts returns the ports of a Service that have a fixed node port.
func (o Object) NodePorts() []Port {
	m, _ := o.decode()
	return slices.DeleteFunc(m.Spec.Ports, func(p Port) bool { return p.NodePort == 0 })
}

// Door returns the port that people open.
func (f *Folder) Door() Port {
	for _, o := range f.Objects {
		if ports := o.NodePorts(); len(ports) > 0 {
			return ports[0]
		}
	}
	return Port{}
}

// check finds the mistakes of the manifests that need no API server.
func (f *Folder) check(m *mistakes, places []string) {
	seen := map[string]bool{"configmap/" + Answers: true, "secret/" + Passwords: true, "persistentvolumeclaim/" + claim: true}
	var requested int64
	for i, o := range f.Objects {
		where := places[i] + ": " + o.Ref()
		in, err := o.decode()
		var typed *json.UnmarshalTypeError
		meta, _ := o["metadata"].(map[string]any)
		switch {
		case o.Kind() == "" || o.Name() == "" || o.APIVersion() == "":
			m.add(places[i], "a manifest needs apiVersion, kind and metadata.name")
		case len(validation.IsDNS1123Subdomain(o.Name())) > 0 || strings.Trim(o.APIVersion(), lower+digits+"./-") != "" || strings.Contains(o.APIVersion(), ".."):
			m.add(where, "its name and apiVersion may have small letters, digits, hyphens and dots")
		case errors.As(err, &typed):
			m.add(where, "%s cannot be a %s", strings.ToLower(typed.Field), typed.Value)
		case meta["namespace"] != nil || o.Kind() == "Namespace":
			m.add(where, "name no namespace: relevo makes %s", Namespace(f.Name))
		case seen[o.Ref()] || strings.HasPrefix(o.Name(), "relevo-"):
			m.add(where, "that name is taken, by another manifest or by relevo")
		case slices.Contains([]string{"Pod", "ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job", "CronJob"}, o.Kind()) || o.Kind() == "Deployment" && !o.Runs():
			m.add(where, "relevo stops, pauses and moves only the pods of a Deployment of apps/v1: make it one")
		case o.Kind() == "PersistentVolumeClaim":
			m.add(where, "only the claim %q is copied and moved: mount that, with a subPath", claim)
		case o.Runs():
			requested += f.checkDeployment(m, where, in)
		case in.Spec.Type == "NodePort" && len(o.NodePorts()) < len(in.Spec.Ports):
			m.add(where, "give each port a nodePort, so that its address stays")
		case o.isService() && !f.selects(in.Spec.Selector):
			m.add(where, "its selector finds no pod: give it the labels in spec.template.metadata of a Deployment")
		}
		seen[o.Ref()] = true
	}
	switch door := f.Door(); {
	case len(*m) > 0:
	case !slices.ContainsFunc(f.Objects, Object.Runs):
		m.add(f.Name, "no manifest has a Deployment")
	case door.Name == "" || strings.Trim(door.Name, lower+digits+"-") != "":
		m.add(f.Name, "people open the first nodePort of a Service: give one, with the scheme as its name, such as http")
	case requested > f.Memory:
		m.add(infoFile, "memory: the containers request %d MB, which is more", requested>>20)
	}
}

// selects reports whether the selector of a Service finds the pods of a Deployment. Without any Deployment that is the mistake.
func (f *Folder) selects(selector map[string]any) bool {
	return !slices.ContainsFunc(f.Objects, Object.Runs) || slices.ContainsFunc(f.Objects, func(o Object) bool {
		in, err := o.decode()
		for key, value := range selector {
			if err == nil && key != Label && in.Spec.Template.Metadata.Labels[key] != value {
				return false
			}
		}
		return o.Runs()
	})
}

// checkDeployment returns the memory that its pod requests.
func (f *Folder) checkDeployment(m *mistakes, where string, in manifest) (requested int64) {
	need := func(good bool, format string, args ...any) {
		if !good {
			m.add(where, format, args...)
		}
	}
	pod := in.Spec.Template.Spec
	need(in.Spec.Replicas == nil || *in.Spec.Replicas == 1, "it runs once, beside its data: leave replicas out")
	need(len(pod.Containers) > 0, "it has no container in spec.template.spec")
	usesHost := pod.HostNetwork || pod.HostPID || pod.HostIPC
	for _, v := range pod.Volumes {
		if usesHost = usesHost || v.HostPath != nil; v.PersistentVolumeClaim != nil {
			need(v.PersistentVolumeClaim.ClaimName == claim, "the claim of its data is called %q", claim)
			need(in.Spec.Strategy.Type == "Recreate", "two pods would write its data at once: set strategy: {type: Recreate}")
			need(slices.ContainsFunc(slices.Concat(pod.Containers, pod.InitContainers), func(c Container) bool { return slices.Contains(c.VolumeMounts, struct{ Name string }{v.Name}) }),
				"no container has the volume %.40q in its volumeMounts, so nothing that it writes would be kept", v.Name)
		}
	}
	need(!usesHost || f.Level == privileged, "it uses the network, processes or files of the host: say why in app.yaml, security: {level: privileged, why: …}")
	for i, c := range slices.Concat(pod.Containers, pod.InitContainers) {
		_, tag, _ := strings.Cut(c.Image[strings.LastIndex(c.Image, "/")+1:], ":")
		need(strings.ContainsAny(tag, digits), "the image %.80q needs the tag of a version, or another host could run another one", c.Image)
		r, s := c.Resources, c.SecurityContext
		need(r.Requests["cpu"] != nil && r.Requests["memory"] != nil && r.Limits["memory"] != nil, "the container %s needs requests for cpu and memory, and a limit for memory", c.Name)
		if i < len(pod.Containers) {
			need(c.ReadinessProbe != nil, "the container %s needs a readinessProbe: by that relevo knows that it answers", c.Name)
			requested += Bytes(strings.Trim(string(r.Requests["memory"]), `"`))
		}
		nonRoot := cmp.Or(s.RunAsNonRoot, pod.SecurityContext.RunAsNonRoot)
		need(f.Level != Restricted || nonRoot != nil && *nonRoot && s.AllowPrivilegeEscalation != nil && !*s.AllowPrivilegeEscalation &&
			slices.Contains(s.Capabilities.Drop, "ALL") && cmp.Or(s.SeccompProfile.Type, pod.SecurityContext.SeccompProfile.Type) != "",
			"the container %s needs the securityContext of Pod Security restricted (runAsNonRoot, allowPrivilegeEscalation: false, capabilities.drop: [ALL], "+
				"seccompProfile); or say why not in app.yaml, security: {level: baseline, why: …}", c.Name)
		for _, e := range c.Env {
			plain, secret := e.ValueFrom.ConfigMapKeyRef, e.ValueFrom.SecretKeyRef
			need(plain.Name != Answers || f.asks(plain.Key, false) || slices.Contains([]string{keyHost, keyAddress, keyPort}, plain.Key), "the ConfigMap %s has no key %.40q", Answers, plain.Key)
			need(secret.Name != Passwords || f.asks(secret.Key, true), "no question of the type password has the key %.40q", secret.Key)
		}
	}
	return requested
}

func (f *Folder) asks(key string, password bool) bool {
	return slices.ContainsFunc(f.Questions, func(q api.AppQuestion) bool { return q.Key == key && password == (q.Type == api.AskPassword) })
}
