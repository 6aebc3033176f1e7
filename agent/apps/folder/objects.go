package folder

import (
	"encoding/base64"
	"encoding/json"
	"slices"
	"strconv"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/podspec"
	"relevo.dev/relevo/agent/storage/steps"
)

// The objects that relevo makes beside the manifests, and the keys that it adds to the answers.
const (
	Answers    = "answers"
	Passwords  = "passwords"
	claim      = "data"
	keyHost    = "APP_HOST"
	keyAddress = "APP_ADDRESS"
	keyPort    = "APP_PORT"
)

// Label has the name of the application on all its objects and pods.
const Label = plan.AppLabel

// Namespace returns that of an application.
func Namespace(name string) string { return "app-" + name }

// NodeLabel returns the label of the one Node that has its data. A volume's affinity cannot be changed, and a label can.
func NodeLabel(name string) string { return "data.relevo.dev/" + name }

// New returns an object of an application with the fields in rest.
func New(app, apiVersion, kind, name string, rest Object) Object {
	rest["apiVersion"], rest["kind"] = apiVersion, kind
	rest.at("metadata")["name"] = name
	rest.at("metadata", "labels")[Label] = app
	return rest
}

// at returns the map at a path, which it makes if it is missing.
func (o Object) at(path ...string) map[string]any {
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

func list(m map[string]any, key string) (out []map[string]any) {
	items, _ := m[key].([]any)
	for _, item := range items {
		if m, ok := item.(map[string]any); ok {
			out = append(out, m)
		}
	}
	return out
}

// NamespaceOf returns the Namespace of an application.
func NamespaceOf(name, level string) Object {
	o := New(name, "v1", "Namespace", Namespace(name), Object{})
	o.at("metadata", "labels")["pod-security.kubernetes.io/enforce"] = level
	return o
}

// VolumeOf returns the PersistentVolume and the claim for the data at a path. Their size limits nothing.
func VolumeOf(name, path string) (volume, itsClaim Object) {
	size, modes := Object{"storage": "1Gi"}, []string{"ReadWriteOnce"}
	here := Object{"matchExpressions": []Object{{"key": NodeLabel(name), "operator": "In", "values": []string{plan.Here}}}}
	return New(name, "v1", "PersistentVolume", steps.VolumeName(name), Object{"spec": Object{"capacity": size, "accessModes": modes, "storageClassName": steps.VolumeName(name),
			"persistentVolumeReclaimPolicy": "Retain", "local": Object{"path": path}, "nodeAffinity": Object{"required": Object{"nodeSelectorTerms": []Object{here}}}}}),
		New(name, "v1", "PersistentVolumeClaim", claim, Object{"spec": Object{"accessModes": modes, "storageClassName": steps.VolumeName(name), "volumeName": steps.VolumeName(name),
			"resources": Object{"requests": size}}})
}

// Kept reports whether an object stays when its application is removed and its data is kept.
func (o Object) Kept() bool { return o.Ref() == "configmap/"+Answers || o.Ref() == "secret/"+Passwords }

// Render returns the answers and the manifests as they are applied. Deployments come last, when all that they need is there.
func (f *Folder) Render(answers map[string]string, at plan.Address, vip string) []Object {
	plain, secret := map[string]any{keyHost: at.Host + ".local", keyAddress: vip, keyPort: strconv.Itoa(at.Port)}, map[string]any{}
	for _, q := range f.Questions {
		if q.Type == api.AskPassword {
			secret[q.Key] = base64.StdEncoding.EncodeToString([]byte(answers[q.Key]))
		} else {
			plain[q.Key] = answers[q.Key]
		}
	}
	out := []Object{New(f.Name, "v1", "ConfigMap", Answers, Object{"data": plain}), New(f.Name, "v1", "Secret", Passwords, Object{"data": secret})}
	var own, last []Object
	text, _ := json.Marshal(f.Objects) // a copy; they came from JSON
	_ = json.Unmarshal(text, &own)
	door := float64(f.Door().NodePort)
	for _, o := range own {
		o.at("metadata", "labels")[Label] = f.Name
		if o.Runs() {
			last = append(last, f.place(o))
			continue
		}
		if out = append(out, o); o.isService() {
			f.announce(o, at)
			for _, port := range list(o.at("spec"), "ports") {
				if port["nodePort"] == door {
					port["nodePort"] = float64(at.Port)
				}
			}
		}
	}
	return append(out, last...)
}

// place binds a Deployment to the board with the data.
func (f *Folder) place(o Object) Object {
	delete(o.at("spec"), "replicas") // so that stop and start need not apply, which would overwrite changes by hand
	o.at("spec", "template", "metadata", "labels")[Label] = f.Name
	o.at("spec", "template", "spec", "nodeSelector")[NodeLabel(f.Name)] = plan.Here
	pod := o.at("spec", "template", "spec")
	for _, c := range slices.Concat(list(pod, "containers"), list(pod, "initContainers")) {
		c["terminationMessagePolicy"] = "FallbackToLogsOnError" // so that a failure is told in its own words
	}
	return o
}

func (f *Folder) announce(o Object, at plan.Address) {
	if t := o.at("spec")["type"]; t != "NodePort" && t != "LoadBalancer" {
		return
	}
	notes := o.at("metadata", "annotations")
	for key, value := range map[string]string{"name": f.Title["en"], "description": f.About["en"]} {
		if notes["relevo.dev/"+key] == nil {
			notes["relevo.dev/"+key] = value
		}
	}
	if o.at("spec")["type"] == "NodePort" { // a load balancer may have another address
		notes["relevo.dev/host"] = at.Host
	}
	notes["relevo.dev/cloudy"], notes["relevo.dev/domains"] = strconv.FormatBool(at.Cloudy), strconv.FormatBool(at.Domains)
}

// TemplatesOf returns the pod templates of the Deployments among some manifests.
func TemplatesOf(objects []Object) (all podspec.Templates) {
	for _, o := range objects {
		var deployment struct {
			Spec struct{ Template podspec.Template }
		}
		text, _ := json.Marshal(o) // It came from JSON.
		if o.Runs() && json.Unmarshal(text, &deployment) == nil {
			all = append(all, deployment.Spec.Template)
		}
	}
	return all
}
