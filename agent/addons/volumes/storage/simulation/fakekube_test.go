package simulation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/apps"
	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/volumes"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// datastore is what a backup of the simulated cluster has, and a restore turns back.
type datastore struct {
	Objects     map[string]document // by path
	Replicas    int
	Uninstalled bool // the StatefulSet is deleted
	Pod         *pod
	Labelled    map[string]bool   // Nodes
	OtherLabels map[string]string // the Node with the label of each other record
	Off         map[string]bool
}

type pod struct {
	UID, Node  string
	Version    int
	Deleting   bool
	Finished   bool   // its kubelet has reported the end of its containers
	Unreported string // when it was created, if no kubelet has seen it
}

func (d datastore) clone() (c datastore) {
	convert(d, &c)
	return c
}

var deploymentPath = deploymentsPath + "/" + appName

type deployment struct {
	Spec struct {
		Template struct {
			Spec struct{ Containers []folder.Container }
		}
	}
}

// control does what the controllers and the scheduler do for a Deployment with the strategy Recreate.
func (w *world) control() {
	version := 0
	if containers := peek[deployment](w, w.Objects[deploymentPath]).Spec.Template.Spec.Containers; w.Replicas > 0 && len(containers) > 0 {
		fmt.Sscanf(containers[0].Image, "notes:%d", &version)
	}
	if w.isNamespace() && !w.Uninstalled {
		version = 1
	}
	if p := w.Pod; p != nil {
		p.Deleting = p.Deleting || p.Version != version || w.machine(p.Node).full
		if p.Deleting && p.Node == "" || w.Off[p.Node] {
			w.Pod = nil
		}
	}
	if w.Pod == nil && version != 0 {
		w.Pod = &pod{UID: fmt.Sprintf("%032d", w.next()), Version: version}
	}
	for _, h := range w.machines {
		if w.Pod != nil && w.Pod.Node == "" && w.admits(h.name) && !w.Off[h.name] && !h.tainted && !h.full && !h.cordoned {
			w.Pod.Node = h.name
		}
	}
}

// fakeKube is the API of the simulated cluster.
type fakeKube struct{ *world }

func (k fakeKube) request(ctx context.Context, handle func() error) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	k.requests++
	if k.denies != 0 {
		return &kube.StatusError{Code: k.denies}
	}
	defer k.control()
	return handle()
}

func (k fakeKube) write(ctx context.Context, handle func() error) error {
	k.inCall(ctx, k.Self(), "a write to the API")
	if k.writeTakes > 0 {
		wait.For(ctx, k.writeTakes)
	}
	return k.request(ctx, func() error {
		if err := k.effect(); err != nil {
			return err
		}
		k.writes++
		return handle()
	})
}

func (k fakeKube) Get(ctx context.Context, path string, into any) error {
	return k.request(ctx, func() error {
		path, _, _ = strings.Cut(path, "?")
		var item document
		switch {
		case path == "/api/v1/configmaps":
			item = k.Objects[appPath+"/configmaps/relevo-app"]
		case path == leasesPath:
			return listOf(slices.Collect(maps.Values(k.leases()))...).decode(into)
		case path == diaryPods:
			return k.diary.list(into)
		case strings.HasSuffix(path, "/deployments"):
			var scaled folder.Object
			if k.Objects[deploymentPath].decode(&scaled); scaled != nil {
				scaled["spec"].(map[string]any)["replicas"] = k.Replicas
				item = encode(scaled)
			}
		case strings.Contains(path, "/pods/relevo-pull-") && k.machine(path[len(path)-2:]).noImage:
			return json.Unmarshal([]byte(`{"metadata": {"uid": "pull"}, "status": {"containerStatuses": [{"state": {"waiting": {"reason": "ErrImagePull"}}}]}}`), into)
		case strings.Contains(path, "/pods/relevo-pull-") && k.machine(path[len(path)-2:]).slowPull:
			return json.Unmarshal([]byte(`{"metadata": {"uid": "pull"}}`), into)
		case strings.Contains(path, "/pods/relevo-pull-"):
			return json.Unmarshal([]byte(`{"metadata": {"uid": "pull"}, "status": {"containerStatuses": [{}]}}`), into)
		default:
			return k.Objects[path].decode(into)
		}
		if item == "" {
			return nil
		}
		return listOf(item).decode(into)
	})
}

func (k fakeKube) put(path string, object, into any) error {
	var o folder.Object
	convert(object, &o)
	_, namespace, _ := strings.Cut(path, "/namespaces/")
	namespace, _, _ = strings.Cut(namespace, "/")
	version, uid := fmt.Sprint(k.next()), path
	if strings.Contains(path, "/configmaps/") { // A record that is made anew is another one.
		uid += version
		if present := k.Objects[path]; present != "" {
			uid = peek[storage.ConfigMap](k.world, present).Metadata.UID
		}
	}
	maps.Copy(o["metadata"].(map[string]any), folder.Object{"uid": uid, "namespace": namespace, "resourceVersion": version})
	if path == deploymentPath && k.Objects[path] == "" {
		k.Replicas = 1
	}
	if isLease(path) {
		k.leaseWrites++
	}
	k.Objects[path] = encode(o)
	return k.Objects[path].decode(into)
}

func (k fakeKube) Create(ctx context.Context, path string, object, into any) error {
	return k.write(ctx, func() error {
		path += "/" + asObject(object).Name()
		if k.Objects[path] != "" {
			return &kube.StatusError{Code: http.StatusConflict, Reason: "AlreadyExists"}
		}
		return k.put(path, object, into)
	})
}

func (k fakeKube) Apply(ctx context.Context, path string, object any) error {
	return k.write(ctx, func() error {
		if k.refusesLeases && isLease(path) {
			return &kube.StatusError{Code: http.StatusForbidden}
		}
		return k.put(path, object, nil)
	})
}

func isLease(path string) bool { return strings.Contains(path, "/leases/") }

// leases returns the Leases by their paths.
func (w *world) leases() map[string]document {
	all := maps.Clone(w.Objects)
	maps.DeleteFunc(all, func(path string, _ document) bool { return !isLease(path) })
	return all
}

func (k fakeKube) Merge(ctx context.Context, path string, patch, into any) error {
	return k.write(ctx, func() error {
		var p, present struct {
			Metadata struct {
				ResourceVersion string
				Labels          map[string]string
			}
			Spec struct{ Replicas int }
		}
		convert(patch, &p)
		k.Objects[path].decode(&present)
		switch node, isNode := strings.CutPrefix(path, "/api/v1/nodes/"); {
		case isNode && k.machine(node).noNode:
			return &kube.StatusError{Code: http.StatusNotFound}
		case isNode && k.webhookDown:
			return errors.New("failed calling webhook")
		case isNode:
			for key, value := range p.Metadata.Labels {
				k.setLabel(node, key, value != "")
			}
		case path == deploymentPath+"/scale":
			k.Replicas = p.Spec.Replicas
		case strings.HasSuffix(path, acceptedName):
			var merged struct {
				Metadata map[string]any `json:"metadata"`
				Data     map[string]any `json:"data"`
			}
			k.Objects[path].decode(&merged)
			convert(patch, &merged)
			return k.put(path, merged, into)
		case p.Metadata.ResourceVersion != present.Metadata.ResourceVersion:
			return &kube.StatusError{Code: http.StatusConflict}
		default:
			return k.put(path, patch, into)
		}
		return nil
	})
}

func (k fakeKube) Delete(ctx context.Context, path string) error {
	return k.write(ctx, func() error {
		path, _, forced := strings.Cut(path, "?")
		if k.Pod != nil && strings.HasSuffix(path, "/pods/"+k.Pod.UID) {
			k.Pod.Deleting = true
			if forced {
				k.Pod = nil
			}
		}
		maps.DeleteFunc(k.Objects, func(key string, _ document) bool { return key == path || strings.HasPrefix(key, path+"/") })
		return nil
	})
}

func (fakeKube) Conflicts(context.Context, string, any) ([]string, error) { return nil, nil }
func (fakeKube) Warning(context.Context, kube.Pod) string                 { return "" }

func (fakeKube) ListPath(_ context.Context, _, _, kind string) (string, error) {
	if kind == "Deployment" {
		return deploymentsPath, nil
	}
	return appPath + "/" + strings.ToLower(kind) + "s", nil
}

func (k fakeKube) Pods(ctx context.Context, _, _ string) (pods []kube.Pod, err error) {
	err = k.request(ctx, func() error {
		p := k.Pod
		if p == nil {
			return nil
		}
		status, deleted := `{"podIPs": [{"ip": "`+p.address().String()+`"}]}`, ""
		if p.Unreported != "" {
			status = "{}"
		}
		if p.Deleting {
			deleted = "now"
		}
		for _, c := range k.containers {
			if k.machine(c.Node).slowHook {
				continue
			}
			if c.UID == p.UID && broken(p.Version) {
				status = `{"containerStatuses": [{"restartCount": 3, "state": {"waiting": {}}, "lastState": {"terminated": {}}}]}`
			} else if c.UID == p.UID && k.machine(c.Node).neverReady {
				status = `{"podIPs": [{"ip": "` + p.address().String() + `"}], "containerStatuses": [{"containerID": "c"}]}`
			} else if c.UID == p.UID {
				status = `{"podIPs": [{"ip": "` + p.address().String() + `"}], "conditions": [{"type": "Ready", "status": "True"}]}`
			}
		}
		if p.Finished {
			status = `{"phase": "Succeeded"}`
		}
		return json.Unmarshal(fmt.Appendf(nil, `[{"metadata": {"name": %q, "uid": %[1]q, "namespace": %q, "deletionTimestamp": %q, "creationTimestamp": %q, "ownerReferences": [{"kind": "ReplicaSet"}]}, "spec": {"nodeName": %q, "hostNetwork": %v}, "status": %s}]`,
			p.UID, folder.Namespace(appName), deleted, p.Unreported, p.Node, k.hostNetwork, status), &pods)
	})
	return pods, err
}

func (k fakeKube) NodeList(ctx context.Context) (nodes []kube.Node, err error) {
	err = k.request(ctx, func() error {
		for _, h := range k.machines {
			if !h.noNode {
				nodes = append(nodes, k.node(h.name))
			}
		}
		return nil
	})
	return nodes, err
}

func (w *world) setLabel(node, key string, set bool) {
	switch {
	case key == w.names().NodeLabel:
		w.Labelled[node] = set
	case set:
		w.OtherLabels[key] = node
	default:
		delete(w.OtherLabels, key)
	}
}

func (w *world) node(name string) kube.Node {
	n := kube.Node{Name: name, Address: name, Architecture: "arm64", Memory: "1Gi", Off: w.Off[name], Unheard: w.machine(name).deadKubelet, Labels: map[string]string{"kubernetes.io/hostname": name}}
	n.Boot = w.machine(name).bootID(w.machine(name).kubeletBoot)
	n.FencedBoot = w.machine(name).fencedBoot
	n.FenceTaint = w.machine(name).tainted
	n.Unheard = n.Unheard || w.machine(name).unseen || !w.machine(name).taintedAt.IsZero()
	n.SilentSince = w.machine(name).taintedAt
	n.Cordoned = w.machine(name).cordoned
	n.InMaintenance = n.Cordoned && w.machine(name).inMaintenance
	if n.Cordoned {
		n.Closed = "it is cordoned"
		n.CordonedSince = w.machine(name).cordonedSince
	}
	if w.machine(name).full {
		n.Pressure = "disk space"
		n.Closed = "its disk is too full"
	}
	for key, node := range w.OtherLabels {
		if node == name {
			n.Labels[key] = plan.Here
		}
	}
	if w.Labelled[name] {
		n.Labels[w.names().NodeLabel] = plan.Here
	}
	return n
}

const (
	appPath          = "/api/v1/namespaces/app-" + appName
	deploymentsPath  = "/apis/apps/v1/namespaces/app-" + appName + "/deployments"
	volumesPath      = "/api/v1/persistentvolumes"
	systemConfigMaps = "/api/v1/namespaces/kube-system/configmaps"
	leasesPath       = "/apis/coordination.k8s.io/v1/leases"
	acceptedName     = "relevo-unprotected"
)

func asObject(from any) (o folder.Object) {
	convert(from, &o)
	return o
}

func (w *world) kind() storage.Kind {
	if w.isNamespace() {
		return volumes.NewWorkload
	}
	return apps.Kind(nil)
}

func (w *world) names() storage.Names {
	names, _ := w.kind()(storage.Env{}).Names(w.name)
	return names
}

func (w *world) volumes() *volumes.Workload {
	v, _ := storage.ActiveWorkload[*volumes.Workload](w.service)
	return v
}

func (w *world) states() ([]api.App, error) {
	if w.isNamespace() {
		return w.volumes().States(w.t.Context())
	}
	return w.kind()(w.service.Controller().Env()).States(w.t.Context())
}
