package claims

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/kube"
)

var (
	pi1 = kube.Node{Name: "pi1", Labels: map[string]string{hostnameLabel: "pi1"}}
	pi2 = kube.Node{Name: "pi2", Labels: map[string]string{hostnameLabel: "pi2.lan", "disk": "ssd", "cores": "4"}}
)

func consumer(t *testing.T, kind, text string) Consumers {
	t.Helper()
	c, err := NewConsumer(kind, json.RawMessage(text))
	if err != nil {
		t.Fatal(err)
	}
	return Consumers{c}
}

func TestMisfit(t *testing.T) {
	affinity := func(terms string) string {
		return `{"spec": {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [` + terms + `]}}}}}`
	}
	for _, c := range []struct{ kind, object, want string }{
		{"pod", `{"spec": {"nodeName": "pi1", "nodeSelector": {"disk": "ssd"}}}`, ""},
		{"pod", `{"metadata": {"managedFields": [{"fieldsV1": {"f:spec": {"f:nodeName": {}}}}]}, "spec": {"nodeName": "pi1"}}`, "nodeName pi1"},
		{"pod", `{"metadata": {"ownerReferences": [{"kind": "DaemonSet"}]}}`, "DaemonSet"},
		{"deployment", `{"spec": {"template": {"spec": {"nodeName": "pi1"}}}}`, "nodeName pi1"},
		{"cronjob", `{"spec": {"jobTemplate": {"spec": {"template": {"spec": {"nodeSelector": {"zigbee": ""}}}}}}}`, "nodeSelector zigbee="},
		{"pod", affinity(`{}`), "affinity"},
		{"pod", affinity(`{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["pi1"]}]}`), "affinity"},
		{"pod", affinity(`{"matchExpressions": [{"key": "disk", "operator": "Exists"}, {"key": "cores", "operator": "Gt", "values": ["4"]}]}`), "affinity"},
		{"pod", affinity(`{}, {"matchExpressions": [{"key": "gpu", "operator": "NotIn", "values": [""]}, {"key": "cores", "operator": "Lt", "values": ["8"]}]}`), ""},
	} {
		if got := consumer(t, c.kind, c.object).WhyUnfit(pi2); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: %q, want %q", c.object, got, c.want)
		}
	}
}

func TestConsumersOfAClaim(t *testing.T) {
	set := consumer(t, "statefulset", `{"metadata": {"name": "db"}, "spec": {"template": {}, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}}`)
	for claim, want := range map[string]int{"data-db-0": 1, "data-db-12": 1, "data-db-read-0": 0, "0": 0} {
		if got := len(set.Mounting(claim)); got != want {
			t.Errorf("%s has %d consumers, want %d", claim, got, want)
		}
	}
	for phase, want := range map[string]string{"Running": "pod/debug", "Succeeded": ""} {
		pod := consumer(t, "pod", `{"metadata": {"name": "debug"}, "spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "a"}}]}, "status": {"phase": "`+phase+`"}}`)
		if got := pod.Mounting("a").BarePod(); got != want {
			t.Errorf("%s: the bare pod is %q, want %q", phase, got, want)
		}
	}
}

func TestHostPathWithoutAffinity(t *testing.T) {
	var v Volume
	err := json.Unmarshal([]byte(`{"metadata": {"name": "v", "labels": {"kustomize.toolkit.fluxcd.io/name": "apps"}},
		"spec": {"claimRef": {"name": "a"}, "persistentVolumeReclaimPolicy": "Delete", "hostPath": {"path": "/srv/a", "type": "DirectoryOrCreate"}}}`), &v)
	if err != nil || v.Manager() != "Flux" {
		t.Fatalf("it is managed by %q (%v)", v.Manager(), err)
	}
	nodes := []kube.Node{pi1, pi2}
	pod := consumer(t, "pod", `{"spec": {"nodeName": "pi1", "volumes": [{"persistentVolumeClaim": {"claimName": "a"}}]}}`)
	if without, with := v.Nodes(nodes, nil), v.Nodes(nodes, pod); len(without) > 0 || !slices.Equal(with, []string{"pi1"}) {
		t.Errorf("it is on %q without a pod, and on %q with one", without, with)
	}
	protected := v.Protected("wiki", "/data/a", "label")
	if *protected.Spec.HostPath != (source{"/data/a", "Directory"}) || protected.Spec.ReclaimPolicy != Retain || v.Metadata.Labels[Label] != "" {
		t.Errorf("protected: %+v", protected)
	}
	returned := protected.Unprotected(v, "/srv/a", pi2)
	if *returned.Spec.HostPath != *v.Spec.HostPath || returned.Spec.ReclaimPolicy != "Delete" || !slices.Equal(returned.Nodes(nodes, nil), []string{"pi2"}) {
		t.Errorf("returned: %+v", returned)
	}
}

func TestSharingAndRepelling(t *testing.T) {
	var all Consumers
	const apart = `"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "db"}}}]}}`
	for _, o := range [][2]string{
		{"statefulset", `{"metadata": {"name": "db"}, "spec": {"template": {}, "volumeClaimTemplates": [{"metadata": {"name": "data"}}, {"metadata": {"name": "wal"}}]}}`},
		{"pod", `{"metadata": {"name": "db-0", "labels": {"app": "db"}}, "spec": {` + apart + `, "volumes": [{"persistentVolumeClaim": {"claimName": "data-db-0"}}]}}`},
		{"pod", `{"metadata": {"name": "db-1", "labels": {"app": "db"}}, "spec": {` + apart + `, "volumes": [{"persistentVolumeClaim": {"claimName": "data-db-1"}}]}}`},
		{"pod", `{"metadata": {"name": "web"}, "spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "pages"}}]}}`},
	} {
		c, err := NewConsumer(o[0], []byte(o[1]))
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, c)
	}
	for claim, want := range map[string]string{"wal-db-0": "statefulset/db|", "data-db-1": "|pod/db-0 and pod/db-1", "pages": "|"} {
		if got := all.Sharing(claim, []string{"data-db-0"}) + "|" + all.Mounting("data-db-0").AntiAffinePair(all.Mounting(claim)); got != want {
			t.Errorf("%s: %q, want %q", claim, got, want)
		}
	}
}

func TestIdleWorkloadsRequestNothing(t *testing.T) {
	const template = `"template": {"spec": {"containers": [{"resources": {"requests": {"memory": "1Mi"}}}]}}`
	var all Consumers
	for kind, spec := range map[string]string{
		"statefulset": `"replicas": 1, ` + template,
		"deployment":  `"replicas": 0, ` + template,
		"cronjob":     `"jobTemplate": {"spec": {` + template + `}}`,
	} {
		all = append(all, consumer(t, kind, `{"spec": {`+spec+`}}`)...)
	}
	if got := all.RequestedMemory(); got != 1<<20 {
		t.Errorf("they request %d bytes", got)
	}
}
