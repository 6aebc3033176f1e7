//go:build e2e

package workloads

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/workloads/judge"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/short"
)

const (
	core      = "/api/v1/namespaces/kube-system"
	storageV1 = "/apis/storage.k8s.io/v1"
	longhorn  = `"storageClassName": "longhorn", "csi": {"driver": "driver.longhorn.io", "volumeHandle": "v", "volumeAttributes": {"numberOfReplicas": "3"}}`
	nfs       = `"nfs": {"server": "nas.lan", "path": "/srv"}`
	nfsOnN2   = `"csi": {"driver": "nfs.csi.k8s.io", "volumeHandle": "v", "volumeAttributes": {"server": "n2.lan", "share": "/srv"}}`
)

var onSharedStorage = map[string]struct{ kind, source, mode, forecast string }{
	"nfs":          {judge.Deployment, nfs, "ReadWriteOnce", "is replaced by Kubernetes after 6m"},
	"nfs-set":      {judge.StatefulSet, nfs, "ReadWriteMany", "waits for `relevo lost`: a StatefulSet"},
	"nfs-own":      {judge.Deployment, nfsOnN2, "ReadWriteMany", "stays down: n2 is its NFS server"},
	"longhorn":     {judge.Deployment, longhorn, "ReadWriteOnce", "waits for `relevo lost`: its volume stays attached"},
	"longhorn-rwx": {judge.Deployment, longhorn, "ReadWriteMany", "is replaced by Kubernetes after 6m"},
}

// realAPI creates objects in the place of Kubernetes' controllers and the drivers.
type realAPI struct {
	t *testing.T
	*kube.Client
}

func (r realAPI) create(path, format string, args ...any) {
	if err := r.Create(r.t.Context(), path, json.RawMessage(fmt.Sprintf(format, args...)), nil); err != nil {
		r.t.Error(err)
	}
}

// addWorkload creates a controller with ready pods on n2.
func (r realAPI) addWorkload(kind, name, volume string, replicas int) {
	spec := `"containers": [{"name": "a", "image": "a"}], "volumes": [{"name": "v", ` + volume + `}]`
	r.create("/apis/apps/v1/namespaces/kube-system/"+strings.ToLower(kind)+"s", `{"metadata": {"name": %q}, "spec": {"replicas": %d,
		"selector": {"matchLabels": {"a": "a"}}, "template": {"metadata": {"labels": {"a": "a"}}, "spec": {%s}}}}`, name, replicas, spec)
	if kind == judge.Deployment {
		kind = "ReplicaSet"
		name += "-5d8"
	}
	for i := range replicas {
		pod := fmt.Sprint(name, "-", i)
		r.create(core+"/pods", `{"metadata": {"name": %q, "labels": {"pod-template-hash": "5d8"}, "ownerReferences": [
			{"apiVersion": "apps/v1", "kind": %q, "name": %q, "uid": "1", "controller": true}]}, "spec": {"nodeName": "n2", %s}}`, pod, kind, name, spec)
		ready := json.RawMessage(`{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}`)
		if err := r.Merge(r.t.Context(), core+"/pods/"+pod+"/status", ready, nil); err != nil {
			r.t.Error(err)
		}
	}
}

func (r realAPI) addSharedStorage() {
	r.create(storageV1+"/csidrivers", `{"metadata": {"name": "driver.longhorn.io"}, "spec": {"attachRequired": true}}`)
	r.create(storageV1+"/csidrivers", `{"metadata": {"name": "nfs.csi.k8s.io"}, "spec": {"attachRequired": false}}`)
	r.create(storageV1+"/storageclasses", `{"metadata": {"name": "longhorn"}, "provisioner": "driver.longhorn.io"}`)
	for name, w := range onSharedStorage {
		r.create("/api/v1/persistentvolumes", `{"metadata": {"name": %q}, "spec": {%s, "accessModes": [%q], "capacity": {"storage": "1Gi"},
			"claimRef": {"namespace": "kube-system", "name": %[1]q}}}`, name, w.source, w.mode)
		if w.source == longhorn {
			r.create(storageV1+"/volumeattachments", `{"metadata": {"name": %q},
				"spec": {"attacher": "driver.longhorn.io", "nodeName": "n2", "source": {"persistentVolumeName": %[1]q}}}`, name)
		}
		r.addWorkload(w.kind, name, `"persistentVolumeClaim": {"claimName": "`+name+`"}`, 1)
	}
}

// list reads and judges the workloads, as those of three sound hosts.
func (r realAPI) list(ctx context.Context) ([]api.WorkloadStatus, error) {
	c := &judge.Cluster{Now: time.Now(), Outlook: pods.Outlook{At: time.Now(), Master: "n1", Voters: 3, Voting: []string{"n1", "n2", "n3"}}}
	for _, name := range c.Outlook.Voting {
		c.Hosts = append(c.Hosts, judge.Host{Name: name, Member: true, Node: kube.Node{Name: name}})
	}
	var controllersErr, podsErr, volumesErr error
	c.Controllers, controllersErr = readControllers(ctx, r.Client, nil)
	c.Pods, podsErr = readPods(ctx, r.Client, nil)
	c.Volumes, c.Attached, volumesErr = readVolumes(ctx, r.Client, nil)
	return judge.Statuses(judge.Services(c)), errors.Join(controllersErr, podsErr, volumesErr)
}

func processorTime() time.Duration {
	var usage syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// TestReal lists 500 pods, and volumes of NFS and Longhorn, from a real API server. It logs how long that takes.
func TestReal(t *testing.T) {
	short.LeaveOut(t)
	const writers, deployments, replicas = 10, 100, 5
	server := hosts.StartAPIServer(t)
	token := server.File("token", hosts.LoopbackToken)
	connect := func() realAPI {
		client, err := kube.New(kube.Config{URL: server.URL, CAFile: server.CAFile, TokenFile: token})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(client.Close)
		return realAPI{t, client}
	}
	r := connect()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	if err := r.WaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	r.create(core+"/serviceaccounts", `{"metadata": {"name": "default"}}`)
	r.addSharedStorage()
	var wg sync.WaitGroup
	for first := range writers {
		writer := connect() // Each client limits its rate.
		wg.Go(func() {
			for i := first; i < deployments; i += writers {
				writer.addWorkload(judge.Deployment, fmt.Sprint("web", i), `"emptyDir": {}`, replicas)
			}
		})
	}
	wg.Wait()
	if t.Failed() {
		return
	}
	var all []api.WorkloadStatus
	if err := hosts.Until(ctx, "the server's cache to have all pods", func(ctx context.Context) (err error) {
		begin, used := time.Now(), processorTime()
		all, err = r.list(ctx)
		ready := 0
		for _, w := range all {
			ready += w.Ready
		}
		t.Logf("%d workloads with %d ready pods in %v, with %v of processor time", len(all), ready, time.Since(begin), processorTime()-used)
		if err == nil && ready != deployments*replicas+len(onSharedStorage) {
			err = errors.New("some are missing")
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	for _, w := range all {
		want := "is replaced within seconds"
		if shared, found := onSharedStorage[w.Name]; found {
			want = shared.forecast
		}
		if got := w.Forecast.Text(time.Now()); !strings.HasPrefix(got, want) {
			t.Errorf("%s %s; want %q", w.Name, got, want)
		}
	}
}
