package hostpaths

import (
	"encoding/json"
	"fmt"
	"testing"

	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/kube"
)

func TestWhichPodsAreLoose(t *testing.T) {
	tied := claims.Adopted("home", "tied", "/srv/a", kube.Node{Name: "n1"})
	untied := tied
	untied.Spec.NodeAffinity = nil
	volumes := map[string]claims.Volume{"home/tied": tied, "home/untied": untied}
	const data = `{"name": "v", "hostPath": {"path": "/srv/data"}}`
	claim := func(volume, name string) string {
		return fmt.Sprintf(`{"name": %q, "persistentVolumeClaim": {"claimName": %q}}`, volume, name)
	}
	owner := func(kind string) string { return `"ownerReferences": [{"kind": "` + kind + `"}],` }
	for name, c := range map[string]struct {
		metadata, spec, volumes string
		want                    bool
	}{
		"of a Deployment":           {owner("ReplicaSet"), "", data, true},
		"of a StatefulSet":          {owner("StatefulSet"), "", data, true},
		"a volume without affinity": {"", "", claim("v", "untied"), true},
		"beside network storage":    {"", "", data + "," + claim("w", "nfs"), true},
		"beside a local volume":     {"", "", data + "," + claim("w", "tied"), false},
		"read-only":                 {"", "", `{"name": "w", "hostPath": {"path": "/srv/data"}},` + claim("w", "untied"), false},
		"a device":                  {"", "", `{"name": "v", "hostPath": {"path": "/dev/ttyUSB0"}}`, false},
		"pinned":                    {"", `"nodeSelector": {"kubernetes.io/hostname": "n1"},`, data, false},
		"the same on each host":     {`"annotations": {"relevo.dev/host-paths-shared": "true"},`, "", data, false},
		"of a Job":                  {owner("Job"), "", data, false},
		"of a DaemonSet":            {owner("DaemonSet"), "", data, false},
	} {
		pod, err := decodePod(fmt.Appendf(nil, `{"metadata": {%s "namespace": "home"}, "spec": {%s "nodeName": "n1", "volumes": [%s],
			"containers": [{"volumeMounts": [{"name": "v"}, {"name": "w", "readOnly": true}]}]}}`, c.metadata, c.spec, c.volumes))
		if got := pod.isLoose(volumes); err != nil || got != c.want {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
}

func TestPatientTolerations(t *testing.T) {
	toleration := func(taint, more string) string {
		return `{"effect":"NoExecute","key":"node.kubernetes.io/` + taint + `","operator":"Exists"` + more + `}`
	}
	const limit = `,"tolerationSeconds":300`
	patient := toleration("unreachable", "") + "," + toleration("not-ready", "") + "," + toleration("out-of-service", "")
	other := toleration("other", limit)
	for has, want := range map[string]string{
		other + "," + toleration("unreachable", limit) + "," + toleration("not-ready", limit): "[" + other + "," + patient + "]",
		"":                      "[" + patient + "]",
		patient:                 "null",
		`{"operator":"Exists"}`: "null",
	} {
		pod, err := decodePod([]byte(`{"spec": {"tolerations": [` + has + `]}}`))
		if got, _ := json.Marshal(pod.patientTolerations()); err != nil || string(got) != want {
			t.Errorf("%s become %s: %v", has, got, err)
		}
	}
}

func TestHoldFollowsTheHost(t *testing.T) {
	const held = podspec.HeldImage + "web"
	own, other := kube.Node{Name: "n1", Machine: "a"}, kube.Node{Name: "n1", Machine: "b"}
	silent := kube.Node{Name: "n1", Machine: "a", NotReady: "silent"}
	for name, c := range map[string]struct {
		image   string
		node    kube.Node
		givenUp []string
		want    holding
	}{
		"its host is only off":           {"web", silent, []string{"n2"}, leavePod},
		"its host is replaced":           {"web", silent, []string{"n1"}, holdPod},
		"it runs until the replacement":  {"web", own, []string{"n1"}, leavePod},
		"it is held, and nothing is new": {held, silent, nil, leavePod},
		"the new host runs":              {held, other, nil, leavePod},
		"no kubelet has the new Node":    {held, kube.Node{Name: "n1"}, nil, leavePod},
		"its own host is back":           {held, own, []string{"n1"}, resumePod},
	} {
		pod, err := decodePod(fmt.Appendf(nil, `{"metadata": {"annotations": {%q: "a"}}, "spec": {"containers": [{"image": %q}]}}`, dataMachine, c.image))
		if got := pod.decide(c.node, c.givenUp); err != nil || got != c.want {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
}

func TestRequiredLabels(t *testing.T) {
	pod, err := decodePod([]byte(`{"spec": {"nodeSelector": {"disk": "ssd"}, "affinity": {"nodeAffinity": {
		"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "room"}, {"key": "absent"}]}]}}}}}`))
	if err != nil {
		t.Fatal(err)
	}
	node := kube.Node{Labels: map[string]string{"disk": "ssd", "room": "shed", "other": "x"}}
	if got := fmt.Sprint(pod.requiredLabels(node)); got != "map[disk:ssd room:shed]" || len(node.Labels) != 3 {
		t.Errorf("it requires %s of %v", got, node.Labels)
	}
}
