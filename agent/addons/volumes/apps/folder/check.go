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

// Kind returns the object's kind, or "".
func (o Object) Kind() string {
	s, _ := o["kind"].(string)
	return s
}

// Ref returns kind/name, as kubectl prints it.
func (o Object) Ref() string { return strings.ToLower(o.Kind()) + "/" + o.Name() }

// Name returns the object's metadata.name, or "".
func (o Object) Name() string {
	meta, _ := o["metadata"].(map[string]any)
	s, _ := meta["name"].(string)
	return s
}

// APIVersion returns its group and version.
func (o Object) APIVersion() string {
	s, _ := o["apiVersion"].(string)
	return s
}

// IsDeployment reports whether the object is a Deployment of apps/v1.
func (o Object) IsDeployment() bool { return o.Kind() == "Deployment" && o.APIVersion() == "apps/v1" }

// isService reports whether the object is a Service.
func (o Object) isService() bool { return o.Kind() == "Service" && o.APIVersion() == "v1" }

// decode returns the typed fields of a Deployment or Service, and the zero value for other kinds.
func (o Object) decode() (m manifest, err error) {
	if !o.IsDeployment() && !o.isService() {
		return m, nil
	}
	text, _ := json.Marshal(o) // What came from JSON cannot fail to encode.
	err = json.Unmarshal(text, &m)
	return m, err
}

// Containers returns the containers of a Deployment, and the names of its image pull Secrets.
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

// MainPort returns the port that users open: the first node port of the first Service that has one.
func (f *Folder) MainPort() Port {
	if service := mainService(f.Objects); service != nil {
		return service.NodePorts()[0]
	}
	return Port{}
}

// check adds the mistakes in the manifests that can be found without an API server. places has the file and line of
// each object.
func (f *Folder) check(m *mistakes, places []string) {
	// relevo creates these three objects itself, so their names are taken from the start.
	seen := map[string]bool{
		"configmap/" + Answers:           true,
		"secret/" + Passwords:            true,
		"persistentvolumeclaim/" + claim: true,
	}
	var requested int64 // bytes of memory, of all Deployments
	for i, object := range f.Objects {
		where := places[i] + ": " + object.Ref()
		parsed, err := object.decode()
		var typed *json.UnmarshalTypeError
		meta, _ := object["metadata"].(map[string]any)
		switch {
		case object.Kind() == "" || object.Name() == "" || object.APIVersion() == "":
			m.add(places[i], "a manifest needs apiVersion, kind and metadata.name")
		// Both become part of an API path, which they must not be able to leave.
		case len(validation.IsDNS1123Subdomain(object.Name())) > 0 ||
			!consistsOf(object.APIVersion(), lower+digits+"./-") ||
			strings.Contains(object.APIVersion(), ".."):
			m.add(where, "its name and apiVersion may have small letters, digits, hyphens and dots")
		case errors.As(err, &typed):
			m.add(where, "%s cannot be a %s", strings.ToLower(typed.Field), typed.Value)
		case meta["namespace"] != nil || object.Kind() == "Namespace":
			m.add(where, "name no namespace: relevo makes %s", Namespace(f.Name))
		case seen[object.Ref()] || strings.HasPrefix(object.Name(), "relevo-"):
			m.add(where, "that name is taken, by another manifest or by relevo")
		case slices.Contains([]string{"Pod", "ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job", "CronJob"}, object.Kind()) ||
			(object.Kind() == "Deployment" && !object.IsDeployment()):
			m.add(where, "relevo stops, pauses and moves only the pods of a Deployment of apps/v1: make it one")
		case object.Kind() == "PersistentVolumeClaim":
			m.add(where, "only the claim %q is copied and moved: mount that, with a subPath", claim)
		case object.IsDeployment():
			requested += f.checkDeployment(m, where, parsed)
		case parsed.Spec.Type == "NodePort" && len(object.NodePorts()) < len(parsed.Spec.Ports):
			m.add(where, "give each port a nodePort, so that its address stays")
		case object.isService() && !f.selects(parsed.Spec.Selector):
			m.add(where, "its selector finds no pod: give it the labels in spec.template.metadata of a Deployment")
		}
		seen[object.Ref()] = true
	}
	mainPort := f.MainPort()
	switch {
	case len(*m) > 0: // The checks below would only repeat those mistakes.
	case !slices.ContainsFunc(f.Objects, Object.IsDeployment):
		m.add(f.Name, "no manifest has a Deployment")
	case mainPort.Name == "" || !consistsOf(mainPort.Name, lower+digits+"-"):
		m.add(f.Name, "people open the first nodePort of a Service: give one, with the scheme as its name, such as http")
	case f.HTTPS && (!slices.Contains([]string{WebPort, MQTTPort}, mainPort.Name) || mainService(f.Objects).ensureMap("spec")["type"] != "NodePort"):
		m.add(infoFile, "https: the first nodePort must have the name %s or %s, in a Service of the type NodePort", WebPort, MQTTPort)
	case requested > f.Memory:
		m.add(infoFile, "memory: the containers request %d MB, which is more", requested>>20)
	}
}

// selects reports whether a Service's selector matches the pods of a Deployment. It is also true if there is no
// Deployment, or one cannot be decoded, since those mistakes are reported elsewhere.
func (f *Folder) selects(selector map[string]any) bool {
	return !slices.ContainsFunc(f.Objects, Object.IsDeployment) || slices.ContainsFunc(f.Objects, func(object Object) bool {
		parsed, err := object.decode()
		for key, value := range selector {
			// Label always matches, since Render adds it to every pod.
			if err == nil && key != Label && parsed.Spec.Template.Metadata.Labels[key] != value {
				return false
			}
		}
		return object.IsDeployment()
	})
}

// checkDeployment adds a mistake for each rule of docs/apps-own.md that a Deployment breaks. It returns the memory
// that its pod requests.
func (f *Folder) checkDeployment(m *mistakes, where string, parsed manifest) (requested int64) {
	require := func(good bool, format string, args ...any) {
		if !good {
			m.add(where, format, args...)
		}
	}
	pod := parsed.Spec.Template.Spec
	require(parsed.Spec.Replicas == nil || *parsed.Spec.Replicas == 1, "it runs once, beside its data: leave replicas out")
	require(len(pod.Containers) > 0, "it has no container in spec.template.spec")
	usesHost := pod.HostNetwork || pod.HostPID || pod.HostIPC
	for _, v := range pod.Volumes {
		usesHost = usesHost || v.HostPath != nil
		if v.PersistentVolumeClaim != nil {
			require(v.PersistentVolumeClaim.ClaimName == claim, "the claim of its data is called %q", claim)
			require(parsed.Spec.Strategy.Type == "Recreate", "two pods would write its data at once: set strategy: {type: Recreate}")
			require(slices.ContainsFunc(slices.Concat(pod.Containers, pod.InitContainers), func(c Container) bool {
				return slices.Contains(c.VolumeMounts, struct{ Name string }{v.Name})
			}),
				"no container has the volume %.40q in its volumeMounts, so nothing that it writes would be kept", v.Name)
		}
	}
	require(!usesHost || f.Level == privileged, "it uses the network, processes or files of the host: say why in app.yaml, security: {level: privileged, why: …}")
	for i, c := range slices.Concat(pod.Containers, pod.InitContainers) {
		// Look for the tag after the last slash, since a registry's port has a colon too.
		_, tag, _ := strings.Cut(c.Image[strings.LastIndex(c.Image, "/")+1:], ":")
		require(strings.ContainsAny(tag, digits), "the image %.80q needs the tag of a version, or another host could run another one", c.Image)
		resources := c.Resources
		require(resources.Requests["cpu"] != nil &&
			resources.Requests["memory"] != nil &&
			resources.Limits["memory"] != nil, "the container %s needs requests for cpu and memory, and a limit for memory", c.Name)
		// An init container has ended before the others start, so it needs no probe, and its memory is not added.
		if isInit := i >= len(pod.Containers); !isInit {
			require(c.ReadinessProbe != nil, "the container %s needs a readinessProbe: by that relevo knows that it answers", c.Name)
			requested += ParseBytes(strings.Trim(string(resources.Requests["memory"]), `"`))
		}
		require(f.Level != Restricted || c.SecurityContext.isRestricted(pod.SecurityContext),
			"the container %s needs the securityContext of Pod Security restricted (runAsNonRoot, allowPrivilegeEscalation: false, capabilities.drop: [ALL], "+
				"seccompProfile); or say why not in app.yaml, security: {level: baseline, why: …}", c.Name)
		f.checkEnv(m, where, c)
	}
	return requested
}

// checkEnv adds a mistake for each environment variable of a container that refers to a key which relevo will not put
// into the ConfigMap with the answers, or the Secret with the passwords. Other ConfigMaps and Secrets are not checked.
func (f *Folder) checkEnv(m *mistakes, where string, c Container) {
	const password = true
	for _, e := range c.Env {
		plain := e.ValueFrom.ConfigMapKeyRef
		builtIn := slices.Contains([]string{keyHost, keyAddress, keyPort}, plain.Key) || (f.HTTPS && plain.Key == keyURL)
		if plain.Name == Answers && !builtIn && !f.hasQuestion(plain.Key, !password) {
			m.add(where, "the ConfigMap %s has no key %.40q", Answers, plain.Key)
		}
		secret := e.ValueFrom.SecretKeyRef
		if secret.Name == Passwords && !f.hasQuestion(secret.Key, password) {
			m.add(where, "no question of the type password has the key %.40q", secret.Key)
		}
	}
}

// isRestricted reports whether a container's security context meets Pod Security "restricted", together with what it
// inherits from its pod's.
func (s security) isRestricted(pod security) bool {
	runAsNonRoot := cmp.Or(s.RunAsNonRoot, pod.RunAsNonRoot)
	nonRoot := runAsNonRoot != nil && *runAsNonRoot
	noEscalation := s.AllowPrivilegeEscalation != nil && !*s.AllowPrivilegeEscalation
	hasSeccomp := cmp.Or(s.SeccompProfile.Type, pod.SeccompProfile.Type) != ""
	return nonRoot && noEscalation && hasSeccomp && slices.Contains(s.Capabilities.Drop, "ALL")
}

// consistsOf reports whether a text has only characters of an alphabet.
func consistsOf(text, alphabet string) bool { return strings.Trim(text, alphabet) == "" }

// hasQuestion reports whether app.yaml has a question with this key that is, or is not, for a password.
func (f *Folder) hasQuestion(key string, password bool) bool {
	return slices.ContainsFunc(f.Questions, func(q api.AppQuestion) bool {
		return q.Key == key && password == (q.Type == api.AskPassword)
	})
}
