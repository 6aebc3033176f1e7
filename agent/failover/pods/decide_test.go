package pods

import (
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/kube"
)

func TestDecide(t *testing.T) {
	const s = time.Second
	for _, c := range []struct {
		name   string
		change func(*evidence)
		want   verdict
	}{
		{"one of three", func(*evidence) {}, lost},
		{"one of two, with one voter", func(e *evidence) { e.nodes, e.voters, e.witnesses = 2, 1, 1 }, lost},
		{"half of the voters", func(e *evidence) { e.voters = 4 }, unconfirmed},
		{"no survey", func(e *evidence) { e.voters, e.witnesses = 0, 0 }, unconfirmed},
		{"a late renewal", func(e *evidence) { e.leaseAge = 11 * s }, renewing},
		{"a long lease", func(e *evidence) { e.leaseDuration = 120 * s }, renewing},
		{"there was no API to renew at", func(e *evidence) { e.serving = s }, renewing},
		{"the deposed master", func(e *evidence) { e.deposed, e.leaseAge, e.serving = true, 8*s, s }, lost},
		{"the deposed master renews", func(e *evidence) { e.deposed, e.leaseAge, e.serving = true, s, 2*s }, renewing},
		{"two of five", func(e *evidence) { e.nodes, e.othersDown = 5, 1 }, manyDown},
		{"two of six", func(e *evidence) { e.nodes, e.othersDown = 6, 1 }, lost},
	} {
		e := evidence{leaseAge: 12 * s, serving: time.Hour, voters: 3, witnesses: 2, nodes: 3}
		c.change(&e)
		if got := decideVerdict(e); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestReasonToKeep(t *testing.T) {
	const (
		unreachable = `"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"`
		rolling     = `{"owned": true, "strategy": "RollingUpdate"}`
		own         = "has its own toleration"
	)
	for _, c := range []struct{ kind, spec, set, want string }{
		{"ReplicaSet", `{"volumes": [{"name": "a", "configMap": {}}, {"projected": {}}, {"emptyDir": {}}],
			"tolerations": [{"key": "CriticalAddonsOnly"}, {` + unreachable + `, "tolerationSeconds": 300}]}`, rolling, ""},
		{"ReplicaSet", `{}`, `{}`, ""},
		{"", `{}`, `null`, "has no controller"},
		{"StatefulSet", `{}`, `null`, "belongs to a StatefulSet"},
		{"ReplicaSet", `{}`, `{"owned": true, "strategy": "Recreate"}`, "has the strategy Recreate"},
		{"ReplicaSet", `{}`, `{"owned": true}`, "belongs to an unknown controller"},
		{"ReplicaSet", `{}`, `{"template": {"nodeName": "pi1"}}`, "is pinned to the host"},
		{"ReplicaSet", `{}`, `{"template": {"tolerations": [{` + unreachable + `, "tolerationSeconds": 300}]}}`, own},
		{"ReplicaSet", `{}`, `{"template": {"tolerations": [{"effect": "NoSchedule"}]}}`, own},
		{"ReplicaSet", `{"tolerations": [{` + unreachable + `, "tolerationSeconds": 9000000000000}]}`, rolling, own},
		{"ReplicaSet", `{"tolerations": [{}]}`, rolling, own},
		{"ReplicaSet", `{"volumes": [{"persistentVolumeClaim": {}}]}`, rolling, "has a persistentVolumeClaim volume"},
		{"ReplicaSet", `{"volumes": [{"name": "a", "hostPath": {"path": "/etc/localtime"}}], "containers": [{"volumeMounts": [{"name": "a", "readOnly": true}]}]}`, rolling, ""},
		{"ReplicaSet", `{"volumes": [{"name": "a", "hostPath": {"path": "/etc/localtime"}}], "containers": [{"volumeMounts": [{"name": "a"}]}]}`, rolling, "has a hostPath volume"},
		{"ReplicaSet", `{"volumes": [{"name": "a", "hostPath": {"path": "/srv"}}], "containers": [{"volumeMounts": [{"name": "a", "readOnly": true}]}]}`, rolling, "has a hostPath volume"},
		{"ReplicaSet", `{"volumes": [{"future": {}}]}`, rolling, "has a future volume"},
	} {
		pod := kube.NodePod{Owner: kube.Owner{Kind: c.kind}}
		var set *kube.ReplicaSet
		if json.Unmarshal([]byte(c.spec), &pod.Spec) != nil || json.Unmarshal([]byte(c.set), &set) != nil {
			t.Fatalf("invalid case %+v", c)
		}
		if got := ReasonToKeep(pod, set); got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

func TestLeaseAgeWithoutUsableTimestamp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, written := range []time.Time{{}, time.Now().Add(time.Hour)} {
			var s suspect
			lease := kube.NodeLease{RenewTime: "1970", Written: written}
			first := s.observeLeaseAge(lease)
			time.Sleep(time.Minute)
			second := s.observeLeaseAge(lease)
			lease.RenewTime = "1969"
			if renewed := s.observeLeaseAge(lease); first != 0 || second != time.Minute || renewed != 0 {
				t.Errorf("written at %v: the ages are %v, %v and %v", written, first, second, renewed)
			}
		}
	})
}

func TestLongDeadNodeIsNoPartOfAnOutage(t *testing.T) {
	now := time.Now()
	silent := func(name string, ago time.Duration) kube.Node {
		return kube.Node{Name: name, Unheard: true, NotReady: "silent", SilentSince: now.Add(-ago)}
	}
	for _, c := range []struct {
		suspect, other        kube.Node
		inService, othersDown int
	}{
		{kube.Node{Name: "n2"}, silent("n3", time.Hour), 2, 0},
		{kube.Node{Name: "n2"}, silent("n3", time.Minute), 3, 1},
		{silent("n2", time.Hour), silent("n3", time.Hour), 3, 1},
	} {
		inService, othersDown := countOutage([]kube.Node{{Name: "n1"}, c.suspect, c.other}, "n2", map[string]bool{"n3": true}, now)
		if inService != c.inService || othersDown != c.othersDown {
			t.Errorf("%+v: %d in service, %d others down", c, inService, othersDown)
		}
	}
}
