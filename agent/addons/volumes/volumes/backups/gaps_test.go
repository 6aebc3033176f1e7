package backups

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/kube"
)

const (
	storageDir = "/var/lib/rancher/k3s/storage"
	relevoDir  = "/var/lib/relevo-apps"
	both       = storageDir + " " + relevoDir
	follows    = `"mountPropagation": "HostToContainer",`
	onN1       = `"nodeSelector": {"kubernetes.io/hostname": "n1"},`
	onN2       = `"nodeName": "n2",`
)

// job describes an object. It mounts its sources at /m0, /m1 and so on. A source is a claim, PATH or PATH#SUBPATH.
// Without a spec it is pinned to n1.
type job struct{ kind, name, sources, command, mount, metadata, spec, status string }

func (j job) appendTo(all []Reader) []Reader {
	var volumes, mounts []string
	for i, source := range strings.Fields(j.sources) {
		source, subPath, _ := strings.Cut(source, "#")
		format := `{"name": "v%d", "hostPath": {"path": %q}}`
		if source[0] != '/' {
			format = `{"name": "v%d", "persistentVolumeClaim": {"claimName": %q}}`
		}
		volumes = append(volumes, fmt.Sprintf(format, i, source))
		mounts = append(mounts, fmt.Sprintf(`{%s "name": "v%d", "mountPath": "/m%[2]d", "subPath": %q}`, j.mount, i, subPath))
	}
	spec := fmt.Sprintf(`{%s "volumes": [%s], "containers": [{"args": [%q], "volumeMounts": [%s]}]}`, cmp.Or(j.spec, onN1), strings.Join(volumes, ","), j.command, strings.Join(mounts, ","))
	kind := cmp.Or(j.kind, "cronjob")
	if kind != "pod" {
		spec = `{"template": {"spec": ` + spec + `}}`
	}
	if kind == "cronjob" {
		spec = `{"jobTemplate": {"spec": ` + spec + `}}`
	}
	return AppendReader(all, kind, fmt.Appendf(nil, `{"metadata": {%s "namespace": "home", "name": %q}, "spec": %s, "status": {%s}}`, j.metadata, cmp.Or(j.name, "x"), spec, j.status))
}

func volumeOnN1(t *testing.T, claim, path string) (claims.Volume, json.RawMessage) {
	volume := claims.Adopted("home", claim, path, kube.Node{Name: "n1"})
	text, err := json.Marshal(volume)
	if err != nil {
		t.Fatal(err)
	}
	return volume, text
}

func TestGaps(t *testing.T) {
	annotated := func(value string) string { return `"annotations": {"relevo.dev/saves-volumes": "` + value + `"},` }
	moved := plan.Place{Host: "n2", Node: "n2"}
	onDisk := plan.Place{Host: "n1", Node: "n1", Disk: "/mnt/usb"}
	for name, c := range map[string]struct {
		job   job
		place plan.Place // default: n1, where it came from
		lacks bool
	}{
		"a CronJob":                 {job: job{sources: storageDir + "/"}},
		"a Job":                     {job: job{kind: "job", sources: storageDir}},
		"a CronJob with /":          {job: job{sources: "/"}},
		"a CronJob, after a move":   {job: job{sources: storageDir}, place: moved},
		"it gets later mounts":      {job: job{kind: "deployment", sources: storageDir, mount: follows}},
		"a subPath at the volume":   {job: job{sources: storageDir + "#pvc-1"}},
		"through a hostPath volume": {job: job{sources: "all"}},

		"a DaemonSet":            {job: job{kind: "daemonset", sources: "/var/lib/rancher"}, lacks: true},
		"a Deployment":           {job: job{kind: "deployment", sources: storageDir}, lacks: true},
		"a StatefulSet":          {job: job{kind: "statefulset", sources: storageDir}, lacks: true},
		"a pod":                  {job: job{kind: "pod", sources: storageDir}, lacks: true},
		"through a local volume": {job: job{sources: "local"}, lacks: true},
		"through a subPath":      {job: job{sources: "/#var/lib/rancher", mount: follows}, lacks: true},
		"a tool with /":          {job: job{kind: "deployment", name: "kopia", sources: "/"}, lacks: true},
		"it names the old path":  {job: job{kind: "daemonset", sources: "/", command: "tar -C /m0 var/lib/rancher/k3s/storage/"}, lacks: true},
		"on the former host":     {job: job{kind: "deployment", sources: storageDir}, place: moved, lacks: true},
		"on the next host":       {job: job{kind: "deployment", sources: storageDir, spec: onN2}, place: moved, lacks: true},

		"node-exporter":       {job: job{kind: "daemonset", sources: "/", command: "--path.rootfs=/m0 --exclude=^/(dev|var/lib/rancher/.+)"}},
		"a neighbour":         {job: job{kind: "deployment", sources: storageDir + "2 /var/lib/rancher/k3s/server"}},
		"local-path's helper": {job: job{kind: "pod", name: "helper-pod-create-pvc-2", sources: storageDir}},
		"the claim itself":    {job: job{kind: "deployment", sources: "data"}},
		"another host's":      {job: job{kind: "deployment", sources: storageDir, spec: onN2}},
		"dismissed":           {job: job{kind: "deployment", sources: storageDir, metadata: annotated("false")}},
		"a finished Job":      {job: job{kind: "job", sources: "local", status: `"conditions": [{"type": "Complete", "status": "True"}]`}},
		"a finished pod":      {job: job{kind: "pod", sources: storageDir, status: `"phase": "Succeeded"`}},
		"a CronJob's Job":     {job: job{kind: "job", sources: "local", metadata: `"ownerReferences": [{"kind": "CronJob"}],`}},

		"it saves the new path": {job: job{kind: "deployment", sources: both, command: "tar c /m0 /var/lib/relevo-apps/*/data"}},
		"it only mounts that":   {job: job{kind: "deployment", sources: both, command: "tar c /m0"}, lacks: true},
		"a script saves it":     {job: job{kind: "deployment", sources: both, metadata: annotated("true")}},
		"on another disk":       {job: job{kind: "deployment", sources: both, metadata: annotated("true")}, place: onDisk, lacks: true},
	} {
		own, original := volumeOnN1(t, "data", storageDir+"/pvc-1")
		parent, _ := volumeOnN1(t, "all", storageDir)
		local, _ := volumeOnN1(t, "local", storageDir)
		local.Spec.Local, local.Spec.HostPath = local.Spec.HostPath, nil
		cluster := Cluster{Readers: c.job.appendTo(nil), Volumes: []claims.Volume{own, parent, local}}
		for _, node := range []string{"n1", "n2"} {
			cluster.Nodes = append(cluster.Nodes, kube.Node{Name: node, Labels: map[string]string{"kubernetes.io/hostname": node}})
		}
		dir := Directory{Record: "ns.home", Claim: plan.Claim{Volume: original}, Place: cmp.Or(c.place, plan.Place{Host: "n1", Node: "n1"})}
		dir.Claim.Name = "data"
		dir.Claim.Path = own.Path()
		if gaps := cluster.Gaps([]Directory{dir}); (len(gaps) > 0) != c.lacks {
			t.Errorf("%s: the gaps are %+v", name, gaps)
		}
	}
}
