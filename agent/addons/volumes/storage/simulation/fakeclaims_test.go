package simulation

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// In a world with a namespace, a StatefulSet in the namespace "notes" has the log in a volume of local-path.
const (
	claimName     = "data-notes-0"
	claimsPath    = "/api/v1/persistentvolumeclaims"
	workloadsPath = "/apis/apps/v1/namespaces/notes/"
	storageDir    = "/var/lib/rancher/k3s/storage/"
)

func (w *world) isNamespace() bool { return api.AppNamespace(w.name) != "" }

// provision does what local-path-provisioner does for a new claim.
func (w *world) provision(claim, node string) {
	volume := fmt.Sprint("pvc-", w.next())
	os.MkdirAll(w.machine(node).run+storageDir+volume, 0o777)
	os.WriteFile(w.machine(node).run+storageDir+volume+"/owner", []byte(volume), 0o600)
	w.Objects[claimsPath+"/"+claim] = object(`{"metadata": {"namespace": "notes", "name": %q, "uid": %q}, "spec": {"volumeName": %[2]q}, "status": {"phase": "Bound"}}`, claim, volume)
	w.Objects[volumesPath+"/"+volume] = object(`{"metadata": {"name": %q, "uid": "first", "annotations": {"pv.kubernetes.io/provisioned-by": "rancher.io/local-path"}},
		"spec": {"persistentVolumeReclaimPolicy": "Delete", "claimRef": {"namespace": "notes", "uid": %[1]q, "name": %q}, "local": {"path": %q},
		"nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [%q]}]}]}}}}`,
		volume, claim, storageDir+volume, node)
	wait.Wake(w.volumesChanged)
	w.control()
}

func (w *world) deleteClaim(claim string) {
	delete(w.Objects, claimsPath+"/"+claim)
	wait.Wake(w.volumesChanged)
}

func (w *world) volumeOf(claim string) claims.Volume {
	name := peek[claims.Claim](w, w.Objects[claimsPath+"/"+claim]).Spec.VolumeName
	return peek[claims.Volume](w, w.Objects[volumesPath+"/"+name])
}

// admits reports whether the volume of the pod allows a Node.
func (w *world) admits(node string) bool {
	if !w.isNamespace() {
		return w.Labelled[node]
	}
	v := w.volumeOf(claimName)
	return v.Path() != "" && len(v.Nodes([]kube.Node{w.node(node)}, nil)) == 1
}

// mountSource returns the directory that a kubelet would give the pod.
func (w *world) mountSource(h *machine) string {
	switch {
	case !w.isNamespace():
		return h.path("data")
	case !w.admits(h.name):
		return ""
	}
	return h.run + w.volumeOf(claimName).Path()
}

var errCut = errors.New("the power is cut")

// effect counts a write or a root step, and fails once the power is cut.
func (w *world) effect() error {
	if w.cutAt == 1 {
		w.isCut = true
		return errCut
	}
	w.cutAt = max(0, w.cutAt-1)
	return nil
}

// claimsKube adds volumes, claims and the StatefulSet to the API.
type claimsKube struct{ fakeKube }

func (k claimsKube) WakeOnChange(_ context.Context, collection string, wake chan<- struct{}) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if collection == volumesPath {
		k.volumesChanged = wake
	} else {
		k.podsChanged = wake
	}
	wait.Wake(wake)
}

func (k claimsKube) Get(ctx context.Context, query string, into any) error {
	collection, _, _ := strings.Cut(query, "?")
	if !slices.Contains([]string{volumesPath, claimsPath, systemConfigMaps, "/api/v1/namespaces/notes/pods"}, collection) && !strings.HasPrefix(collection, workloadsPath) {
		return k.fakeKube.Get(ctx, query, into)
	}
	var pods []kube.Pod
	if path.Base(collection) == "pods" {
		pods, _ = k.Pods(ctx, "", "")
	}
	return k.request(ctx, func() error {
		var items []document
		for key, o := range k.Objects {
			if path.Dir(key) == collection && path.Base(collection) != "pods" {
				items = append(items, o)
			}
		}
		if len(pods) > 0 {
			p := object(`{"metadata": {"name": %q, "uid": %[1]q, "deletionTimestamp": %q, "creationTimestamp": %q, "ownerReferences": [{"kind": "StatefulSet"}]},
				"spec": {"nodeName": %q, "nodeSelector": {%s}, "containers": [{"image": "notes:1"}], "volumes": [{"persistentVolumeClaim": {"claimName": %q}}, {"persistentVolumeClaim": {"claimName": %q}}]}, "status": %s}`,
				pods[0].Metadata.UID, pods[0].Metadata.DeletionTimestamp, k.Pod.Unreported, pods[0].Spec.NodeName, k.nodeSelector, claimName, k.alsoMounts, encode(pods[0].Status))
			items = append(items, p)
		}
		return listOf(items...).decode(into)
	})
}

// changeVolume handles a write to a PersistentVolume. One without a name afterwards is deleted.
func (k claimsKube) changeVolume(ctx context.Context, at string, change func(*claims.Volume) error) error {
	return k.write(ctx, func() error {
		var v claims.Volume
		k.Objects[at].decode(&v)
		if err := change(&v); err != nil {
			return err
		}
		wait.Wake(k.volumesChanged)
		if v.Metadata.Name == "" {
			delete(k.Objects, at)
			return nil
		}
		return k.put(at, v, nil)
	})
}

func (k claimsKube) Create(ctx context.Context, query string, o, into any) error {
	next, isVolume := o.(claims.Volume)
	if !isVolume {
		return k.fakeKube.Create(ctx, query, o, into)
	}
	return k.changeVolume(ctx, volumesPath+"/"+next.Metadata.Name, func(v *claims.Volume) error {
		switch {
		case k.refusesVolumes:
			return &kube.StatusError{Code: http.StatusUnprocessableEntity, Message: "a policy denies it"}
		case v.Metadata.Name != "":
			return &kube.StatusError{Code: http.StatusConflict, Reason: "AlreadyExists"}
		case query == volumesPath:
			*v = next
		}
		return nil
	})
}

func (k claimsKube) Merge(ctx context.Context, at string, patch, into any) error {
	if path.Dir(at) != volumesPath {
		return k.fakeKube.Merge(ctx, at, patch, into)
	}
	return k.changeVolume(ctx, at, func(v *claims.Volume) error {
		if _, unblocks := asObject(patch)["metadata"].(map[string]any)["finalizers"]; unblocks && v.Metadata.DeletionTimestamp != "" {
			*v = claims.Volume{}
			return nil
		}
		if k.fault == noRetain {
			return nil
		}
		return convert(patch, v)
	})
}

func (k claimsKube) Delete(ctx context.Context, at string) error {
	if path.Dir(at) != volumesPath || !k.isNamespace() {
		return k.fakeKube.Delete(ctx, at)
	}
	return k.changeVolume(ctx, at, func(v *claims.Volume) error {
		if v.Spec.ReclaimPolicy != claims.Retain {
			k.violate("DELETABLE: the provisioner may delete the data of %s", at)
		}
		v.Metadata.DeletionTimestamp = "now"
		return nil
	})
}
