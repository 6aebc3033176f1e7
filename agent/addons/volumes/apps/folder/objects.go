package folder

import (
	"encoding/base64"
	"encoding/json"
	"slices"
	"strconv"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

// The objects that relevo makes beside the manifests, and the keys that it adds to the answers.
const (
	Answers    = "answers"
	Passwords  = "passwords"
	claim      = "data"
	keyHost    = "APP_HOST"
	keyAddress = "APP_ADDRESS"
	keyPort    = "APP_PORT"
	keyURL     = "APP_URL"
)

// Label has the name of the application on all its objects and pods.
const Label = plan.AppLabel

// Namespace returns the name of an application's namespace.
func Namespace(name string) string { return "app-" + name }

// NodeLabel returns the key of the label that marks the Node with an application's data. The volume's node affinity is
// immutable, so it selects this label, which can move.
func NodeLabel(name string) string { return "data.relevo.dev/" + name }

// NewObject adds the type, the name and the application's label to the fields in rest, and returns that object.
func NewObject(app, apiVersion, kind, name string, rest Object) Object {
	rest["apiVersion"] = apiVersion
	rest["kind"] = kind
	rest.ensureMap("metadata")["name"] = name
	rest.ensureMap("metadata", "labels")[Label] = app
	return rest
}

// ensureMap returns the nested map at a path of keys, and creates what is missing of it.
func (o Object) ensureMap(path ...string) map[string]any {
	m := map[string]any(o)
	for _, key := range path {
		next, ok := m[key].(map[string]any)
		if !ok {
			next = map[string]any{}
			m[key] = next
		}
		m = next
	}
	return m
}

// mapsAt returns the maps in the JSON array under a key.
func mapsAt(m map[string]any, key string) (out []map[string]any) {
	items, _ := m[key].([]any)
	for _, item := range items {
		if m, ok := item.(map[string]any); ok {
			out = append(out, m)
		}
	}
	return out
}

// NamespaceOf returns the Namespace object of an application, which enforces a level of Pod Security.
func NamespaceOf(name, level string) Object {
	object := NewObject(name, "v1", "Namespace", Namespace(name), Object{})
	object.ensureMap("metadata", "labels")["pod-security.kubernetes.io/enforce"] = level
	return object
}

// VolumeOf returns the local PersistentVolume for an application's data directory at path, and the claim bound to it.
// The volume is usable on whichever Node has the label NodeLabel(name). Kubernetes requires a size, but does not
// enforce it for local volumes.
func VolumeOf(name, path string) (volume, volumeClaim Object) {
	volumeName := steps.VolumeName(name)
	size := Object{"storage": "1Gi"}
	modes := []string{"ReadWriteOnce"}
	hasData := Object{"key": NodeLabel(name), "operator": "In", "values": []string{plan.Here}}
	terms := []Object{{"matchExpressions": []Object{hasData}}}
	volume = NewObject(name, "v1", "PersistentVolume", volumeName, Object{"spec": Object{
		"capacity":                      size,
		"accessModes":                   modes,
		"storageClassName":              volumeName,
		"persistentVolumeReclaimPolicy": "Retain",
		"local":                         Object{"path": path},
		"nodeAffinity":                  Object{"required": Object{"nodeSelectorTerms": terms}},
	}})
	volumeClaim = NewObject(name, "v1", "PersistentVolumeClaim", claim, Object{"spec": Object{
		"accessModes":      modes,
		"storageClassName": volumeName,
		"volumeName":       volumeName,
		"resources":        Object{"requests": size},
	}})
	return volume, volumeClaim
}

// SurvivesRemoval reports whether an object stays when its application is removed and its data is kept.
func (o Object) SurvivesRemoval() bool {
	return o.Ref() == "configmap/"+Answers || o.Ref() == "secret/"+Passwords
}

// Render returns the objects to apply: a ConfigMap and a Secret with the answers, and the manifests with relevo's
// labels and the chosen port, or an Ingress of the given class. Deployments come last, when all that they need is there.
func (f *Folder) Render(answers map[string]string, address plan.Address, vip, ingressClass string) []Object {
	plain := map[string]any{keyHost: address.Host + ".local", keyAddress: vip, keyPort: strconv.Itoa(address.Port)}
	if f.HTTPS { // Other applications can tell their URL from the host and the port.
		plain[keyURL], _ = address.URLs(vip)
	}
	secret := map[string]any{}
	for _, question := range f.Questions {
		if question.Type == api.AskPassword {
			secret[question.Key] = base64.StdEncoding.EncodeToString([]byte(answers[question.Key]))
		} else {
			plain[question.Key] = answers[question.Key]
		}
	}
	out := []Object{NewObject(f.Name, "v1", "ConfigMap", Answers, Object{"data": plain}), NewObject(f.Name, "v1", "Secret", Passwords, Object{"data": secret})}
	var manifests, deployments []Object
	text, _ := json.Marshal(f.Objects) // a copy; they came from JSON
	_ = json.Unmarshal(text, &manifests)
	mainPort := float64(f.MainPort().NodePort) // Decoded JSON has all numbers as float64.
	for _, object := range manifests {
		object.ensureMap("metadata", "labels")[Label] = f.Name
		if object.IsDeployment() {
			deployments = append(deployments, f.pinToData(object))
			continue
		}
		out = append(out, object)
		if object.isService() {
			f.announce(object, address)
			for _, port := range mapsAt(object.ensureMap("spec"), "ports") {
				if port["nodePort"] == mainPort && !address.HasIngress() {
					port["nodePort"] = float64(address.Port)
					if f.IsSecurableBroker() && address.Scheme == plan.SecureMQTT {
						port["name"] = "secure-mqtt" // It is announced with that type.
					}
				}
			}
		}
	}
	if address.HasIngress() {
		out = append(out, f.moveBehindIngress(mainService(out), address.Host+".local", ingressClass)...)
	}
	return append(out, deployments...)
}

// pinToData changes a Deployment so that its pod has the application's label, and runs only on the Node with the data.
func (f *Folder) pinToData(object Object) Object {
	// relevo stops and starts the application through the scale subresource, so an apply must not set replicas.
	delete(object.ensureMap("spec"), "replicas")
	object.ensureMap("spec", "template", "metadata", "labels")[Label] = f.Name
	object.ensureMap("spec", "template", "spec", "nodeSelector")[NodeLabel(f.Name)] = plan.Here
	pod := object.ensureMap("spec", "template", "spec")
	for _, c := range slices.Concat(mapsAt(pod, "containers"), mapsAt(pod, "initContainers")) {
		c["terminationMessagePolicy"] = "FallbackToLogsOnError" // so that the pod's status shows the log of a crash
	}
	return object
}

// announce adds the annotations by which relevo publishes a NodePort or LoadBalancer Service on the LAN.
func (f *Folder) announce(object Object, address plan.Address) {
	if t := object.ensureMap("spec")["type"]; t != "NodePort" && t != "LoadBalancer" {
		return
	}
	annotations := object.ensureMap("metadata", "annotations")
	for key, value := range map[string]string{"name": f.Title["en"], "description": f.About["en"]} {
		if annotations["relevo.dev/"+key] == nil { // The manifest's own annotation wins.
			annotations["relevo.dev/"+key] = value
		}
	}
	if object.ensureMap("spec")["type"] == "NodePort" { // a load balancer may have another address
		annotations["relevo.dev/host"] = address.Host
	}
	// Whether it is also announced to Cloudy, a community network's service directory, and to peer clusters.
	annotations["relevo.dev/cloudy"] = strconv.FormatBool(address.Cloudy)
	annotations["relevo.dev/domains"] = strconv.FormatBool(address.Domains)
}

// TemplatesOf returns the pod templates of the Deployments among some manifests.
func TemplatesOf(objects []Object) (all podspec.Templates) {
	for _, object := range objects {
		var deployment struct {
			Spec struct{ Template podspec.Template }
		}
		text, _ := json.Marshal(object) // What came from JSON cannot fail to encode.
		if object.IsDeployment() && json.Unmarshal(text, &deployment) == nil {
			all = append(all, deployment.Spec.Template)
		}
	}
	return all
}
