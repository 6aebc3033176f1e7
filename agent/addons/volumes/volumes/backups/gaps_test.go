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
	edited     = "tar c /m0 /m1/*/data"
	onN1       = `"nodeSelector": {"kubernetes.io/hostname": "n1"},`
	onN2       = `"nodeName": "n2",`
	anywhere   = " "
	lacksMount = "[/var/lib/relevo-apps] []"
)

// job describes an object. It mounts its sources at /m0, /m1 and so on. A source is a claim, PATH or PATH#SUBPATH.
// Without a spec it is pinned to n1.
type job struct{ kind, name, sources, command, metadata, spec, status string }

func (j job) appendTo(all []Reader) []Reader {
	var volumes, mounts []string
	for i, source := range strings.Fields(j.sources) {
		source, subPath, _ := strings.Cut(source, "#")
		format := `{"name": "v%d", "hostPath": {"path": %q}}`
		if source[0] != '/' {
			format = `{"name": "v%d", "persistentVolumeClaim": {"claimName": %q}}`
		}
		volumes = append(volumes, fmt.Sprintf(format, i, source))
		mounts = append(mounts, fmt.Sprintf(`{"name": "v%d", "mountPath": "/m%[1]d", "subPath": %q}`, i, subPath))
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
		job, other job
		place      plan.Place // default: n1, where it came from
		want       string     // what to mount, and where to run
	}{
		"a CronJob":             {job: job{sources: storageDir + "/"}, want: lacksMount},
		"a Job":                 {job: job{kind: "job", sources: storageDir}, want: lacksMount},
		"a DaemonSet":           {job: job{kind: "daemonset", sources: "/var/lib/rancher"}, want: lacksMount},
		"a Deployment":          {job: job{kind: "deployment", sources: storageDir}, want: lacksMount},
		"a StatefulSet":         {job: job{kind: "statefulset", sources: storageDir}, want: lacksMount},
		"a pod":                 {job: job{kind: "pod", sources: storageDir}, want: lacksMount},
		"through a volume":      {job: job{sources: "all"}, want: lacksMount},
		"through a subPath":     {job: job{kind: "daemonset", sources: "/#var/lib/rancher"}, want: lacksMount},
		"a subPath at the link": {job: job{sources: storageDir + "#pvc-1"}, want: lacksMount},
		"a CronJob with /":      {job: job{sources: "/"}, want: lacksMount},
		"a tool with /":         {job: job{kind: "deployment", name: "kopia", sources: "/"}, want: lacksMount},
		"it names the old path": {job: job{kind: "daemonset", sources: "/", command: "tar -C /m0 var/lib/rancher/k3s/storage/"}, want: lacksMount},

		"node-exporter":       {job: job{kind: "daemonset", sources: "/", command: "--path.rootfs=/m0 --exclude=^/(dev|var/lib/rancher/.+)"}},
		"an upgrade's Job":    {job: job{kind: "job", sources: "/"}},
		"a neighbour":         {job: job{sources: storageDir + "2 /var/lib/rancher/k3s/server"}},
		"local-path's helper": {job: job{kind: "pod", name: "helper-pod-create-pvc-2", sources: storageDir}},
		"the claim itself":    {job: job{sources: "data"}},
		"the directory":       {job: job{sources: storageDir + "/pvc-1"}},
		"another host's":      {job: job{sources: storageDir, spec: onN2}},
		"dismissed":           {job: job{sources: storageDir, metadata: annotated("false")}},
		"a finished Job":      {job: job{kind: "job", sources: storageDir, status: `"conditions": [{"type": "Complete", "status": "True"}]`}},
		"a finished pod":      {job: job{kind: "pod", sources: storageDir, status: `"phase": "Succeeded"`}},
		"a CronJob's Job":     {job: job{kind: "job", sources: storageDir, metadata: `"ownerReferences": [{"kind": "CronJob"}],`}},

		"edited":               {job: job{sources: both, command: edited}},
		"edited, with /":       {job: job{sources: "/", command: "tar c /m0/var/lib/relevo-apps/*/data"}},
		"only mounted":         {job: job{sources: both, command: "tar c /m0"}, want: lacksMount},
		"only named":           {job: job{sources: storageDir, command: "tar c /var/lib/relevo-apps/*/data"}, want: lacksMount},
		"a script":             {job: job{sources: both, metadata: annotated("true")}},
		"a script, no mount":   {job: job{sources: storageDir, metadata: annotated("true")}, want: lacksMount},
		"on another disk":      {job: job{sources: both, command: edited}, place: onDisk, want: "[/mnt/usb/relevo-apps] []"},
		"edited for that disk": {job: job{sources: storageDir + " /mnt/usb/relevo-apps", command: edited}, place: onDisk},

		"on any host":          {job: job{sources: storageDir, spec: anywhere}, want: "[/var/lib/relevo-apps] [n1]"},
		"edited, on any host":  {job: job{sources: both, command: edited, spec: anywhere}, want: "[] [n1]"},
		"edited, on each host": {job: job{kind: "daemonset", sources: both, command: edited, spec: anywhere}},
		"edited, beside a pod": {job: job{sources: both, command: edited, spec: `"affinity": {"podAffinity": {}},`}},
		"any host is no cover": {job: job{sources: both, command: edited}, other: job{name: "y", sources: both, command: edited, spec: anywhere}, place: moved, want: "[] [n2][] [n2]"},

		"moved":                  {job: job{sources: both, command: edited, spec: onN1}, place: moved, want: "[] [n2]"},
		"moved, only new path":   {job: job{sources: relevoDir, command: "tar c /m0/*/data", spec: onN1}, place: moved, want: "[] [n2]"},
		"moved from the link":    {job: job{sources: storageDir + "/pvc-1", spec: onN2}, place: moved, want: lacksMount},
		"moved from the volume":  {job: job{sources: "all"}, place: moved, want: "[/var/lib/relevo-apps] [n2]"},
		"moved to a second job":  {job: job{sources: both, command: edited, spec: onN1}, other: job{name: "y", sources: both, command: edited, spec: onN2}, place: moved},
		"moved to a single run":  {job: job{sources: both, command: edited, spec: onN1}, other: job{kind: "job", sources: both, command: edited, spec: onN2}, place: moved, want: "[] [n2]"},
		"another job is no edit": {job: job{sources: storageDir}, other: job{name: "y", sources: both, command: edited}, want: lacksMount},
	} {
		own, original := volumeOnN1(t, "data", storageDir+"/pvc-1")
		parent, _ := volumeOnN1(t, "all", storageDir)
		cluster := Cluster{Readers: c.other.appendTo(c.job.appendTo(nil)), Volumes: []claims.Volume{own, parent}}
		for _, node := range []string{"n1", "n2"} {
			cluster.Nodes = append(cluster.Nodes, kube.Node{Name: node, Labels: map[string]string{"kubernetes.io/hostname": node}})
		}
		dir := Directory{Record: "ns.home", Claim: plan.Claim{Volume: original}, Place: cmp.Or(c.place, plan.Place{Host: "n1", Node: "n1"})}
		dir.Claim.Name = "data"
		dir.Claim.Path = own.Path()
		got := ""
		for _, gap := range cluster.Gaps([]Directory{dir}) {
			got += fmt.Sprint(gap.Mount, gap.RunOn)
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// A reinstall may put a claim on a host where the job that saved its predecessor does not run.
func TestGapAfterReinstall(t *testing.T) {
	_, original := volumeOnN1(t, "data", storageDir+"/pvc-2")
	cluster := Cluster{
		Readers: job{sources: both, command: edited, spec: onN2}.appendTo(nil),
		Nodes:   []kube.Node{{Name: "n1", Labels: map[string]string{"kubernetes.io/hostname": "n1"}}, {Name: "n2"}},
	}
	for name, want := range map[string]int{"data": 1, "other": 0} {
		dir := Directory{Record: "ns.home", Claim: plan.Claim{Volume: original}, Place: plan.Place{Host: "n1", Node: "n1"}}
		dir.Claim.Name = "data"
		dir.Claim.Path = storageDir + "/pvc-2"
		former := plan.FormerClaim{Place: plan.Place{Host: "n2", Node: "n2"}}
		former.Name = name
		dir.Former = append(dir.Former, former)
		gaps := cluster.Gaps([]Directory{dir})
		if len(gaps) != want {
			t.Errorf("after the claim %s on n2, the gaps are %+v", name, gaps)
		}
	}
}
